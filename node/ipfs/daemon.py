"""The commands of an IPFS daemon (Kubo) that a cluster peer uses."""

from __future__ import annotations

import math
import re
import secrets
from collections.abc import (
    AsyncGenerator,
    AsyncIterable,
    AsyncIterator,
    Callable,
    Collection,
    Iterator,
    Mapping,
    Sequence,
)
from contextlib import aclosing, asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, NoReturn, TypeVar

import trio
from multiaddr import Multiaddr
from multiaddr.exceptions import Error as MultiaddrError
from multicodec import Code

from keys.peer_id import PeerID
from node import limits
from node.config.settings import IPFSConfig
from node.errors import IPFSError, IPFSUnavailable
from node.ipfs.http_client import HTTPClient, Query
from node.rpc.peer_description import IPFSDescription
from pinstate.cid import cid_text, parse_cid, read_varint
from pinstate.pin import PinMode

__all__ = [
    "HeldPin",
    "IPFSDaemon",
    "IPFSError",
    "IPFSUnavailable",
    "NoProviderError",
    "RemovedBlock",
    "RepoStat",
    "http_client",
    "short_question",
]

T = TypeVar("T")

_SETTING: Final = "ipfs_connector.ipfshttp.node_multiaddress"
_DAG_PB: Final = 0x70
"""The codec of all CIDs of version 0."""
_FIRST_KUBO_WITH_NAMES: Final = 38
"""Since 0.38, ``pin/ls`` tells the name of a single pin."""
_MAX_ORIGINS: Final = 10
"""Origins of a pin that are connected to, as in IPFS Cluster."""
LIST_PAGE_PINS: Final = 256
"""Pins in one page of a list."""
_LIST_PAUSE_S: Final = 0.002
"""Before more of a list is read that arrives slowly. The daemon sends each pin in a packet of its own."""
_LISTED_PER_QUESTION: Final = 32
"""The daemon lists about this many pins in the time in which it answers a question about one."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RepoStat:
    """The size of a repository, and the configured maximum."""

    size_bytes: int
    max_bytes: int


@dataclass(frozen=True, slots=True, kw_only=True)
class RemovedBlock:
    """A block that the garbage collector removed, or ``error`` if it failed to remove one."""

    cid: bytes = b""
    error: str = ""


@dataclass(frozen=True, slots=True)
class HeldPin:
    """A pin on the daemon."""

    mode: PinMode
    name: str | None
    """None if the daemon does not tell."""


class NoProviderError(IPFSError):
    """No connected IPFS peer provides the content at the moment."""


class IPFSDaemon:
    """The HTTP API of one IPFS daemon.

    Every method raises ``IPFSUnavailable`` if the daemon does not answer, and ``IPFSError`` if it
    answers with an error.
    """

    is_store = False
    """True if a program's own store holds the pins (``node.ipfs.store``). It has no direct pins."""

    @classmethod
    @asynccontextmanager
    async def open(cls, config: IPFSConfig) -> AsyncIterator[IPFSDaemon]:
        """Use the daemon at ``config.node_multiaddr`` until the block ends. It need not run yet."""
        http = http_client(config.node_multiaddr)
        try:
            yield cls(http, config)
        finally:
            http.close()

    def __init__(self, http: HTTPClient, config: IPFSConfig) -> None:
        self.is_configured = bool(config.node_multiaddr)
        """False if this peer has no IPFS daemon."""
        self.is_unpin_disabled = config.unpin_disable
        self.pin_timeout_s = config.pin_timeout_s
        self.tells_names = True
        """False if :meth:`identity` found a daemon that is too old for the names of pins."""
        self._http = http
        self._pin_counts = dict.fromkeys(PinMode, math.inf)
        """About how many pins the daemon has. This decides only how it is asked."""
        self._config = config
        self._request_timeout_s = config.ipfs_request_timeout_s

    # -- pins

    async def pin(
        self,
        cid: bytes,
        *,
        max_depth: int,
        update: bytes | None = None,
        origins: Sequence[bytes] = (),
        progress: Callable[[int], None] = lambda _blocks: None,
        name: str = "",
        is_offline: bool = False,
    ) -> None:
        """Fetch and pin ``cid``. If this is cancelled, the daemon stops, too.

        Args:
            cid: the root of the content.
            max_depth: 0 for a direct pin, which covers only the root block.
            update: an older version of the content. Only the difference is fetched.
            origins: multiaddrs of IPFS daemons that have the content.
            progress: called about twice a second with the number of blocks so far.
            name: the name of the pin on the daemon. An updated pin has that of the older version.
            is_offline: fail soon if the daemon lacks a block.

        Raises:
            NoProviderError: no block arrived for ``pin_timeout_s``.
            IPFSError: the content cannot be pinned.

        """
        query = {"arg": cid_text(cid), "recursive": "true" if max_depth else "false"}
        query |= {"name": name} if name else {}
        query |= {"offline": "true"} if is_offline else {}
        failure: IPFSError | None = (
            None  # Raised outside the nursery, so never in an exception group.
        )
        async with trio.open_nursery() as nursery:
            for origin in origins[:_MAX_ORIGINS]:
                nursery.start_soon(self._try_to_connect, origin)
            try:
                if update is None or not max_depth or not await self._update_pin(update, cid):
                    await self._add_pin(cid, query | {"progress": "true"}, progress)
            except IPFSError as error:
                failure = error
            nursery.cancel_scope.cancel()
        if failure is not None:
            raise failure

    async def _try_to_connect(self, origin: bytes) -> None:
        with suppress(IPFSError, MultiaddrError, ValueError):  # Nobody checked the address.
            await self.connect([str(Multiaddr(origin))])

    async def _update_pin(self, old: bytes, new: bytes) -> bool:
        """Pin ``new`` with the blocks of ``old``. Return False if it needs an ordinary pin."""
        query = {"arg": [cid_text(old), cid_text(new)], "unpin": "false"}
        # The daemon reports no progress. An ordinary pin continues with the blocks that arrived.
        with suppress(IPFSError), trio.move_on_after(limits.PIN_UPDATE_S):
            await self._ask("pin/update", query, _ignore)
            return True
        return await self.pin_mode(new) is PinMode.RECURSIVE

    async def _add_pin(self, cid: bytes, query: Query, progress: Callable[[int], None]) -> None:
        timeout_s = self._config.pin_timeout_s
        blocks, stalled_at = 0, math.inf
        is_pinned, is_unchecked = False, "offline" in query
        with trio.move_on_after(timeout_s) as waiting:
            async with self._http.post(
                "pin/add", query, timeout_s=self._request_timeout_s
            ) as answers:
                async for answer in answers:
                    is_pinned = is_pinned or bool(answer.get("Pins"))
                    with _checked("pin/add", answer):
                        arrived = int(answer.get("Progress", 0))
                    if arrived > blocks:
                        blocks, stalled_at = arrived, trio.current_time() + limits.STALLED_PIN_S
                        waiting.deadline = trio.current_time() + timeout_s
                    elif is_unchecked and trio.current_time() > stalled_at:
                        # Only the root is read offline. The daemon searches for other missing blocks.
                        is_unchecked = False
                        waiting.deadline = math.inf
                        await self.check_complete(cid)
                        waiting.deadline = trio.current_time() + timeout_s
                    progress(blocks)
        if waiting.cancelled_caught:
            raise NoProviderError(
                f"no block arrived for {timeout_s:g} s; no connected IPFS peer provides it"
            )
        if not is_pinned:
            raise IPFSError("the IPFS daemon ended the pin without a result")
        self._pin_counts[PinMode.RECURSIVE if query["recursive"] == "true" else PinMode.DIRECT] += 1

    async def pin_present(self, cids: Sequence[bytes], *, name: str) -> list[bytes]:
        """Pin ``cids`` recursively in one call, and return those that the daemon's answer names.

        The daemon pins them in order, and fails at the first root block that it lacks. It keeps the
        pins before that one, but does not name them. It searches the network for other missing blocks.
        """
        texts = {cid_text(cid): cid for cid in cids}
        query = {"arg": list(texts), "recursive": "true", "name": name, "offline": "true"}
        named = await self._ask("pin/add", query, lambda answer: set(answer.get("Pins") or ()))
        self._pin_counts[PinMode.RECURSIVE] += len(named)
        return [cid for text, cid in texts.items() if text in named]

    async def why_stalled(self) -> str:
        """Explain a pin that made no progress for ``pin_timeout_s``."""
        reason = f"no block arrived for {self.pin_timeout_s:g} s; "
        with suppress(IPFSError), short_question():
            repo = await self.repo_stat()
            if repo.size_bytes >= repo.max_bytes:
                reason += "the IPFS daemon is full, or "
        return reason + "no connected IPFS peer provides it"

    def is_changing(self, _cid: bytes, /) -> bool:
        """Tell whether a pin or unpin of a CID goes on although it was cancelled. Kubo stops both."""
        return False

    async def fetch_block(self, cid: bytes) -> None:
        """Wait until the daemon has the block ``cid``. The caller cancels this after ``pin_timeout_s``."""
        timeout_s = self.pin_timeout_s + self._request_timeout_s
        await self._http.read("block/get", {"arg": cid_text(cid)}, timeout_s=timeout_s)

    async def unpin(self, cid: bytes) -> None:
        """Remove the pin of ``cid``, if there is one."""
        try:
            await self._ask(
                "pin/rm", {"arg": cid_text(cid)}, _ignore, timeout_s=self._config.unpin_timeout_s
            )
        except IPFSError as error:
            if not _says_not_pinned(error):
                raise

    async def held(self, cid: bytes) -> HeldPin | None:
        """Return the pin of ``cid``; None if it is not pinned, or only as a part of other content."""
        for mode in PinMode:
            query = {"arg": cid_text(cid), "type": mode.name.lower(), "names": "true"}
            try:
                name = await self._ask("pin/ls", query, _read_name)
            except IPFSError as error:
                if not _says_not_pinned(error):
                    raise
            else:
                return HeldPin(mode, name if self.tells_names else None)
        return None

    async def pin_mode(self, cid: bytes) -> PinMode | None:
        """Return only the mode of :meth:`held`."""
        held = await self.held(cid)
        return held.mode if held else None

    async def pinned_among(self, cids: Sequence[bytes]) -> dict[bytes, PinMode]:
        """Return the modes of those of ``cids`` that are pinned now.

        No cheap command tells that for many CIDs. ``pin/ls`` stops at the first one that is not pinned,
        except with the type "all", which reads every pinned block. So this reads the whole list of a
        mode while it is short, and otherwise sends one question for each CID, all at once.
        """
        texts = {cid_text(cid): cid for cid in cids}
        held: dict[bytes, PinMode] = {}
        # A direct pin can become recursive between the two questions, but not the other way round.
        for mode in (PinMode.DIRECT, PinMode.RECURSIVE) if texts else ():
            is_short = self._pin_counts[mode] <= _LISTED_PER_QUESTION * len(texts)
            pinned = await (
                self._short_list(mode) if is_short else self._ask_each(mode, list(texts))
            )
            held |= {cid: mode for text, cid in texts.items() if text in pinned}
        return held

    async def _short_list(self, mode: PinMode) -> Collection[str]:
        self._pin_counts[mode] = math.inf  # The list may have become too long for one answer.
        query = {"type": mode.name.lower()}
        pinned = await self._ask("pin/ls", query, lambda answer: (answer.get("Keys") or {}).keys())
        self._pin_counts[mode] = len(pinned)
        return pinned

    async def _ask_each(self, mode: PinMode, texts: Sequence[str]) -> Collection[str]:
        queries = [{"arg": text, "type": mode.name.lower()} for text in texts]
        errors = await self._http.post_each("pin/ls", queries, timeout_s=self._request_timeout_s)
        for error in map(IPFSError, filter(None, errors)):
            if not _says_not_pinned(error):
                raise error
        return {text for text, error in zip(texts, errors, strict=False) if not error}

    async def pin_pages(
        self, mode: PinMode, *, with_names: bool = False
    ) -> AsyncGenerator[list[tuple[bytes, str]]]:
        """Yield the CIDs that are pinned with ``mode``, and their names. These cost the daemon time."""
        # The type "all" would take very long: it includes each block of the recursive pins.
        query = {"type": mode.name.lower(), "stream": "true", "names": str(with_names).lower()}
        count = 0
        async with self._http.post("pin/ls", query, timeout_s=self._request_timeout_s) as exchange:
            while answers := await exchange.next_page():
                count += len(answers)
                for start in range(0, len(answers), LIST_PAGE_PINS):
                    page = answers[start : start + LIST_PAGE_PINS]
                    with _checked("pin/ls", page):
                        pins = [(parse_cid(pin["Cid"]), pin.get("Name", "")) for pin in page]
                    yield pins
                    await trio.lowlevel.checkpoint()
                if len(answers) < LIST_PAGE_PINS < count:
                    await trio.sleep(_LIST_PAUSE_S)
        self._pin_counts[mode] = count

    # -- content

    async def put_block(self, cid: bytes, data: bytes) -> None:
        """Store ``data`` as the block ``cid``, without a pin.

        Raises:
            IPFSError: also if the hash of ``data`` is not that of ``cid``.

        """
        codec, multihash = _codec_and_multihash(cid)
        hash_code, start = read_varint(multihash, 0)
        hash_bytes, _ = read_varint(multihash, start)
        query = {
            # A pin that waits for the block notices it only under the same CID version.
            **({"format": "v0"} if cid == multihash else {"cid-codec": str(Code(codec))}),
            "mhtype": str(Code(hash_code)),
            "mhlen": str(hash_bytes),
            "pin": "false",
            "allow-big-block": "true",
        }
        boundary = secrets.token_hex()
        head = (
            f'--{boundary}\r\nContent-Disposition: form-data; name="file"; filename="block"\r\n\r\n'
        )
        body = b"%b%b\r\n--%b--\r\n" % (head.encode(), data, boundary.encode())
        async with self._http.post(
            "block/put",
            query,
            timeout_s=self._request_timeout_s,
            body=body,
            content_type=f"multipart/form-data; boundary={boundary}",
        ) as answers:
            async for answer in answers:
                with _checked("block/put", answer):
                    stored = parse_cid(answer["Key"])
                if _codec_and_multihash(stored)[1] != multihash:
                    raise IPFSError(
                        f"the data of block {cid_text(cid)} is that of {cid_text(stored)}"
                    )

    def add(
        self, body: AsyncIterable[bytes], content_type: str, options: Mapping[str, str]
    ) -> AsyncIterator[dict[str, Any]]:
        """Add the files in a multipart ``body``. Yields the daemon's answers as they arrive.

        ``options`` are those of the command ``add``. Nothing is kept in memory.
        """
        return self._http.upload(
            "add", options, body, content_type, timeout_s=self._request_timeout_s
        )

    async def links(self, cid: bytes, *, is_offline: bool) -> list[bytes]:
        """Return the CIDs in the block ``cid``, a map of links. Unless ``is_offline``, fetch it."""
        # ``refs`` would need the linked blocks, too.
        query = {"arg": cid_text(cid), "offline": str(is_offline).lower()}
        return await self._ask("dag/get", query, lambda a: [parse_cid(v["/"]) for v in a.values()])

    async def blocks(self, root: bytes) -> AsyncGenerator[tuple[bytes, bytes]]:
        """Yield the CID and data of ``root`` and of each block below it. A missing one is an error."""
        yield root, await self._get_block(root)
        async with aclosing(self._refs(root)) as cids:
            async for cid in cids:
                yield cid, await self._get_block(cid)

    async def check_complete(self, root: bytes) -> None:
        """Raise ``IPFSError`` unless the daemon has ``root`` and each block below it."""
        async for _ in self._refs(root):
            pass

    async def _get_block(self, cid: bytes) -> bytes:
        query = {"arg": cid_text(cid), "offline": "true"}
        return await self._http.read("block/get", query, timeout_s=self._request_timeout_s)

    async def _refs(self, cid: bytes) -> AsyncGenerator[bytes]:
        query = {"arg": cid_text(cid), "recursive": "true", "unique": "true", "offline": "true"}
        async with self._http.post("refs", query, timeout_s=self._request_timeout_s) as answers:
            async for answer in answers:
                if answer.get("Err"):
                    raise IPFSError(str(answer["Err"]))
                with _checked("refs", answer):
                    link = parse_cid(answer["Ref"])
                yield link

    async def resolve(self, path: str) -> bytes:
        """Return the CID that ``path`` leads to, such as ``/ipfs/<cid>/a/b`` or ``/ipns/<name>``.

        Raises:
            ValueError: ``path`` is ``/ipfs/`` and something that is not a CID.

        """
        match path.strip("/").split("/"):
            case ["ipfs", root]:  # The daemon is not needed.
                return parse_cid(root)
        return await self._ask(
            "resolve", {"arg": path}, lambda a: parse_cid(a["Path"].split("/")[2])
        )

    # -- the daemon itself

    async def identity(self) -> IPFSDescription:
        """Return the peer ID and the addresses of the daemon."""
        answer = await self._ask("id", {}, dict)
        version = re.match(r"(?:kubo|go-ipfs)/0\.(\d{1,4})\.", str(answer.get("AgentVersion")))
        self.tells_names = not version or int(version[1]) >= _FIRST_KUBO_WITH_NAMES
        with _checked("id", answer):
            return _read_identity(answer)

    async def repo_stat(self) -> RepoStat:
        """Return the size of the repository."""
        return await self._ask(
            "repo/stat",
            {"size-only": "true"},
            lambda a: RepoStat(size_bytes=int(a["RepoSize"]), max_bytes=int(a["StorageMax"])),
        )

    async def collect_garbage(self) -> AsyncIterator[RemovedBlock]:
        """Remove the blocks that no pin covers, and yield each of them."""
        async with self._http.post(
            "repo/gc", {"stream-errors": "true"}, timeout_s=self._config.repogc_timeout_s
        ) as answers:
            async for answer in answers:
                with _checked("repo/gc", answer):
                    key = answer.get("Key")
                    cid = parse_cid(key["/"]) if key else b""
                    error = str(answer.get("Error", ""))
                yield RemovedBlock(cid=cid, error=error)

    async def swarm_peers(self) -> list[PeerID]:
        """Return the IPFS peers that the daemon is connected to."""
        return await self._ask(
            "swarm/peers", {}, lambda a: [PeerID.parse(peer["Peer"]) for peer in a["Peers"] or ()]
        )

    async def connect(self, addresses: Sequence[str]) -> None:
        """Connect the daemon to another one, whose multiaddrs end in ``/p2p/<ID>``."""
        await self._ask("swarm/connect", {"arg": addresses}, _ignore)

    async def _ask(
        self,
        command: str,
        query: Query,
        read: Callable[[dict[str, Any]], T],
        *,
        timeout_s: float | None = None,
    ) -> T:
        """Run a command with one answer, and return what ``read`` makes of it."""
        timeout_s = timeout_s or self._request_timeout_s
        async with self._http.post(command, query, timeout_s=timeout_s) as exchange:
            answers = [answer async for answer in exchange]
        with _checked(command, answers):
            return read(answers[-1] if answers else {})


