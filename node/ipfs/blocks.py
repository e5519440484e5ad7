"""The commands of an IPFS daemon that add, read and find blocks."""

import logging
import re
import secrets
from collections.abc import (
    AsyncGenerator,
    AsyncIterable,
    AsyncIterator,
    Mapping,
    Sequence,
)
from contextlib import aclosing
from dataclasses import dataclass, field
from itertools import groupby, takewhile
from typing import Any, Final

from multicodec import Code

from keys.peer_id import PeerID
from node.errors import IPFSError
from node.ipfs import disk
from node.ipfs.commands import Commands, checked, ignore, suppress_unless_outage
from node.ipld.dag_pb import DAG_PB
from node.rpc.causes import ipfs_error
from node.rpc.iteration import closing
from pinstate.cid import cid_text, cid_texts, parse_cid, read_varint

logger = logging.getLogger(__name__)

_QUESTIONS_AT_ONCE: Final = 256
_RAW_PREFIX: Final = b"\x01\x55"
"""The start of a CID of version 1 with the codec raw."""
_NOT_FOUND: Final = re.compile(r"could not find (\w+)")
_V0_PREFIX: Final = b"\x12\x20"
"""The start of a CID of version 0, which is a bare SHA-256 multihash."""
_END_MARK: Final = cid_text(_RAW_PREFIX + _V0_PREFIX + bytes(32))
"""A block that nobody has. As the last argument of ``refs``, its error marks the end of the answer."""
MISCOUNTED: Final = (
    "Kubo has miscounted its size; delete its blocks/diskUsage.cache while it is stopped"
)
_DIRECT_TCP: Final = re.compile(r"/ip[46]/[^/]+/tcp/\d+/p2p/[^/]+")


@dataclass(frozen=True, slots=True, kw_only=True)
class RepoStat:
    """The size of a repository, and the configured maximum."""

    size_bytes: int
    max_bytes: int
    is_miscounted: bool = field(default=False, compare=False)
    """Whether Kubo's count was negative, so that ``size_bytes`` is a lower bound. No RPC has this field."""

    @property
    def free_bytes(self) -> int:
        """The space below the limit. It can be negative, because Kubo does not enforce the limit."""
        return self.max_bytes - self.size_bytes

    @property
    def is_at_limit(self) -> bool:
        """Whether the repository has reached its limit."""
        return self.free_bytes <= 0


@dataclass(frozen=True, slots=True, kw_only=True)
class RemovedBlock:
    """A block that the garbage collector removed, or ``error`` if it failed to remove one."""

    cid: bytes = b""
    error: str = ""

    @property
    def is_count(self) -> bool:
        """Whether this item ends a truncated list. Go's message has no field for that but ``error``."""
        return self.error.endswith(" more blocks are not listed")


