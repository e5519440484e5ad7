"""``PinTracker.Statuses``: tells the status of many CIDs in one call (``node.rpc.statuses``).

A member may decline a call, and the caller then asks about each CID by itself. So a slow IPFS daemon, a
CID on its denylist, a store and a program's own tracker are all handled by ``PinTracker.Status``.
Releases 0.3 and 0.4 also call ``PinTracker.Settled``, which is the same question about one new pin.
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final, NamedTuple

import trio

from keys.peer_id import PeerID
from node.consensus import Consensus
from node.consensus.lineage import catch_up
from node.content.members.go_services import in_time
from node.rpc.codecs import CID, Codec
from node.rpc.limits import MAX_RPC_MESSAGE_BYTES
from node.rpc.methods import PIN_TRACKER_SETTLED, PIN_TRACKER_STATUSES
from node.rpc.pin_status import KNOWN_STATUSES, decode_pin_info, encode_pin_info, with_flag
from node.rpc.remote_method import Method
from node.rpc.statuses import STATUSES_REPLY, StatusesReply, StatusesRequest, StatusRow
from node.tracker.interface import PinInfo, PinTracker, TellsStatuses, TrackerStatus
from node.tracker.verification import Verifies
from node.work.backoff import Backoff
from pinstate import go_msgpack
from pinstate.pin import Pin
from raft_over_libp2p.errors import MalformedMessage, RaftError

_SYNC_S: Final = 0.25
"""The longest wait for the commits that the caller has seen. A waiting call occupies a slot of the RPC."""
_MAX_REPLY_BYTES: Final = MAX_RPC_MESSAGE_BYTES - 1024
"""The maximum size of a reply. The rest of the RPC message is reserved for the header."""
_TIMES: Final = range(2**63)
SETTLE_S: Final = 0.1
"""The longest wait for unfinished pins. The wait only saves round trips, and is no evidence."""
_POLLS: Final = Backoff(0.002, SETTLE_S, growth=1.2)


class Settled(NamedTuple):
    """The status of a pin on one member, and whether an upload must have that copy verified."""

    info: PinInfo
    must_verify: bool = False
    """Whether the member may have had the pin before, so that its blocks may be lost or altered."""


def _encode(reply: Settled) -> bytes:
    status = encode_pin_info(reply.info)
    return with_flag(status, b"\xa1v") if reply.must_verify else status


def _parse(data: bytes) -> Settled:
    info = decode_pin_info(data)
    fields = go_msgpack.read_struct(go_msgpack.unpack_first(data), (b"v",), skip_unknown=True)
    return Settled(info, dict(fields).get(b"v") is True)


SETTLED: Final = PIN_TRACKER_SETTLED.with_codecs(CID, Codec("status of a CID", _encode, _parse))


def status_methods(consensus: Consensus, tracker: PinTracker) -> dict[str, Method]:
    """Return the handlers of ``PinTracker.Statuses`` and ``PinTracker.Settled`` by their names."""

    async def sync(timeout_s: float) -> None:
        # Without a request, the leader sends the commit index only after ``commit_timeout``.
        with suppress(RaftError):
            await consensus.raft.wait_for_sync(timeout_s=timeout_s)

    async def serve(request: StatusesRequest) -> StatusesReply:
        if consensus.raft.applied_index < request.index:
            async with trio.open_nursery() as nursery:
                if not request.is_commit_sent:
                    nursery.start_soon(sync, _SYNC_S)
                # The commit index arrives a round trip before the sync ends.
                await catch_up(consensus, request.index, _SYNC_S)
                nursery.cancel_scope.cancel()
        return reply_with(await own_statuses(tracker, request.cids, waits=request.settles))

    async def serve_one(cid: bytes) -> Settled:
        if consensus.raft.leader() != str(consensus.peer_id):
            await sync(SETTLE_S)
        return (await own_statuses(tracker, [cid], waits=True))[0]

    return PIN_TRACKER_STATUSES.handler(in_time(serve)) | SETTLED.handler(in_time(serve_one))


async def own_statuses(tracker: PinTracker, cids: Sequence[bytes], *, waits: bool) -> list[Settled]:
    """Return the status of each of ``cids``, or an empty list if ``tracker`` needs one call for each CID.

    With ``waits``, first wait up to ``SETTLE_S`` for the unfinished pins, and never decline a single CID.
    """
    infos: list[PinInfo] = []
    if isinstance(tracker, TellsStatuses):
        end, pauses_s = trio.current_time() + SETTLE_S, iter(_POLLS)
        while waits and trio.current_time() < end and tracker.hurry(cids):  # noqa: ASYNC110 - a poll
            await trio.sleep(next(pauses_s))
        infos = await tracker.statuses_at_once(cids)
    if waits and len(cids) == 1 and not infos:
        infos = [await tracker.status(cids[0])]
    if not isinstance(tracker, Verifies):
        return list(map(Settled, infos))
    return [
        Settled(i, i.status == TrackerStatus.PINNED and not tracker.is_newly_pinned(i.cid))
        for i in infos
    ]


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
