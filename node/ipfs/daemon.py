"""The commands of an IPFS daemon (Kubo) about pins. ``node.ipfs.blocks`` has the others."""

import logging
import math
import re
from collections.abc import (
    AsyncGenerator,
    AsyncIterator,
    Callable,
    Collection,
    Sequence,
)
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

import trio
from multiaddr import Multiaddr
from multiaddr.exceptions import Error as MultiaddrError

from keys.peer_id import PeerID
from node import limits
from node.config.peer_multiaddr import with_one_peer_id
from node.config.settings import IPFSConfig
from node.errors import Cause, IPFSError, IPFSUnavailable
from node.ipfs.blocks import codec_and_multihash
from node.ipfs.commands import checked, http_client, ignore, suppress_unless_outage
from node.ipfs.http_client import HTTPClient, Query
from node.ipfs.integrity import Flaw, IntegrityCommands
from node.ipfs.pin_gate import PinGate
from node.ipfs.recent import RecentAnswers
from node.ipld.dag_pb import DAG_PB, Kind, Link, Node, UnixFS, encode_node
from node.kubo.block_files import remove_block_file
from node.kubo.health import Health
from node.kubo.supervisor import ManagedKubo
from node.rpc.causes import causes_in, ipfs_error
from node.rpc.peer_description import IPFSDescription
from node.work.batches import batched
from pinstate import base32
from pinstate.cid import cid_text, cid_texts, parse_cid
from pinstate.origins import origin_text
from pinstate.pin import PinMode
from raft_over_libp2p.threads import run_in_thread

logger = logging.getLogger(__name__)

PRIVATE_NETWORK: Final = (
    "this peer's IPFS network is private, so it fetches neither from the public one nor from Go members; "
    "upload the content with `raft-node add`"
)
_FIRST_KUBO_THAT_HEALS: Final = 39
"""Since 0.39, ``repo/verify`` can drop an altered block."""
_FIRST_KUBO_WITH_NAMES: Final = 38
"""Since 0.38, ``pin/ls`` tells the name of a single pin."""
_MAX_ORIGINS: Final = 10
"""Origins of a pin that are connected to, as in IPFS Cluster."""
_USUAL_CID: Final = re.compile(r"baf(?:kr|yb)ei[a-h][a-z2-7]{51}")
"""Raw or dag-pb, with sha2-256."""
LIST_PAGE_PINS: Final = 256
"""Pins in one page of a list."""
_LISTED_PER_QUESTION: Final = 20
"""The daemon lists about this many pins in the time in which it answers a question about one."""
_SMALL_DAG_BLOCKS: Final = 16
"""The maximum number of blocks of a DAG in a shared fetch.
A larger DAG would gain little, and would delay the DAGs after it."""
_FETCH_PAUSE_S: Final = 0.3
"""The timeout for the next block of a shared fetch, which is enough for a nearby daemon to send a batch.
A missing block delays the DAGs after it by this time."""
_ANY_DAG_PB: Final = bytes([1, DAG_PB, 0x12, 32]) + bytes(32)
"""A CID of version 1 with sha2-256. No block has this hash."""
_REMOVE_BLOCK_S: Final = 30.0
"""The timeout for removing a block. Kubo first reads all pinned nodes, and may wait for a missing one."""


@dataclass(frozen=True, slots=True)
class HeldPin:
    """A pin on the daemon."""

    mode: PinMode
    name: str | None
    """None if the daemon does not tell."""


class NoProviderError(IPFSError):
    """No connected IPFS peer provides the content at the moment."""


