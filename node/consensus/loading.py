"""Keeps a peer from answering "not pinned" for a pin that it has not loaded yet.

Each answer from this peer's own pinset first passes :func:`until_loaded`. Decisions, such as an unpin or a
garbage collection, wait for a sync instead, which includes the loading.
"""

from collections.abc import Collection
from typing import Final

import trio

from node.consensus.interface import ServedConsensus, pinset_of
from node.rpc.pin_status import CLOCK_CID, READY_CID
from raft_over_libp2p.errors import NotReady

NOT_LOADED: Final = (
    "this peer is not ready: it is still loading the pinset; try again, or ask another member"
)
_WAIT_S: Final = 1.0
"""Enough for a small pinset. It is shorter than the time that other members wait for a status."""


def may_lack_pins(consensus: ServedConsensus, cids: Collection[bytes] | None = None) -> bool:
    """Tell whether one of ``cids`` may be among the pins that are not loaded yet. None means any pin.

    A peer without a leader since its start cannot apply the rest of its log. It still lists its pins,
    because the cluster may have lost its majority.
    """
    raft = consensus.raft
    if raft.is_in_sync:
        return False
    is_partial = raft.has_partial_state
    if cids is None or (not is_partial and raft.status().core.has_heard_leader):
        return is_partial
    state = pinset_of(consensus)
    absent = (cid for cid in cids if cid not in {CLOCK_CID, READY_CID} and not state.get(cid))
    return any(is_partial or raft.may_apply_soon(cid) for cid in absent)


async def until_loaded(consensus: ServedConsensus, cids: Collection[bytes] | None = None) -> None:
    """Wait briefly while :func:`may_lack_pins`. If there is nothing to wait for, no other task runs.

    Raises:
        NotReady: this peer is still loading.

    """
    if not may_lack_pins(consensus, cids):
        return
    with trio.move_on_after(_WAIT_S):
        while may_lack_pins(consensus, cids):
            await consensus.raft.changed()
        return
    raise NotReady(NOT_LOADED)
