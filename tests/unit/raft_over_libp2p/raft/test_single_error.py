"""``single_error`` unwraps an exception group that holds one error, also if the caller is cancelled."""

import pytest
import trio

from raft_over_libp2p.errors import OutcomeUnknown
from raft_over_libp2p.raft.single_error import single_error


async def fail_while_cancelled(scope: trio.CancelScope) -> None:
    with single_error():
        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.sleep_forever)
            scope.cancel()
            raise OutcomeUnknown("the leader did not answer")


async def test_error_stays_single_if_the_caller_is_cancelled_at_that_moment() -> None:
    with trio.CancelScope() as scope:
        with pytest.raises(OutcomeUnknown):
            await fail_while_cancelled(scope)
        await trio.sleep_forever()

    assert scope.cancelled_caught


async def test_cancellation_alone_reaches_its_scope() -> None:
    with trio.CancelScope() as scope, single_error():
        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.sleep_forever)
            scope.cancel()

    assert scope.cancelled_caught