class IPFSDaemon(IntegrityCommands):
    """The HTTP API of one IPFS daemon.

    Every method raises ``IPFSUnavailable`` if the daemon does not answer, and ``IPFSError`` if it
    answers with an error.
    """

    @classmethod
    @asynccontextmanager
    async def open(
        cls, config: IPFSConfig, kubo: ManagedKubo | None = None
    ) -> AsyncIterator[IPFSDaemon]:
        """Use the daemon at ``config.node_multiaddr`` until the block ends. It need not run yet."""
        http = http_client(config.node_multiaddr, config.auth_secret, kubo)
        try:
            yield cls(http, config, kubo)
        finally:
            http.close()

    def __init__(
        self, http: HTTPClient, config: IPFSConfig, kubo: ManagedKubo | None = None
    ) -> None:
        super().__init__(http, config, kubo)
        self.is_configured = bool(config.node_multiaddr)
        """False if this peer has no IPFS daemon."""
        self.has_daemon = self.is_configured
        """Differs from ``is_configured`` for a store."""
        self.is_unpin_disabled = config.unpin_disable
        self.pin_timeout_s = config.pin_timeout_s
        self.repogc_timeout_s = config.repogc_timeout_s
        self.gate = PinGate(self._pass_pin_lock, self._request_timeout_s)
        """Must be closed during ``collect_garbage`` and ``remove_block``."""
        # The check of a store says nothing about the Kubo beside it, so it must not cause a restart.
        self.recent = RecentAnswers(self, Health() if self.is_store else self.health)
        """The daemon's cached responses, which the periodic checks share."""
        self.tells_names = True
        """False if :meth:`identity` found a daemon that is too old for the names of pins."""
        self._release = math.inf
        """Kubo's minor version, such as 42 for 0.42.0, as :meth:`identity` last found it."""
        self._pin_counts = dict.fromkeys(PinMode, math.inf)
        """About how many pins the daemon has. This decides only how it is asked."""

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
        mode = PinMode.RECURSIVE if max_depth else PinMode.DIRECT
        query = {"arg": cid_text(cid), "recursive": "true" if max_depth else "false"}
        query |= {"name": name} if name else {}
        query |= {"offline": "true"} if is_offline else {}

        async def attempt() -> None:
            if update is not None and max_depth and await self._update_pin(update, cid):
                self.activity.pins[mode] += 1
            else:
                with self.activity.pinning(mode):
                    await self._add_pin(cid, query | {"progress": "true"}, progress)
                self._pin_counts[mode] += 1

        async with self.durably(), self.connecting(origins):
            with self.gate.pinning([cid]):
                while not await self.gate.attempt(attempt):
                    # The cancelled call or the operator may have made the pin. Another ``pin/add``
                    # would first remove it.
                    if await self.pin_mode(cid) in {mode, PinMode.RECURSIVE}:
                        break

    @asynccontextmanager
    async def connecting(self, origins: Sequence[bytes]) -> AsyncIterator[None]:
        """Have the daemon connect to the ``origins`` of a pin while the block runs."""
        failure: IPFSError | None = None
        async with trio.open_nursery() as nursery:
            for origin in () if self.is_private else origins[:_MAX_ORIGINS]:
                nursery.start_soon(self._try_to_connect, origin)
            try:
                yield
            except IPFSError as error:
                failure = error  # Raised outside the nursery, so never in an exception group.
            nursery.cancel_scope.cancel()
        if failure is not None:
            raise failure

    async def _try_to_connect(self, origin: bytes) -> None:
        with suppress(IPFSError, ValueError):  # ValueError: the origin may be malformed.
            await self.connect([origin_text(origin)])

    async def _update_pin(self, old: bytes, new: bytes) -> bool:
        """Pin ``new`` with the blocks of ``old``. Return False if it needs an ordinary pin."""
        query = {"arg": [cid_text(old), cid_text(new)], "unpin": "false"}
        # The daemon reports no progress. An ordinary pin continues with the blocks that arrived.
        with suppress(IPFSError), trio.move_on_after(limits.PIN_UPDATE_S):
            await self._ask("pin/update", query, ignore)
            return True
        return await self.pin_mode(new) is PinMode.RECURSIVE

    async def _add_pin(self, cid: bytes, query: Query, progress: Callable[[int], None]) -> None:
        timeout_s = self._config.pin_timeout_s
        blocks, size_bytes, stalled_at = 0, 0, math.inf
        is_pinned, is_unchecked = False, "offline" in query
        with trio.move_on_after(timeout_s) as waiting:
            # Only ``waiting`` may end the pin, also if the daemon is silent meanwhile.
            silence_s = timeout_s + self._request_timeout_s
            async with self._http.post("pin/add", query, timeout_s=silence_s) as answers:
                async for answer in answers:
                    is_pinned = is_pinned or bool(answer.get("Pins"))
                    with checked("pin/add", answer):
                        arrived = int(answer.get("Progress", 0))
                        size_bytes = int(answer.get("Bytes", size_bytes))  # since Kubo 0.40
                    if arrived > blocks:
                        self.activity.progressed_at = now = trio.current_time()
                        blocks, stalled_at = arrived, now + limits.STALLED_PIN_S
                        waiting.deadline = now + timeout_s
                    elif is_unchecked and trio.current_time() > stalled_at:
                        # Only the root is read offline. The daemon searches for other missing blocks.
                        is_unchecked = False
                        waiting.deadline = math.inf
                        await self.check_complete(cid)
                        waiting.deadline = trio.current_time() + timeout_s
                    progress(blocks)
        if waiting.cancelled_caught:
            raise NoProviderError(f"no block arrived for {timeout_s:g} s; {self._no_provider()}")
        if not is_pinned:
            raise IPFSError("the IPFS daemon ended the pin without a result")
        if size_bytes > 0 and query["recursive"] == "true":
            self.sized.send(cid, size_bytes)

    async def pin_present(self, cids: Sequence[bytes], *, name: str) -> list[bytes]:
        """Pin ``cids`` recursively in one call, and return those that the daemon's answer names.

        The daemon pins them in order, and fails at the first root block that it lacks. It keeps the
        pins before that one, but does not name them. It searches the network for other missing blocks.
        A call that the gate has paused returns no CID.
        """
        texts = dict(zip(cid_texts(cids), cids, strict=True))
        query = {"arg": list(texts), "recursive": "true", "name": name, "offline": "true"}
        named: set[str] = set()

        async def attempt() -> None:
            await self._ask("pin/add", query, lambda answer: named.update(answer.get("Pins") or ()))

        try:
            async with self.durably():
                with self.gate.pinning(cids):
                    await self.gate.attempt(attempt)
        except IPFSError as error:
            # The error names the first missing root, so the roots before it were pinned. A later call pins
            # and counts the missing one.
            places = (place for place, text in enumerate(texts) if text in str(error))
            self.activity.pinned_at_once(next(places, 0))
            raise
        self.activity.pinned_at_once(len(named))
        self._pin_counts[PinMode.RECURSIVE] += len(named)
        return [cid for text, cid in texts.items() if text in named]

    async def fetch_small(self, roots: Sequence[bytes], whole: Callable[[bytes], None]) -> None:
        """Fetch the DAGs of ``roots`` without a pin, and call ``whole`` for each that has arrived, in order.

        This returns early at a DAG with more than ``_SMALL_DAG_BLOCKS``, and when no block is reported for
        ``_FETCH_PAUSE_S``. Only the links of one block are fetched together, so this first stores a block
        that links to all ``roots``. That block is never pinned.
        """
        block = encode_node(Node([Link(b"", root, 0) for root in roots], {UnixFS.KIND: Kind.FILE}))
        [parent] = await self.put_like(_ANY_DAG_PB, block)
        query = {"arg": cid_text(parent), "recursive": "true", "edges": "true"}
        to_root = f"{cid_text(parent)} -> "
        coming, current, blocks = iter(roots), None, 0
        with trio.move_on_after(_FETCH_PAUSE_S) as waiting:
            async with self._http.post("refs", query, timeout_s=self._request_timeout_s) as edges:
                async for edge in edges:  # The daemon walks depth first.
                    if edge.get("Err"):
                        raise ipfs_error(str(edge["Err"]))
                    if str(edge.get("Ref")).startswith(to_root):
                        if current:
                            whole(current)
                        current, blocks = next(coming, None), 0
                    if (blocks := blocks + 1) > _SMALL_DAG_BLOCKS:
                        return
                    waiting.relative_deadline = _FETCH_PAUSE_S
            if current:
                whole(current)

    def why_stalled(self, suspicion: str = "", /) -> str:
        """Explain a pin that made no progress for ``pin_timeout_s``. ``suspicion`` is a further cause."""
        causes = ", or ".join(filter(None, [suspicion, self._no_provider()]))
        return f"no block arrived for {self.pin_timeout_s:g} s; {causes}"

    def _no_provider(self) -> str:
        if self.is_private:
            return f"no Python member provides it, and {PRIVATE_NETWORK}"
        network = " in the public IPFS network" if self._config.managed else ""
        return f"no connected IPFS peer provides it{network}"

    def is_changing(self, _cid: bytes, /) -> bool:
        """Tell whether a pin or unpin of a CID goes on although it was cancelled. Kubo stops both."""
        return False

    async def find_block(self, cid: bytes) -> bytes:
        """Return the unchecked data of a block, which the daemon fetches if it must."""
        query = {"arg": cid_text(cid)}
        return await self._http.read("block/get", query, timeout_s=self._request_timeout_s)

    async def fetch_block(self, cid: bytes) -> None:
        """Wait until the daemon has the block ``cid``. The caller cancels this after ``pin_timeout_s``."""
        await self.wait_for_block(cid, self.pin_timeout_s + self._request_timeout_s)

    async def unpin(self, *cids: bytes) -> None:
        """Remove the pins of ``cids`` in one call. A single CID need not be pinned.

        The daemon removes them in order, and fails at the first one that is not pinned. Its error does not
        tell how far it got.
        """
        query = {"arg": cid_texts(cids)}
        try:
            await self._ask("pin/rm", query, ignore, timeout_s=self._config.unpin_timeout_s)
        except IPFSError as error:
            if len(cids) > 1 or Cause.NOT_PINNED not in error.causes:
                raise
        else:
            self.activity.unpinned(len(cids))

    async def held(self, cid: bytes) -> HeldPin | None:
        """Return the pin of ``cid``; None if it is not pinned, or only as a part of other content."""
        for mode in PinMode:
            if held := await self._held_as(mode, [cid]):
                return held[cid]
        return None

    async def held_among(self, cids: Sequence[bytes]) -> dict[bytes, HeldPin]:
        """Return :meth:`held` for the pinned ``cids``. One call is enough if all are pinned recursively."""
        if len(cids) <= 1:
            return {cid: pin for cid in cids if (pin := await self.held(cid))}
        if held := await self._held_as(PinMode.RECURSIVE, cids):
            return held
        modes = await self.pinned_among(cids)
        for mode in PinMode:
            if some := [cid for cid in modes if modes[cid] is mode]:
                held |= await self._held_as(mode, some)
        if len(held) < len(modes):
            raise IPFSError("a pin has changed while the IPFS daemon was asked for its name")
        return held

    async def _held_as(self, mode: PinMode, cids: Sequence[bytes]) -> dict[bytes, HeldPin]:
        """Return the pins of ``cids``, or nothing unless all are pinned with ``mode``."""
        texts = cid_texts(cids)
        query = {"arg": texts, "type": mode.name.lower(), "names": "true"}
        try:
            names = await self._ask("pin/ls", query, partial(_read_names, texts))
        except IPFSError as error:
            if Cause.NOT_PINNED not in error.causes:
                raise
            return {}
        return {
            cid: HeldPin(mode, name if self.tells_names else None)
            for cid, name in zip(cids, names, strict=True)
        }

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
        texts = dict(zip(cid_texts(cids), cids, strict=True))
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
        try:
            errors = await self._http.post_each(
                "pin/ls", queries, timeout_s=self._request_timeout_s
            )
        except IPFSUnavailable as closed:  # A proxy may close the connection after any answer.
            raise IPFSError(f"not all questions were answered: {closed}") from closed
        for error in filter(None, errors):
            if not causes_in(error, Cause.NOT_PINNED):
                raise ipfs_error(error)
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
                for page in batched(answers, LIST_PAGE_PINS):
                    with checked("pin/ls", page):
                        cids = _parse_cids([pin["Cid"] for pin in page])
                    yield [(cid, pin.get("Name", "")) for cid, pin in zip(cids, page, strict=True)]
                    await trio.lowlevel.checkpoint()
        self._pin_counts[mode] = self.activity.pins[mode] = count

    # -- removing blocks

    async def remove_if_altered(self, cid: bytes, *, timeout_s: float = _REMOVE_BLOCK_S) -> None:
        """Read a block, and remove it if it has a wrong hash. Raise ``IPFSError`` if a pin prevents that."""
        with trio.move_on_after(timeout_s):
            async with self.removal_lock, self.gate.closed(waits_for_uploads=False):
                if await self.read_checked(cid) is Flaw.ALTERED:
                    await self.remove_block(cid)
            return
        raise IPFSError(f"the IPFS daemon has not removed the block in {timeout_s:g} s")

    async def replace_unreadable(self, cid: bytes, data: bytes) -> None:
        """Put the good ``data`` of a block whose file cannot be read.

        Kubo skips the put of a block that it believes to have. So the file of a managed Kubo is deleted
        first, and a failed read then corrects Kubo's cache of keys.
        """
        if managed := self._config.managed:
            async with self.removal_lock:
                if await self.read_checked(cid) is Flaw.UNREADABLE:
                    multihash = codec_and_multihash(cid)[1]
                    try:
                        await run_in_thread(remove_block_file, managed.repository, multihash)
                    except OSError as error:
                        raise IPFSError(f"cannot delete an unreadable block: {error}") from error
                    await self.read_checked(cid)
        await self.put_blocks([(cid, data)])

    async def _pass_pin_lock(self) -> None:
        """Send a command that waits for Kubo's pin lock, and then fails without any effect."""
        query = {"arg": [cid_text(_ANY_DAG_PB)] * 2, "unpin": "false"}
        with suppress_unless_outage():
            await self._ask("pin/update", query, ignore)

    # -- the daemon itself

    @property
    def restarts(self) -> int:
        """How often :meth:`identity` has found that the daemon was started again, however quickly."""
        return self._http.apart.hang_ups

    @property
    def is_connected(self) -> bool:
        """Whether the connection on which the daemon last answered :meth:`identity` is still open."""
        return self._http.apart.is_connected

    async def identity(self) -> IPFSDescription:
        """Return the peer ID and the addresses of the daemon."""
        # Other commands close their connections when they are cancelled, which would hide a restart.
        answer = await self._ask("id", {}, dict, http=self._http.apart)
        version = re.match(r"(?:kubo|go-ipfs)/0\.(\d{1,4})\.", str(answer.get("AgentVersion")))
        release = int(version[1]) if version else math.inf
        self.tells_names = release >= _FIRST_KUBO_WITH_NAMES
        if release < _FIRST_KUBO_THAT_HEALS and release != self._release:
            logger.warning(
                "Kubo 0.%d is too old: this peer stores pins on it, but cannot replace damaged blocks. "
                "Upgrade Kubo to 0.%d or later.",
                release,
                _FIRST_KUBO_THAT_HEALS,
            )
        self._release = release
        with checked("id", answer):
            return _read_identity(answer)


