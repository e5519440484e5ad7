"""Resolves ``/dnsaddr/NAME``: the TXT records of ``_dnsaddr.NAME`` contain ``dnsaddr=<multiaddr>``.

A record may name another ``/dnsaddr``. Nothing is cached, so each dial gets the present records. They
are not trusted: their number is limited, and a peer proves its ID when it is dialled.
"""

from collections.abc import Awaitable, Callable, Sequence
from typing import Final, TypeAlias

import trio
from multiaddr import Multiaddr
from multiaddr.exceptions import Error as MultiaddrError

from raft_over_libp2p.host import limits
from raft_over_libp2p.host.endpoint import dnsaddr_name, why_cannot_dial, without_peer_id
from raft_over_libp2p.host.errors import DialFailed

_PREFIX: Final = b"dnsaddr="

LookUp: TypeAlias = Callable[[str], Awaitable[Sequence[bytes]]]
"""Returns the TXT records of a domain name, or raises DialFailed."""


async def look_up_txt(domain: str) -> list[bytes]:
    """Ask the name servers in /etc/resolv.conf for the TXT records of ``domain``."""
    import dns.asyncbackend
    import dns.asyncresolver
    import dns.exception
    import dns.resolver

    try:
        backend = dns.asyncbackend.get_backend("trio")
        resolver = dns.asyncresolver.Resolver()
        answer = await resolver.resolve(domain, "TXT", search=True, backend=backend)
    except dns.resolver.NXDOMAIN, dns.resolver.NoAnswer:
        return []
    except (dns.exception.DNSException, OSError, ValueError) as error:
        raise DialFailed(f"{domain} cannot be resolved: {error}") from error
    # DNS splits a text into strings of 255 bytes.
    return [b"".join(record.strings) for record in answer]


async def resolve(name: str, peer: str | None, look_up: LookUp) -> list[str]:
    """Return the addresses behind ``/dnsaddr/<name>`` that can be dialled, each with its peer ID.

    With ``peer``, records of other peers are ignored. If a nested name fails, or a limit is reached,
    the result is what was found otherwise.

    Raises:
        DialFailed: no address was found.

    """
    search = _Search(look_up)
    with trio.move_on_after(limits.DNSADDR_S) as waiting:
        async with trio.open_nursery() as nursery:
            search.start(nursery, name, peer, 1)
    if search.found:
        return list(search.found)
    if waiting.cancelled_caught:
        raise DialFailed(f"_dnsaddr.{name} was not resolved within {limits.DNSADDR_S:g} s")
    missing = f"the TXT records of _dnsaddr.{name} have no address of {peer or 'a peer'}"
    raise DialFailed(search.problem or missing)


def parse_record(record: bytes) -> tuple[str, str | None] | None:
    """Return the address in a TXT record, and its peer ID if it has one; None for other records."""
    if not record.startswith(_PREFIX) or len(record) > limits.MAX_DNSADDR_RECORD_BYTES:
        return None
    try:
        text = record.removeprefix(_PREFIX).decode("ascii")
        if (bare := without_peer_id(text)) != text:  # The package multiaddr does not read /ipfs/ID.
            text = f"{bare}/p2p/{text.rpartition('/')[2]}"
        normal = str(Multiaddr(text))
    except MultiaddrError, ValueError:
        return None
    address = without_peer_id(normal)
    if not address or not address.isprintable():
        return None
    return address, None if address == normal else normal.rpartition("/")[2]


class _Search:
    """The look-ups for one address. Nested names are looked up at the same time."""

    def __init__(self, look_up: LookUp) -> None:
        self.found: dict[str, None] = {}
        self.problem = ""
        """The last reason why a record or a name gave no address."""
        self._look_up = look_up
        self._asked: set[tuple[str, str | None]] = set()

    def start(self, nursery: trio.Nursery, name: str, peer: str | None, depth: int) -> None:
        if (name, peer) in self._asked:
            return
        if depth > limits.MAX_DNSADDR_DEPTH or len(self._asked) >= limits.MAX_DNSADDR_LOOKUPS:
            self.problem = f"the records lead to too many other names, such as {name}"
            return
        self._asked.add((name, peer))
        nursery.start_soon(self._ask, nursery, name, peer, depth)

    async def _ask(self, nursery: trio.Nursery, name: str, wanted: str | None, depth: int) -> None:
        try:
            records = await self._look_up(f"_dnsaddr.{name}")
        except DialFailed as error:
            self.problem = str(error)
            return
        for address, peer in filter(None, map(parse_record, records[: limits.MAX_DNSADDR_RECORDS])):
            if wanted and peer and peer != wanted:
                continue
            if nested := dnsaddr_name(address):
                self.start(nursery, nested, peer or wanted, depth + 1)
            elif why := why_cannot_dial(address):
                self.problem = f"_dnsaddr.{name} names {address}: {why}"
            elif peer and len(self.found) < limits.MAX_DNSADDR_RECORDS:
                self.found[f"{address}/p2p/{peer}"] = None
