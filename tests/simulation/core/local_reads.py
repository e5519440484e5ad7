"""A core with a fault that every check of reads must detect."""

from raft_over_libp2p.core.machine import Machine
from raft_over_libp2p.core.ready import ReadState


class LocalReads(Machine):
    """Confirms reads at its own applied index, without asking other servers."""

    def read_index(self, token: int, now: float) -> None:
        self._state.ready.read_states.append(ReadState(token, self._state.applied_index))
