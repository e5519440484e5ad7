"""``repo/stat`` and ``repo/gc``, which act on the IPFS daemons of all members."""

from collections.abc import AsyncGenerator
from contextlib import suppress

import trio
from starlette.requests import Request
from starlette.types import ASGIApp

from keys.peer_id import PeerID
from node import limits
from node.errors import IPFSError
from node.http.backend import Backend
from node.http.errors import APIError
from node.http.json_objects import JSONObject, Lines, json_response
from node.http.proxy.command import Command
from node.http.proxy.replies import streamed
from node.ipfs.blocks import RepoStat
from node.ipfs.repo_info import Refusal
from node.rpc.asking import ask_all, successes
from node.work.batches import batched
from pinstate.cid import cid_text


class RepoCommands:
    """The commands below ``repo``."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend

    async def stat(self, command: Command, _request: Request) -> ASGIApp:
        """Sum the repository sizes of the members that respond. A daemon that members share counts once.

        Members exchange only sizes. So the number of blocks and the version are those of this peer's daemon.
        """
        is_size_only = command.flag("size-only", "s")
        members = self._backend.consensus.peers()
        stats = successes(await ask_all(members, self._stat_of))
        daemons = {self._daemon_of(peer): stat for peer, stat in stats.items()}
        if not daemons:
            raise APIError(502, "the IPFS daemon of no member answers")
        blocks, version = 0, ""  # as in Kubo's answer to size-only
        if not is_size_only:
            with trio.move_on_after(limits.IPFS_ANSWER_S), suppress(IPFSError):
                blocks, version = await self._backend.ipfs.repo_details()
        return json_response(
            {
                "RepoSize": sum(stat.size_bytes for stat in daemons.values()),
                "StorageMax": sum(stat.max_bytes for stat in daemons.values()),
                "NumObjects": blocks,
                # Kubo's command line shows this field, so its user sees that a sum is partial.
                "RepoPath": f"the cluster: {len(stats)} of {len(members)} members answered",
                "Version": version,
            }
        )

    async def _stat_of(self, peer: PeerID) -> RepoStat:
        with trio.fail_after(limits.IPFS_ANSWER_S):
            return await self._backend.trackers.repo_stat(peer, timeout_s=limits.IPFS_ANSWER_S)

    def _daemon_of(self, peer: PeerID) -> str:
        ipfs = self._backend.directory.latest(peer).ipfs
        return (ipfs and ipfs.id) or str(peer)

    async def gc(self, command: Command, _request: Request) -> ASGIApp:
        """Collect the garbage of all members. The command fails if one of them failed or refused."""
        return streamed(self._collect(command))

    async def _collect(self, command: Command) -> AsyncGenerator[Lines]:
        is_silent, lists_errors = command.flag("silent"), command.flag("stream-errors")
        members = await self._backend.content.garbage.collect(force=command.flag("force"))
        failed: list[str] = []
        for garbage in members:
            name = garbage.peername or str(garbage.peer)
            notes = (block.error for block in garbage.removed if not block.is_count)
            errors = [f"{name}: {note}" for note in (garbage.error, *notes) if note]
            failed += errors[:1]
            lines: list[JSONObject] = [
                {"Key": {"/": cid_text(block.cid)}}
                for block in garbage.removed
                if not (is_silent or block.error)
            ]
            if lists_errors:
                lines += ({"Key": None, "Error": error} for error in errors)
            for batch in batched(lines, limits.MAX_STREAM_CHUNK_PINS):
                yield batch
        if failed:
            is_refused = len(failed) == sum(isinstance(garbage, Refusal) for garbage in members)
            raise APIError(
                500 if is_refused else 502,
                f"garbage collection failed on {len(failed)} of {len(members)} members: "
                + "; ".join(failed)[:2000],
                outcome="not-done" if is_refused else "unknown",
            )
