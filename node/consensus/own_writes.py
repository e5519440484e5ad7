"""Lets a caller read what it has just written, on a peer that applies the log later than the leader."""

from contextlib import suppress
from typing import Final

import trio

from pinstate.log_op import LogOp, LogOpType
from pinstate.pin_protobuf import encode_pin
from pinstate.state import PinState
from raft_over_libp2p.deadlines import time_left_s
from raft_over_libp2p.errors import NoLeader, ProposalRefused
from raft_over_libp2p.oplog import OpLog

_USUAL_LAG_S: Final = 0.25
"""An idle Go leader tells its followers of a commit within 0.1 s. Waiting for that needs no request."""


def _shows(state: PinState, op: LogOp) -> bool:
    """Tell whether ``state`` has the pin of ``op`` as that operation leaves it."""
    pin = op.subject
    return state.encoded(pin.cid) == (encode_pin(pin) if op.type == LogOpType.PIN else None)


async def until_applied(oplog: OpLog[PinState, LogOp], op: LogOp, deadline: float) -> None:
    """Wait until this peer shows the committed ``op``, or has got in sync with the leader.

    A later write may hide ``op``, and only the sync ends the wait then. The wait also ends at ``deadline``,
    at a shutdown, and if the disk is full. It raises no error, because the caller's write is done.
    """
    raft = oplog.raft

    async def sync() -> None:
        await trio.sleep(_USUAL_LAG_S)
        with suppress(NoLeader, ProposalRefused):
            await raft.wait_for_sync(timeout_s=time_left_s(deadline))
        nursery.cancel_scope.cancel()

    def is_over() -> bool:
        return raft.is_disk_full or _shows(oplog.local_state, op)

    if is_over():
        return
    async with trio.open_nursery() as nursery:
        nursery.cancel_scope.deadline = deadline
        nursery.start_soon(sync)
        with suppress(ProposalRefused):  # This peer is shut down.
            while not is_over():
                await raft.changed()
        nursery.cancel_scope.cancel()
