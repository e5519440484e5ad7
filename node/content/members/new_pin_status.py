"""``PinTracker.Settled``: the status of a new pin, as soon as a Python member has finished the pin.

The answer is an ordinary status, and is evidence only by what it says. The wait only saves round trips.
The further field ``v`` says that the member had the pin before, so its blocks may be lost or altered.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple

import trio

from node.content.members.go_services import in_time
from node.rpc.codecs import CID, Codec
from node.rpc.methods import PIN_TRACKER_SETTLED
from node.rpc.pin_status import with_flag
from node.rpc.remote_method import Method
from node.tracker.interface import PinInfo, PinTracker, TellsStatuses, TrackerStatus
from node.tracker.pin_info import decode_pin_info, encode_pin_info
from node.tracker.verification import Verifies
from pinstate import go_msgpack
from raft_over_libp2p.errors import RaftError

if TYPE_CHECKING:
    from node.consensus import Consensus

SETTLE_S: Final = 0.1
"""The longest wait for the commit, and for a running pin. A waiting call occupies a slot of the RPC."""
_FIRST_PAUSE_S: Final = 0.002
_PAUSE_GROWTH: Final = 1.2


class Settled(NamedTuple):
    """The reply of ``PinTracker.Settled``."""

    info: PinInfo
    must_verify: bool = False
    """Whether the member can verify, and did not make this pin just now."""


async def settled(tracker: PinTracker, cid: bytes) -> Settled:
    """Ask a tracker of this peer until the pin does not run, or for ``SETTLE_S``.

    The status of a running pin costs no call to the IPFS daemon.
    """
    end, pause_s = trio.current_time() + SETTLE_S, _FIRST_PAUSE_S
    while True:
        await trio.sleep(pause_s)
        info = await tracker.status(cid)
        if info.status != TrackerStatus.PINNING or trio.current_time() >= end:
            return Settled(info, _is_old(info, tracker if isinstance(tracker, Verifies) else None))
        pause_s *= _PAUSE_GROWTH


async def settled_at_once(
    tracker: PinTracker, cids: Sequence[bytes], *, waits: bool
) -> list[Settled]:
    """Return the status of each of ``cids``, or an empty list if ``tracker`` needs one call for each CID.

    With ``waits``, first wait up to ``SETTLE_S`` for the unfinished pins.
    """
    if not isinstance(tracker, TellsStatuses):
        return []
    end, pause_s = trio.current_time() + SETTLE_S, _FIRST_PAUSE_S
    while waits and trio.current_time() < end and tracker.hurry(cids):
        await trio.sleep(pause_s)
        pause_s *= _PAUSE_GROWTH
    verifies = tracker if isinstance(tracker, Verifies) else None
    return [Settled(info, _is_old(info, verifies)) for info in await tracker.statuses_at_once(cids)]


def _is_old(info: PinInfo, tracker: Verifies | None) -> bool:
    is_pinned = info.status == TrackerStatus.PINNED
    return is_pinned and tracker is not None and not tracker.has_made(info.cid)


def _encode(reply: Settled) -> bytes:
    status = encode_pin_info(reply.info)
    return with_flag(status, b"\xa1v") if reply.must_verify else status


def _parse(data: bytes) -> Settled:
    info = decode_pin_info(data)
    fields = go_msgpack.read_struct(go_msgpack.unpack_first(data), (b"v",), skip_unknown=True)
    return Settled(info, dict(fields).get(b"v") is True)


SETTLED: Final = PIN_TRACKER_SETTLED.with_codecs(CID, Codec("status of a CID", _encode, _parse))


def settled_method(consensus: Consensus, tracker: PinTracker) -> dict[str, Method]:
    """Return the method by its name."""

    async def serve(cid: bytes) -> Settled:
        if consensus.raft.leader() != str(consensus.peer_id):
            # Without a request, the leader sends the commit index only after ``commit_timeout``.
            with suppress(RaftError):
                await consensus.raft.wait_for_sync(timeout_s=SETTLE_S)
        return await settled(tracker, cid)

    return SETTLED.handler(in_time(serve))
