"""Rejoins a peer that has left its cluster. The peer keeps its Raft log only if the cluster continues it.

The cluster may have been founded again meanwhile, with a new log. For example, a Go peer with
``leave_on_shutdown`` erases its log even as the last member. Raft cannot notice that, because both logs
may have the same indexes and terms. A peer with the old log would keep entries that the others lack. At
the next snapshot, it would take their pins for removed, and unpin the content.

Invariants
----------
1. The only proof of the same history is a member that has this peer's ``History.cluster_id``, and is in
   sync with a leader of the same members. The peer asks to be added with its log only on that proof.
2. While the note says ``has_left``, the peer exchanges Raft messages only with peers of the same cluster
   ID (``MemberFile.has_left``). So a new cluster that lists the peer cannot extend its log.
3. Without proof, the peer replaces its log by an empty one, but only if a majority of the voters confirms
   that it is no member. So it forgets no vote and no entry on which the cluster relies.
4. An empty log has a new ``History.log_id``. So pins that the new pinset lacks become leftovers.
5. A peer that is only connected, and neither configured nor known as a member, can give the proof. It never
   makes this peer replace its log.
"""

from __future__ import annotations

import logging
import shutil
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from enum import Enum, auto
from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio
from msgspec.structs import replace

from keys.peer_id import PeerID
from node.config import NodeConfig
from node.config.file_status import is_dir
from node.errors import FolderError, NodeError
from node.maintenance import raft_folder
from node.peers.absence_note import Absence, AbsenceNote
from node.peers.join import JOIN_PAUSES, AttemptFailed, Joiner
from node.peers.leaving import until_member
from node.rpc.asking import ask_description
from node.rpc.client import RpcClient
from node.rpc.errors import RemoteError, RpcError
from node.rpc.methods import NON_VOTERS
from node.rpc.peer_description import PeerDescription
from raft_over_libp2p.errors import DiskFull, StorageError
from raft_over_libp2p.storage.filesystem import RealFileSystem
from raft_over_libp2p.types import ServerID

if TYPE_CHECKING:
    from node.consensus import Consensus

logger = logging.getLogger(__name__)

_CALL_S: Final = 5.0
_START_OVER: Final = (
    "To join it with an empty log, stop this peer, run `raft-node state cleanup`, and start it with "
    "--bootstrap. Its content stays, and `raft-node state export` saves its pins before that"
)


class HistoryUnproven(NodeError):
    """The peer ``peer_id`` must stop, and start again after :func:`replace_log`."""

    def __init__(self, peer_id: PeerID, asked: str) -> None:
        self.peer_id = peer_id
        super().__init__(
            f"no member can prove that the cluster of {asked} continues this peer's log. So this peer "
            "sets its log aside, keeps its content, and joins when it starts again"
        )


class _Answer(Enum):
    """What one member shows about the history of its cluster."""

    PROOF = auto()
    SAME_ID = auto()
    """It has this peer's ID, but does not follow a leader of the cluster."""
    OTHER_ID = auto()
    NO_ID = auto()
    SILENT = auto()


