"""``Consensus.log_if_unchanged`` under leaders with and without the method."""

from __future__ import annotations

import pytest

from tests.node.world import pin, three_peers

A, B, C = pin("a"), pin("b"), pin("c")


@pytest.mark.parametrize("is_leader", [True, False])
async def test_only_changes_of_unchanged_pins_are_committed(autojump_clock, is_leader) -> None:
    async with three_peers() as world:
        peer = world.leader if is_leader else world.followers[0]
        changes = [(None, A), (B, None), (None, C), (A, A.replace(name="x")), (C, None)]

        assert [True, False, True, True, True] == await peer.log_if_unchanged(changes)
        assert ["x"] == [each.name for each in peer.state().list()]