@contextmanager
def _checked(command: str, answer: object) -> Iterator[None]:
    """Raise errors about a malformed ``answer`` as ``IPFSError``."""
    try:
        yield
    except (LookupError, TypeError, ValueError, AttributeError) as error:
        raise IPFSError(
            f"the IPFS daemon gave an unexpected answer to {command}: {str(answer)[:200]}"
        ) from error


@contextmanager
def short_question() -> Iterator[None]:
    """Limit the time of a short question to the IPFS daemon."""
    try:
        with trio.fail_after(limits.IPFS_ANSWER_S):
            yield
    except trio.TooSlowError:
        raise IPFSUnavailable(
            f"the IPFS daemon did not answer within {limits.IPFS_ANSWER_S:g} s; "
            "it may be overloaded or hang"
        ) from None


def http_client(address: str) -> HTTPClient:
    """Return a client for the API at the multiaddr ``address``."""
    match [(protocol.name, value) for protocol, value in Multiaddr(address or "/").items()]:
        case [("ip4" | "ip6" | "dns" | "dns4" | "dns6", host), ("tcp", port)]:
            return HTTPClient(partial(_connect, host, int(port)), host)

    async def refuse() -> NoReturn:
        if address:
            raise IPFSUnavailable(
                f"{_SETTING} in service.json must be an address such as /ip4/127.0.0.1/tcp/5001, and "
                f"not {address}"
            )
        raise IPFSUnavailable("this peer has no IPFS daemon (node_multiaddress is empty)")

    return HTTPClient(refuse, "")