@dataclass(eq=False, repr=False)
class Return:
    """Makes a peer a member again after it has left its cluster, or was stopped while it joined."""

    _consensus: Consensus
    _client: RpcClient
    _note: AbsenceNote
    _joiner: Joiner
    _connected_peers: Callable[[], Sequence[str]] = tuple
    """Returns the multiaddrs of the connected peers, which may be members that this peer never knew."""

    async def run(self) -> None:
        """Return when this peer is a member, and delete the note.

        It never gives up: the peer may still be a voter that the others need for an election.

        Raises:
            HistoryUnproven: no member shows that the cluster continues this peer's Raft log. The
                peer must stop, and rejoin with an empty log.
            StorageError: the absence note cannot be read or written.

        """
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._keep_asking)
            await until_member(self._consensus)
            nursery.cancel_scope.cancel()
        self._note.delete()
        self._joiner.report("this peer is a member of its cluster")

    async def _keep_asking(self) -> None:
        for pause_s in JOIN_PAUSES:
            failures = await self._ask_each_member()
            await trio.sleep(pause_s)
            reason = "; ".join(dict.fromkeys(failures)) or "no leader has confirmed its membership"
            self._joiner.report(f"this peer has not joined again yet: {reason}")

    async def _ask_each_member(self) -> list[str]:
        """Ask the known members to add this peer, and return why that failed.

        The members may be in several clusters by now. A cluster that continues this peer's log is preferred.
        """
        failures: list[str] = []
        unproven: list[PeerDescription] = []
        has_proof = False
        members = await self._joiner.members(failures.append)
        known = {member.rpartition("/")[2] for member in members}
        strangers = [one for one in self._connected_peers() if one.rpartition("/")[2] not in known]
        for member in (*members, *strangers):
            try:
                cluster = await self._joiner.visit(member)
                if cluster.id not in cluster.cluster_peers:
                    failures.append(f"{cluster.id} is no member itself")
                elif self._is_listed(cluster) and not self._note.has_left():
                    await self._joiner.ask(member, cluster)  # This only connects to the members.
                elif await self._is_proven(cluster):
                    has_proof = True
                    if self._note.has_left():
                        self._note.write(replace(self._note.read(), has_left=False))
                    await self._joiner.ask(member, cluster)
                elif member not in strangers:
                    unproven.append(cluster)
            except (AttemptFailed, DiskFull) as error:
                failures.append(str(error))
        for cluster in () if has_proof else unproven:
            # If this peer has a leader, the members may not know yet that it was added.
            if await self._joiner.is_removed(cluster) and self._consensus.raft.leader() is None:
                raise HistoryUnproven(self._consensus.peer_id, cluster.id)
            failures.append(
                f"the cluster of {cluster.id} lists this peer, but cannot prove that it continues this "
                f"peer's log. Run `raft-node peers rm {self._consensus.peer_id}` there"
                if self._is_listed(cluster)
                else f"no majority of the cluster of {cluster.id} confirms that this peer has left"
            )
        return failures

    def _is_listed(self, cluster: PeerDescription) -> bool:
        return str(self._consensus.peer_id) in cluster.cluster_peers

    async def _is_proven(self, cluster: PeerDescription) -> bool:
        """Tell whether ``cluster`` continues this peer's log.

        Raises:
            AttemptFailed: it is another cluster, or the proof may come later.

        """
        answers = await self._answers_of(cluster) if self._consensus.history().cluster_id else {}
        if _Answer.PROOF in answers.values():
            return True
        if _Answer.SAME_ID in answers.values() or answers.get(cluster.id) is _Answer.SILENT:
            raise AttemptFailed(
                f"no member of the cluster of {cluster.id} shows yet that it is in sync"
            )
        # Go members keep a log but no ID. So their cluster gets a new ID after all Python members have left.
        if _Answer.OTHER_ID in answers.values() and _Answer.NO_ID not in answers.values():
            raise AttemptFailed(f"the cluster of {cluster.id} has another ID. {_START_OVER}")
        if set(cluster.cluster_peers).isdisjoint(map(str, self._consensus.peers())):
            raise AttemptFailed(
                f"the cluster of {cluster.id} has none of the members in this peer's log. {_START_OVER}"
            )
        return False

    async def _answers_of(self, cluster: PeerDescription) -> dict[str, _Answer]:
        answers: dict[str, _Answer] = {}

        async def ask(member: str) -> None:
            answers[member] = _Answer.SILENT
            with suppress(RpcError, ValueError):
                answers[member] = await self._answer_of(PeerID.parse(member), cluster)
            if answers[member] is _Answer.PROOF:
                nursery.cancel_scope.cancel()

        async with trio.open_nursery() as nursery:
            for member in set(cluster.cluster_peers) - {str(self._consensus.peer_id)}:
                nursery.start_soon(ask, member)
        return answers

    async def _answer_of(self, member: PeerID, cluster: PeerDescription) -> _Answer:
        try:
            theirs = await NON_VOTERS.call(self._client, member, None, timeout_s=_CALL_S)
        except RemoteError:  # It is a Go peer, or runs an earlier release.
            return _Answer.NO_ID
        if theirs.cluster_id != self._consensus.history().cluster_id:
            return _Answer.OTHER_ID if theirs.cluster_id else _Answer.NO_ID
        described = await ask_description(self._client, member, timeout_s=_CALL_S)
        has_same_members = set(described.cluster_peers) == set(cluster.cluster_peers)
        return _Answer.PROOF if theirs.is_in_sync and has_same_members else _Answer.SAME_ID


def replace_log(config: NodeConfig, own: PeerID) -> None:
    """Give the stopped peer ``own`` an empty log, and keep the old folder as ``<name>.left-<time>``.

    No backup is ever deleted: any of them may have the only copy of a pinset that the cluster has lost.

    Raises:
        FolderError, StorageError: the folder cannot be renamed, or the disk is full or failed.

    """
    fs, data = RealFileSystem(), config.data_folder.absolute()
    raft_folder.check_movable(data)
    with raft_folder.locked(config), raft_folder.workspace(data) as workspace:
        new = raft_folder.build(workspace, ServerID(str(own)), None)
        is_non_voter = AbsenceNote(fs, data).read().is_non_voter
        AbsenceNote(fs, new).write(Absence(is_non_voter=is_non_voter, is_emptied=True))
        raft_folder.rename(new, _successor_of(data))
        backup = raft_folder.set_aside(data, label="left")
        raft_folder.rename(_successor_of(data), data)
        with suppress(OSError):  # With the file, the peer reports a lost folder, and still joins.
            config.folder.member_file.unlink()
    logger.warning("the old log is in %s. Delete that folder when you do not need its pins", backup)


def settle_replacement(config: NodeConfig) -> None:
    """Finish an interrupted :func:`replace_log` if it has renamed the old folder, and otherwise undo it.

    Without this, a founder would take its missing folder for a lost one, and refuse to start.

    Raises:
        FolderError: the peer is running, or the disk failed.

    """
    data = config.data_folder.absolute()
    if not is_dir(_successor_of(data)):
        return
    try:
        with raft_folder.locked(config):
            if raft_folder.has_files(data):
                shutil.rmtree(_successor_of(data))
            else:
                raft_folder.rename(_successor_of(data), data)
    except (StorageError, OSError) as error:
        raise FolderError(str(error)) from error


def _successor_of(data: Path) -> Path:
    """Return where the folder with the empty log waits until it replaces ``data``."""
    return data.with_name(f"{data.name}.emptied.tmp")
