"""``PinTracker.Statuses``: tells the status of many CIDs in one call (``node.rpc.statuses``).

A member may decline a call, and the caller then asks about each CID by itself. So a slow IPFS daemon, a
CID on its denylist, a store and a program's own tracker are all handled by ``PinTracker.Status``.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from keys.peer_id import PeerID
from node.content.members.go_services import in_time
from node.content.members.new_pin_status import Settled, settled_at_once
from node.rpc.limits import MAX_RPC_MESSAGE_BYTES
from node.rpc.methods import PIN_TRACKER_STATUSES
from node.rpc.remote_method import Method
from node.rpc.statuses import STATUSES_REPLY, StatusesReply, StatusesRequest, StatusRow
from node.tracker.interface import PinInfo, PinTracker, TrackerStatus
from node.tracker.pin_info import KNOWN_STATUSES, decode_pin_info, encode_pin_info
from pinstate.pin import Pin
from raft_over_libp2p.errors import MalformedMessage, RaftError

if TYPE_CHECKING:
    from node.consensus import Consensus

_SYNC_S: Final = 0.25
"""The longest wait for the commits that the caller has seen. A waiting call occupies a slot of the RPC."""
_MAX_REPLY_BYTES: Final = MAX_RPC_MESSAGE_BYTES - 1024
"""The maximum size of a reply. The rest of the RPC message is reserved for the header."""
_TIMES: Final = range(2**63)


def statuses_method(consensus: Consensus, tracker: PinTracker) -> dict[str, Method]:
    """Return the handler of ``PinTracker.Statuses``, keyed by the method's name."""

    async def serve(request: StatusesRequest) -> StatusesReply:
        if consensus.raft.applied_index < request.index:
            # Without a request, the leader sends the commit index only after ``commit_timeout``.
            with suppress(RaftError):
                await consensus.raft.wait_for_sync(timeout_s=_SYNC_S)
        return reply_with(await settled_at_once(tracker, request.cids, waits=request.settles))

    return PIN_TRACKER_STATUSES.handler(in_time(serve))


def reply_with(infos: Sequence[Settled]) -> StatusesReply:
    """Return the ``infos`` of one member as a reply. If they do not fit, the reply declines the call."""
    rows = [
        StatusRow(
            i.status,
            i.since,
            i.error,
            i.attempts,
            i.is_priority,
            i.pin.timestamp,
            i.pin.allocations,
            must_verify,
        )
        for i, must_verify in infos
    ]
    if rows and all(row.since in _TIMES and (row.timestamp or 0) in _TIMES for row in rows):
        with suppress(UnicodeEncodeError):
            member = encode_pin_info(replace(infos[0].info, pin=Pin(), error=""))
            reply = StatusesReply(member=member, rows=rows)
            if len(STATUSES_REPLY.encode(reply)) <= _MAX_REPLY_BYTES:
                return reply
    return StatusesReply()


def statuses_in(reply: StatusesReply, peer: PeerID, cids: Sequence[bytes]) -> list[Settled]:
    """Return the statuses in the reply of ``peer``; none if it declined. Raises ``MalformedMessage``."""
    if not reply.rows:
        return []
    if len(reply.rows) != len(cids):
        raise MalformedMessage(f"{len(reply.rows)} statuses for {len(cids)} pins")
    member = decode_pin_info(reply.member)
    infos = [
        PinInfo(
            cid=cid,
            status=TrackerStatus(row.status & KNOWN_STATUSES),
            since=row.since,
            peer=peer,
            peername=member.peername,
            ipfs_id=member.ipfs_id,
            ipfs_addresses=member.ipfs_addresses,
            error=row.error,
            attempts=row.attempts,
            is_priority=row.is_priority,
            pin=Pin(timestamp=row.timestamp, allocations=row.allocations),
        )
        for cid, row in zip(cids, reply.rows, strict=True)
    ]
    return [Settled(info, row.must_verify) for info, row in zip(infos, reply.rows, strict=True)]
