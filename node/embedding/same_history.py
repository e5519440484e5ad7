"""Checks that a cluster continues the log of a peer that has left it, before the peer asks to return.

A Go leader adds a peer with any log. And a Go peer that stops with ``leave_on_shutdown`` erases its own
log, even as the last member, and founds an empty cluster at its next start. A peer that took its old log
there would keep entries that the others lack. At the next snapshot it would unpin all of its content.

The first rule that applies decides:

1. A Python member has this peer's cluster ID: the peer asks.
2. The cluster has none of the members in this peer's log, or has one that rule 4 recorded earlier: the
   peer does not ask.
3. A Go member is at or past the ``Landmark``, and has one of its pins: the peer asks.
4. A Go member fails that test: the peer does not ask. If all members fail it, lag is not the cause. The peer
   then records their IDs in its note, because their log may later grow past the landmark.
5. No member gives a usable answer: the peer does not ask.
6. Otherwise the peer asks. A Python leader refuses it if the two have different cluster IDs.
"""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress
from enum import Enum, auto
from typing import TYPE_CHECKING, Final

import trio
from msgspec.structs import replace

from keys.peer_id import PeerID
from node.content.holders import ask_status
from node.content.pin_survey import CALL_FAILED
from node.peers.absence_note import AbsenceNote, Landmark, pinned_at_s
from node.rpc.client import RemoteError, RpcClient
from node.rpc.methods import NON_VOTERS
from node.rpc.peer_description import PeerDescription, ask_description
from node.rpc.wire import EMPTY_STRUCT, ErrorType, decode_object, read_map, read_text
from node.swarm.stream_host import SwarmStreams
from node.tracker.interface import TrackerStatus
from raft_over_libp2p.core.messages import AppendEntriesRequest, AppendEntriesResponse
from raft_over_libp2p.errors import RemoteProtocolError
from raft_over_libp2p.transport.streams import RAFT_PROTOCOL, PeerUnreachable, StreamBroken
from raft_over_libp2p.types import NO_TERM
from raft_over_libp2p.wire.framing import ResponseReader
from raft_over_libp2p.wire.requests import encode_request

if TYPE_CHECKING:
    from node.consensus import Consensus

_CALL_S: Final = 5.0
_MEMBER_S: Final = 20.0
"""Timeout for all calls to one member together."""
_START_OVER: Final = (
    "To join it with an empty log, stop this peer, run `raft-node state cleanup`, and start it with "
    "--bootstrap. Its content stays, and `raft-node state export` saves its pins before that"
)


class _Answer(Enum):
    """What one member shows about the history of its cluster."""

    SAME_ID = auto()
    HAS_LANDMARK = auto()
    LACKS_LANDMARK = auto()
    NO_EVIDENCE = auto()
    SILENT = auto()


class HistoryCheck:
    """Compares clusters with the log and the absence note of this peer."""

    def __init__(
        self, consensus: Consensus, streams: SwarmStreams, client: RpcClient, note: AbsenceNote
    ) -> None:
        self._consensus = consensus
        self._streams = streams
        self._client = client
        self._note = note

    async def objection(self, cluster: PeerDescription) -> str:
        """Return why this peer must not ask ``cluster`` to add it, or "". Raises ``StorageError``."""
        absence, members = self._note.read(), set(cluster.cluster_peers)
        answers = await self._ask_all(members, absence.landmark)
        if _Answer.SAME_ID in answers:
            return ""
        if members.isdisjoint(map(str, self._consensus.peers())):
            return f"the cluster of {cluster.id} has none of the members in this peer's log. {_START_OVER}"
        if members.isdisjoint(absence.restarted):
            if _Answer.HAS_LANDMARK in answers:
                return ""
            if answers != {_Answer.LACKS_LANDMARK}:
                if _Answer.NO_EVIDENCE in answers and _Answer.LACKS_LANDMARK not in answers:
                    return ""
                return (
                    f"no member of the cluster of {cluster.id} has shown that it continues this "
                    f"peer's log. Start the members that are down. {_START_OVER}"
                )
            self._note.write(replace(absence, restarted=(*absence.restarted, *sorted(members))))
        return (
            f"the cluster of {cluster.id} lacks the log or the pins that it had when this peer left. "
            f"It has probably begun anew, as a Go peer does after --leave. {_START_OVER}"
        )

    async def _ask_all(self, members: Collection[str], landmark: Landmark | None) -> set[_Answer]:
        answers: set[_Answer] = set()

        async def ask(member: str) -> None:
            answer = _Answer.SILENT
            with (
                trio.move_on_after(_MEMBER_S),
                suppress(*CALL_FAILED, PeerUnreachable, StreamBroken, ValueError),
            ):
                answer = await self._ask(PeerID.parse(member), landmark)
            answers.add(answer)
            if answer is _Answer.SAME_ID:
                nursery.cancel_scope.cancel()

        async with trio.open_nursery() as nursery:
            for member in members:
                nursery.start_soon(ask, member)
        return answers

    async def _ask(self, member: PeerID, landmark: Landmark | None) -> _Answer:
        try:
            reply = await self._client.call(member, NON_VOTERS, EMPTY_STRUCT, timeout_s=_CALL_S)
        except RemoteError as error:
            if error.error_type is not ErrorType.SERVER or landmark is None:
                return _Answer.NO_EVIDENCE
            return await self._ask_go_member(member, landmark)
        theirs = read_text(read_map(decode_object(reply)).get("cluster_id", ""))
        is_same = theirs and theirs == self._consensus.status().cluster_id
        return _Answer.SAME_ID if is_same else _Answer.NO_EVIDENCE

    async def _ask_go_member(self, member: PeerID, landmark: Landmark) -> _Answer:
        described = await ask_description(self._client, member)
        # A Go peer that is not a member yet may have no term.
        if str(member) not in described.cluster_peers:
            return _Answer.SILENT
        end = await self._log_end(member)
        if end is None:
            return _Answer.NO_EVIDENCE
        if end.term < landmark.term or end.last_log < landmark.index:
            return _Answer.LACKS_LANDMARK
        answer = _Answer.LACKS_LANDMARK if landmark.pins else _Answer.HAS_LANDMARK
        for cid, at_s in landmark.pins:
            info = await ask_status(self._client, member, cid)
            if info.status is not TrackerStatus.UNPINNED and pinned_at_s(info.pin) == at_s:
                return _Answer.HAS_LANDMARK
            if info.status is TrackerStatus.CLUSTER_ERROR and not info.pin.timestamp:
                answer = _Answer.SILENT
        return answer

    async def _log_end(self, member: PeerID) -> AppendEntriesResponse | None:
        """Send a heartbeat of term 0. hashicorp/raft only answers it with its term and its last index.

        Returns None for the error with which a Python peer of an earlier release answers.
        """
        own, reader = self._consensus.raft.server_id, ResponseReader()
        request = AppendEntriesRequest(term=NO_TERM, leader=own)
        reader.expect(request)
        stream = await self._streams.open_stream(member, RAFT_PROTOCOL)
        try:
            await stream.write(encode_request(request, own), _CALL_S)
            while data := await stream.read():
                for decoded in reader.feed(data):
                    response = decoded.response
                    return response if isinstance(response, AppendEntriesResponse) else None
        finally:
            await stream.close()
        raise RemoteProtocolError(f"{member} closed the stream without a response")
