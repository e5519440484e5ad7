"""A running Raft server: the driver around the core, the log thread, and the API for callers."""

from raft_over_libp2p.deprecation import moved_names

__getattr__ = moved_names(
    __name__,
    {
        "raft_over_libp2p": "FSM AppliedOnce Durations OpCodec PeerFailure PeerStatus Raft "
        "RaftMetrics RaftStatus RequestID RequestOutcome RequestState StateMachine"
    },
)
