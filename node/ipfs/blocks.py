"""The commands of an IPFS daemon that add, read and find blocks."""

from __future__ import annotations

import secrets
from collections.abc import (
    AsyncGenerator,
    AsyncIterable,
    AsyncIterator,
    Mapping,
    Sequence,
)
from contextlib import aclosing, suppress
from dataclasses import dataclass
from typing import Any, Final

from multicodec import Code

from keys.peer_id import PeerID
from node.errors import IPFSError
from node.ipfs.commands import Commands, checked, ignore
from pinstate.cid import cid_text, parse_cid, read_varint

_DAG_PB: Final = 0x70
"""The codec of all CIDs of version 0."""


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


class BlockCommands(Commands):
    """The part of ``IPFSDaemon`` that knows no pins."""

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
                with checked("block/put", answer):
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
        data = await self._get_block(root)
        yield root, data
        if _is_lone_file_block(root, data):
            return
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
                with checked("refs", answer):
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

    # -- the repository and the swarm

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
        await self._ask("swarm/connect", {"arg": addresses}, ignore)


def _is_lone_file_block(cid: bytes, data: bytes) -> bool:
    """Tell whether ``data`` is a DAG-PB node that consists of its field ``Data``, and so has no links."""
    with suppress(ValueError):
        if _codec_and_multihash(cid)[0] == _DAG_PB and data.startswith(b"\x0a"):
            size, start = read_varint(data, 1)
            return start + size == len(data)
    return False


def _codec_and_multihash(cid: bytes) -> tuple[int, bytes]:
    if cid.startswith(b"\x12\x20"):  # version 0
        return _DAG_PB, cid
    _, start = read_varint(cid, 0)
    codec, start = read_varint(cid, start)
    return codec, cid[start:]