def _parse_cids(texts: Sequence[str]) -> list[bytes]:
    """Parse a page of CIDs. Those of the usual form of version 1 are decoded together."""
    usual = list(filter(_USUAL_CID.fullmatch, texts))
    # Six more digits give each CID 40 whole bytes.
    data = base32.decode("".join([f"{text[1:]}aaaaaa" for text in usual]).encode())
    decoded = {text: data[40 * i : 40 * i + 36] for i, text in enumerate(usual)}
    return [decoded.get(text) or parse_cid(text) for text in texts]


def _read_names(texts: Sequence[str], answer: dict[str, Any]) -> list[str | None]:
    pins = answer.get("Keys") or {}
    # The answer about one CID needs no key, so it does not matter how the daemon spells the CID.
    found = [next(iter(pins.values()), {})] if len(texts) == 1 else [pins[text] for text in texts]
    return [str(pin["Name"]) if "Name" in pin else None for pin in found]


def _read_identity(answer: dict[str, Any]) -> IPFSDescription:
    known = []
    for address in answer["Addresses"] or ():
        with suppress(MultiaddrError, ValueError):  # A protocol that other peers may not know, too.
            known.append(with_one_peer_id(str(Multiaddr(address))))
    return IPFSDescription(id=str(PeerID.parse(answer["ID"])), addresses=tuple(known))