class BlockCommands(Commands):
    """The part of ``IPFSDaemon`` that knows no pins."""

    _uncounted = (0, 0)
    """A correction for the size of the repository, which Kubo can report as negative after a kill.

    The first number identifies the run of Kubo. The second is added to each size that this run reports.
    """

    # -- content

    async def put_blocks(self, blocks: Sequence[tuple[bytes, bytes]]) -> None:
        """Store (CID, data) pairs without pinning.

        Consecutive blocks with the same CID format share a request.

        Raises:
            IPFSError: also if the hash of some data is not that of its CID.

        """
        for _, neighbours in groupby(blocks, key=lambda block: _put_query(block[0])):
            cids, contents = zip(*neighbours, strict=True)
            for cid, stored in zip(cids, await self.put_like(cids[0], *contents), strict=True):
                if stored != cid:
                    raise IPFSError(
                        f"the data of block {cid_text(cid)} is that of {cid_text(stored)}"
                    )

    async def put_like(self, cid: bytes, *contents: bytes) -> list[bytes]:
        """Store blocks. Return their CIDs, which have the version, codec and hash function of ``cid``."""
        content_type, head, tail = _form()
        if self.durability:
            await self.durability.pace(sum(map(len, contents)))
        async with self._http.post(
            "block/put",
            _put_query(cid),
            timeout_s=self._request_timeout_s,
            body=b"".join([head, (b"\r\n" + head).join(contents), tail]),
            content_type=content_type,
        ) as exchange:
            answers = []
            while page := await exchange.next_page():
                answers += page
        if len(answers) != len(contents):
            raise IPFSError(f"the IPFS daemon stored {len(answers)} of {len(contents)} blocks")
        prefix = cid.removesuffix(codec_and_multihash(cid)[1])
        with checked("block/put", answers):
            return [prefix + codec_and_multihash(parse_cid(a["Key"]))[1] for a in answers]

    def add(
        self, body: AsyncIterable[bytes], content_type: str, options: Mapping[str, str]
    ) -> AsyncIterator[dict[str, Any]]:
        """Add the files in a multipart ``body``. Yields the daemon's answers as they arrive.

        ``options`` are those of the command ``add``. Nothing is kept in memory.
        """
        return self.upload("add", body, content_type, options)

    async def import_car(self, car: AsyncIterable[bytes]) -> int:
        """Store the blocks of ``car`` without a pin, and return their number. Their hashes are checked."""
        content_type, head, tail = _form()

        async def body() -> AsyncGenerator[bytes]:
            yield head
            async for piece in car:
                yield piece
            yield tail

        query = {
            # A pin made by the import would replace the operator's pin of that root, and would search the
            # network for missing blocks.
            "pin-roots": "false",
            "allow-big-block": "true",
            "stats": "true",
            **dict.fromkeys(("fast-provide-root", "fast-provide-dag"), "false"),
        }
        async with aclosing(body()) as pieces:
            answers = self.upload("dag/import", pieces, content_type, query)
            async with closing(answers):
                found = [answer async for answer in answers]
        with checked("dag/import", found):
            return int(found[-1]["Stats"]["BlockCount"])

    async def has_blocks(self, cids: Sequence[bytes]) -> bool:
        """Tell whether the daemon can read all of ``cids`` without fetching one."""
        for start in range(0, len(cids), _QUESTIONS_AT_ONCE):
            texts = cid_texts(cids[start : start + _QUESTIONS_AT_ONCE])
            queries = [{"arg": text, "offline": "true"} for text in texts]
            timeout_s = self._request_timeout_s
            if any(await self._http.post_each("block/stat", queries, timeout_s=timeout_s)):
                return False
        return True

    async def absent_among(self, cids: Sequence[bytes]) -> set[bytes]:
        """Return those of ``cids`` whose block the daemon does not find. Another error is no proof."""
        if len(cids) <= _QUESTIONS_AT_ONCE:
            with suppress_unless_outage():
                return await self._absent_at_once(cids) if cids else set()
        if (half := len(cids) // 2) == 0:
            return set()
        # A denylist that names one CID fails the whole call.
        return await self.absent_among(cids[:half]) | await self.absent_among(cids[half:])

    async def _absent_at_once(self, cids: Sequence[bytes]) -> set[bytes]:
        # A raw block has no links, so ``refs`` reads only that block. It goes on after an error.
        texts = cid_texts([_RAW_PREFIX + codec_and_multihash(cid)[1] for cid in cids])
        query, absent = {"arg": texts, "offline": "true"}, set[str]()
        async with self._http.post("refs", query, timeout_s=self._request_timeout_s) as answers:
            while page := await answers.next_page():
                absent.update(_NOT_FOUND.findall(" ".join(str(each.get("Err")) for each in page)))
        return {cid for cid, text in zip(cids, texts, strict=True) if text in absent}

    async def some_blocks(self, max_count: int) -> list[bytes]:
        """Return the first blocks in the daemon's list of its repository. Their CIDs are all raw."""
        cids: list[bytes] = []
        # Kubo's AllowedPaths are prefixes, so the path of ``refs`` allows this command, too.
        async with self._http.post("refs/local", {}, timeout_s=self._request_timeout_s) as answers:
            while len(cids) < max_count and (page := await answers.next_page()):
                with checked("refs/local", page):
                    cids += [parse_cid(answer["Ref"]) for answer in page[: max_count - len(cids)]]
        return cids

    async def links(self, cid: bytes, *, is_offline: bool) -> list[bytes]:
        """Return the CIDs in the block ``cid``, a map of links. Unless ``is_offline``, fetch it."""
        # ``refs`` would need the linked blocks, too.
        query = {"arg": cid_text(cid), "offline": str(is_offline).lower()}
        return await self._ask("dag/get", query, lambda a: [parse_cid(v["/"]) for v in a.values()])

    async def are_small_and_whole(self, roots: Sequence[bytes], max_blocks: int) -> bool:
        """Tell whether at most ``max_blocks`` are below all ``roots``. A missing one is an error."""
        # ``refs`` is costly for a deep or wide DAG. It is cancelled before that matters.
        texts = [*cid_texts(roots), _END_MARK]
        query = {"arg": texts, "recursive": "true", "unique": "true", "offline": "true"}
        has_ended = False
        async with self._http.post("refs", query, timeout_s=self._request_timeout_s) as answers:
            async for answer in answers:
                if _END_MARK in (error := str(answer.get("Err") or "")) and not has_ended:
                    has_ended = True
                elif error:
                    raise ipfs_error(error)
                elif (max_blocks := max_blocks - 1) < 0:
                    return False
        return has_ended

    async def get_block(self, cid: bytes) -> bytes:
        """Return the data of a block. A missing one is an error."""
        query = {"arg": cid_text(cid), "offline": "true"}
        return await self._http.read("block/get", query, timeout_s=self._request_timeout_s)

    async def get_blocks(self, cids: Sequence[bytes], *, max_bytes: int) -> list[bytes]:
        """Request all blocks at once. Return those before the first error, and within about ``max_bytes``."""
        return [*filter(None, takewhile(bool, await self.try_blocks(cids, max_bytes=max_bytes)))]

    async def try_blocks(self, cids: Sequence[bytes], *, max_bytes: int) -> list[bytes | None]:
        """Request all blocks at once. Return those within about ``max_bytes``, with None for an error."""
        queries = [{"arg": text, "offline": "true"} for text in cid_texts(cids)]
        return await self._http.read_each(
            "block/get", queries, timeout_s=self._request_timeout_s, max_bytes=max_bytes
        )

    async def wait_for_block(self, cid: bytes, timeout_s: float) -> None:
        """Have the daemon fetch a block that it lacks."""
        query = {"arg": cid_text(cid)}
        await self._http.read("block/get", query, timeout_s=timeout_s, keep_bytes=1024)

    async def remove_block(self, cid: bytes) -> None:
        """Remove a block. It is an error if a pin covers it, or if the daemon lacks it."""
        query = {"arg": cid_text(cid), "offline": "true"}
        if error := await self._ask("block/rm", query, lambda answer: answer.get("Error")):
            raise ipfs_error(str(error))

    async def upload(
        self,
        command: str,
        body: AsyncIterable[bytes],
        content_type: str,
        options: Mapping[str, str],
    ) -> AsyncIterator[dict[str, Any]]:
        """Run a ``command`` such as ``dag/put`` with a multipart ``body``, and yield its answers."""

        async def paced() -> AsyncGenerator[bytes]:
            async for piece in body:
                if self.durability:
                    await self.durability.pace(len(piece))
                yield piece

        answers = self._http.upload(
            command, options, pieces := paced(), content_type, timeout_s=self._request_timeout_s
        )
        async with aclosing(pieces), closing(answers):
            async for answer in answers:
                yield answer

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

    # -- the repository and the swarm

    async def repo_stat(self) -> RepoStat:
        """Ask the daemon for the size of the repository.

        Some datastores take many seconds for that, and concurrent questions would pile up. So the other
        parts of a member call ``IPFSSpace.repo_stat``, which shares one answer. A managed Kubo is asked
        directly, too, because its datastore keeps a running total.

        After a kill, that total can be too low, and a collection can then make it negative. The lowest
        total counts as a size of 0. So new blocks still count against the limit, and as garbage.
        """
        size_bytes, max_bytes = await self._ask(
            "repo/stat",
            {"size-only": "true"},
            lambda a: (signed_size(int(a["RepoSize"])), int(a["StorageMax"])),
        )
        run = self._http.apart.hang_ups  # A start of Kubo replaces a negative total by a new count.
        known_bytes = self._uncounted[1] if self._uncounted[0] == run else 0
        if size_bytes < 0 and not known_bytes:
            logger.warning("%s", MISCOUNTED)
        self._uncounted = run, (uncounted_bytes := max(known_bytes, -size_bytes))
        size_bytes += uncounted_bytes
        self.disk.measured.send(size_bytes, max_bytes)
        return RepoStat(
            size_bytes=size_bytes, max_bytes=max_bytes, is_miscounted=uncounted_bytes > 0
        )

    async def probe_disk(self) -> list[bytes]:
        """Store ``PROBE_BYTES`` of new data without a pin, and return the CIDs of its blocks."""
        # A file system cannot compress random data.
        return await self.put_like(parse_cid(_END_MARK), secrets.token_bytes(disk.PROBE_BYTES))

    async def repo_details(self) -> tuple[int, str]:
        """Return the number of blocks and the version of the repository. The daemon lists all blocks."""
        return await self._ask("repo/stat", {}, lambda a: (int(a["NumObjects"]), str(a["Version"])))

    async def collect_garbage(self) -> AsyncIterator[RemovedBlock]:
        """Remove the blocks that no pin covers, and yield each of them."""
        async with self._http.post(
            "repo/gc", {"stream-errors": "true"}, timeout_s=self._config.repogc_timeout_s
        ) as answers:
            async for answer in answers:
                with checked("repo/gc", answer):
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
        if self.is_private:  # Other addresses of a public daemon lead to relays and name servers.
            addresses = list(filter(_DIRECT_TCP.fullmatch, addresses))
        await self._ask("swarm/connect", {"arg": addresses}, ignore)


def signed_size(size_bytes: int) -> int:
    """Read Kubo's ``RepoSize`` as a signed 64-bit number. Kubo's counter of bytes can become negative."""
    return size_bytes - 2**64 if size_bytes >= 2**63 else size_bytes


def _put_query(cid: bytes) -> dict[str, str]:
    codec, multihash = codec_and_multihash(cid)
    hash_code, hash_bytes = hash_of(cid)
    if (codec_name := str(Code(codec))).startswith("Code("):  # Kubo also accepts a number.
        codec_name = hex(codec)
    return {
        # Keep the CID version: a pin that waits for this block notices it only under the same version.
        **({"format": "v0"} if cid == multihash else {"cid-codec": codec_name}),
        "mhtype": str(Code(hash_code)),
        "mhlen": str(hash_bytes),
        "pin": "false",
        "allow-big-block": "true",
    }


def _form() -> tuple[str, bytes, bytes]:
    """Return the type of a multipart body with one file, and the bytes before and after that file."""
    boundary = secrets.token_hex()
    head = f'--{boundary}\r\nContent-Disposition: form-data; name="file"; filename="file"\r\n\r\n'
    tail = f"\r\n--{boundary}--\r\n"
    return f"multipart/form-data; boundary={boundary}", head.encode(), tail.encode()


def hash_of(cid: bytes) -> tuple[int, int]:
    """Return the code of the hash function in ``cid``, and the length of its digest."""
    multihash = codec_and_multihash(cid)[1]
    code, start = read_varint(multihash, 0)
    return code, read_varint(multihash, start)[0]


def codec_and_multihash(cid: bytes) -> tuple[int, bytes]:
    """Split ``cid``. A daemon stores a block under its multihash alone."""
    if cid.startswith(_V0_PREFIX):
        return DAG_PB, cid
    _, start = read_varint(cid, 0)
    codec, start = read_varint(cid, start)
    return codec, cid[start:]


def cid_versions(cid: bytes) -> list[bytes]:
    """Return ``cid``, and then the CID of the other version if there is one."""
    codec, multihash = codec_and_multihash(cid)
    if codec == DAG_PB and multihash.startswith(_V0_PREFIX):
        return [cid, bytes([1, DAG_PB]) + multihash if cid == multihash else multihash]
    return [cid]
