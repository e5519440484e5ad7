"""Looks up host names with the operating system, in threads that the program does not share.

A lookup cannot be interrupted. With the event loop's own lookups, each dial of a name that hangs would
keep one more of the program's threads. These rules hold instead:

1. An IP address needs no thread.
2. A name has one thread, however many callers wait for it or have given up.
3. A name never waits for another name. Above ``MAX_LOOKUPS`` names, a lookup fails at once.
4. Only its callers wait for a thread. A cancellation and the end of the process do not.
5. No result is kept, so each dial gets the present addresses.
"""

import asyncio
import errno
import ipaddress
import socket
import threading
from collections.abc import Awaitable, Callable, Sequence
from concurrent.futures import Future
from contextlib import ExitStack, suppress
from functools import partial
from typing import Any, Protocol

import anyio
import trio

from raft_over_libp2p.host import limits
from raft_over_libp2p.threads import result_of


class _Stream(Protocol):
    async def aclose(self) -> None: ...


class Resolver:
    """The lookups of one owner. Only :meth:`addresses` also works in asyncio."""

    def __init__(self) -> None:
        self._lookups: dict[tuple[str, int], Future[list[str]]] = {}
        """By name and family. Only the event loop uses the dictionary."""

    async def addresses(self, host: str, family: int = socket.AF_UNSPEC) -> list[str]:
        """Return the IP addresses of ``host``, best first. Raises ``OSError`` if it has none."""
        with suppress(ValueError):
            ipaddress.ip_address(host)
            return [host]
        if not trio.lowlevel.in_trio_task():
            return await asyncio.wrap_future(self._lookup(host, family))
        if custom := _resolver_of_program():
            found = await custom.getaddrinfo(
                host.encode("idna"), 0, family, socket.SOCK_STREAM, 0, 0
            )
            return _ordered(found)
        return await result_of(self._lookup(host, family))

    async def connect(self, host: str, port: int) -> trio.SocketStream:
        """Do as ``trio.open_tcp_stream``. Raises ``OSError``."""
        connect = partial(trio.open_tcp_stream, port=port)
        return await first_connection(await self.addresses(host), connect, OSError)

    async def listen(self, host: str, port: int, *, backlog: int) -> list[trio.SocketListener]:
        """Listen on each address of ``host`` whose family the kernel supports. Raises ``OSError``."""
        listeners: list[trio.SocketListener] = []
        addresses = await self.addresses(host)
        with ExitStack() as undo:
            for address in addresses:
                try:
                    [listener] = await trio.open_tcp_listeners(port, host=address, backlog=backlog)
                except OSError as error:
                    is_last_hope = address == addresses[-1] and not listeners
                    if error.errno != errno.EAFNOSUPPORT or is_last_hope:
                        raise
                else:
                    listeners.append(listener)
                    undo.callback(listener.socket.close)
            undo.pop_all()
        return listeners

    def _lookup(self, host: str, family: int) -> Future[list[str]]:
        """Return the running lookup of ``host``, or start one."""
        self._lookups = {key: each for key, each in self._lookups.items() if not each.done()}
        if running := self._lookups.get((host, family)):
            return running
        if len(self._lookups) >= limits.MAX_LOOKUPS:
            why = f"the lookups of {limits.MAX_LOOKUPS} other names hang; check the name server"
            raise socket.gaierror(socket.EAI_AGAIN, why)
        lookup: Future[list[str]] = Future()
        lookup.set_running_or_notify_cancel()  # One caller cannot cancel it for the others.
        arguments = (host, family, lookup)
        try:
            threading.Thread(target=_look_up, args=arguments, name="lookup", daemon=True).start()
        except RuntimeError as error:  # The process may have no more threads.
            raise socket.gaierror(socket.EAI_AGAIN, str(error)) from error
        self._lookups[host, family] = lookup
        return lookup


async def first_connection[StreamT: _Stream](
    addresses: Sequence[str],
    connect: Callable[[str], Awaitable[StreamT]],
    failure: type[Exception],
) -> StreamT:
    """Return the first stream that ``connect`` opens, or raise its last ``failure``.

    The next address is tried as soon as one fails or is slow. This works in trio and in asyncio.
    """
    if len(addresses) == 1:
        return await connect(addresses[0])
    streams: list[StreamT] = []
    errors: list[Exception] = []

    async def attempt(address: str, has_failed: anyio.Event) -> None:
        try:
            streams.append(await connect(address))
        except failure as error:
            errors.append(error)
            has_failed.set()
        else:
            attempts.cancel_scope.cancel()

    try:
        async with anyio.create_task_group() as attempts:
            for address in addresses:
                attempts.start_soon(attempt, address, has_failed := anyio.Event())
                with anyio.move_on_after(limits.NEXT_IP_ADDRESS_S):
                    await has_failed.wait()
        if not streams:
            raise errors[-1]
        return streams.pop(0)
    finally:
        for unused in streams:
            with anyio.CancelScope(shield=True):
                await unused.aclose()


def _look_up(host: str, family: int, lookup: Future[list[str]]) -> None:
    try:
        lookup.set_result(_ordered(socket.getaddrinfo(host, 0, family, socket.SOCK_STREAM)))
    except OSError as error:
        lookup.set_exception(error)
    except ValueError:
        lookup.set_exception(socket.gaierror(socket.EAI_NONAME, "it is not a valid host name"))


def _ordered(found: Sequence[tuple[Any, ...]]) -> list[str]:
    """Return the addresses in a result of ``getaddrinfo``, with another family second (RFC 8305)."""
    if not found:
        raise socket.gaierror(socket.EAI_NONAME, "it has no address")
    other = [each for each in found if each[0] != found[0][0]][:1]
    targets = (each[4] for each in (found[0], *other, *found))
    # The fourth field of an IPv6 address is its zone.
    return list(dict.fromkeys(f"{t[0]}%{t[3]}" if any(t[3:]) else t[0] for t in targets))


def _resolver_of_program() -> trio.abc.HostnameResolver | None:
    """Return the resolver that the program has installed in trio, which has only a setter for it."""
    custom = trio.socket.set_custom_hostname_resolver(None)
    trio.socket.set_custom_hostname_resolver(custom)
    return custom
