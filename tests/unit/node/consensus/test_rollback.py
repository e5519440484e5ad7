"""A rollback compares the wanted pinset with the latest one."""

from unittest.mock import AsyncMock

from node.consensus.rollback import roll_back
from pinstate.cid import raw_sha256_cid
from pinstate.log_op import LogOp
from pinstate.pin import Pin
from pinstate.state import PinState


async def test_rollback_restores_a_pin_whose_removal_the_leader_has_not_applied(
    autojump_clock,
) -> None:
    wanted = PinState([Pin.of(raw_sha256_cid(b"wanted"))])
    oplog = AsyncMock(local_state=wanted)
    oplog.raft.read_index.side_effect = lambda **_: setattr(oplog, "local_state", PinState())

    await roll_back(oplog, wanted, deadline=5)

    oplog.commit_ops.assert_awaited_once_with([LogOp.pin(*wanted.list())], timeout_s=5)
