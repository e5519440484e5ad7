"""Turns the pinset into another one with ordinary operations (``Consensus.rollback``)."""

from collections.abc import Iterator
from itertools import islice
from typing import Final

import trio

from node.consensus.unstored_pins import refuse_mistake
from node.pinset.stored_state import reading
from pinstate.log_op import LogOp
from pinstate.state import PinState
from raft_over_libp2p.deadlines import time_left_s
from raft_over_libp2p.errors import NotLeader
from raft_over_libp2p.oplog import OpLog

ROLLBACK_BATCH_OPS: Final = 512
"""Pins that a rollback compares and proposes together, far below the limit of waiting operations."""


async def roll_back(oplog: OpLog[PinState, LogOp], state: PinState, deadline: float) -> None:
    """Commit the difference to ``state``, and then an empty rollback entry."""
    if not oplog.raft.is_leader:
        raise NotLeader(oplog.raft.leader())
    await oplog.raft.read_index(timeout_s=time_left_s(deadline))
    async for _ in reading(oplog.local_state, _refuse_mistakes(oplog.local_state, state)):
        await trio.lowlevel.checkpoint()
    async for ops in reading(oplog.local_state, _difference(oplog.local_state, state)):
        await trio.lowlevel.checkpoint()
        if ops:
            await oplog.commit_ops(ops, timeout_s=time_left_s(deadline))
    await oplog.rollback(b"", timeout_s=time_left_s(deadline))


def _refuse_mistakes(current: PinState, wanted: PinState) -> Iterator[None]:
    """Check all new pins before the first one is committed. Yield after each batch."""
    pins = wanted.unordered()
    while batch := list(islice(pins, ROLLBACK_BATCH_OPS)):
        for pin in batch:
            if pin.expire_at:
                refuse_mistake(pin, current.get(pin.cid))
        yield


def _difference(current: PinState, wanted: PinState) -> Iterator[list[LogOp]]:
    """Yield the operations that turn ``current`` into ``wanted``. A batch may be empty."""
    pins = current.unordered()
    while batch := list(islice(pins, ROLLBACK_BATCH_OPS)):
        yield [LogOp.unpin(pin) for pin in batch if pin.cid not in wanted]
    pins = wanted.unordered()
    while batch := list(islice(pins, ROLLBACK_BATCH_OPS)):
        yield [LogOp.pin(pin) for pin in batch if current.get(pin.cid) != pin]