async def _connect(host: str, port: int) -> trio.SocketStream:
    try:
        return await trio.open_tcp_stream(host, port)
    except OSError as error:
        raise IPFSUnavailable(
            f"no IPFS daemon answers at {host} port {port}; start it, or correct {_SETTING}"
        ) from error


def _read_name(answer: dict[str, Any]) -> str | None:
    names = [pin["Name"] for pin in (answer.get("Keys") or {}).values() if "Name" in pin]
    return str(names[0]) if names else None


def _read_identity(answer: dict[str, Any]) -> IPFSDescription:
    known = []
    for address in answer["Addresses"] or ():
        with suppress(MultiaddrError, ValueError):  # A protocol that other peers may not know, too.
            known.append(str(Multiaddr(address)))
    return IPFSDescription(id=str(PeerID.parse(answer["ID"])), addresses=tuple(known))


def _codec_and_multihash(cid: bytes) -> tuple[int, bytes]:
    if cid.startswith(b"\x12\x20"):  # version 0
        return _DAG_PB, cid
    _, start = read_varint(cid, 0)
    codec, start = read_varint(cid, start)
    return codec, cid[start:]


def _says_not_pinned(error: IPFSError) -> bool:
    return "not pinned" in str(error)


def _ignore(_answer: object) -> None:
    pass
