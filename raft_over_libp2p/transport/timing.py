"""The timeouts of a transport."""

from dataclasses import dataclass, fields
from typing import Final

from raft_over_libp2p.config import RaftConfig
from raft_over_libp2p.errors import LocalProtocolError
from raft_over_libp2p.transport.lanes import Lane

SNAPSHOT_BYTES_PER_TIMEOUT: Final = 256 * 1024
"""hashicorp/raft's ``DefaultTimeoutScale``."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TransportTiming:
    """The timeouts of a transport, in seconds.

    Raises:
        LocalProtocolError: a value is not positive; the message names the field.

    """

    network_timeout_s: float = 10.0
    """Maximum time from ``send`` to the response of a call (IPFS Cluster's ``network_timeout``)."""
    heartbeat_call_timeout_s: float = 1.0
    """The same for heartbeats, which are useless after a heartbeat timeout."""
    read_timeout_s: float = 2.0
    """The same for read-index requests and forwarded operations. Callers wait this long after a lost
    request. A leader that no majority confirms steps down earlier."""
    dial_timeout_s: float = 3.0
    """Maximum time to connect (IPFS Cluster's ``dial_peer_timeout``)."""
    redial_min_s: float = 0.05
    """Delay after the first failed attempt to connect. It doubles with each failure."""
    redial_max_s: float = 1.0
    silence_s: float = 2.0
    """If calls are pending and a peer sends nothing for this time, the transport pings it. The peer is
    disconnected if it does not respond within the same time; on py-libp2p's own host, within
    ``network_timeout_s``."""

    def __post_init__(self) -> None:
        for field in fields(self):
            value = getattr(self, field.name)
            if not value > 0:
                raise LocalProtocolError(f"{field.name} is {value}; it must be positive")
        if self.redial_max_s < self.redial_min_s:
            raise LocalProtocolError("redial_max_s must not be smaller than redial_min_s")

    @staticmethod
    def of(config: RaftConfig, *, network_timeout_s: float = 10.0) -> TransportTiming:
        """Return timeouts that are suitable for ``config``."""
        return TransportTiming(
            network_timeout_s=network_timeout_s,
            heartbeat_call_timeout_s=config.heartbeat_timeout_s,
            read_timeout_s=min(2 * config.election_timeout_s, network_timeout_s),
            silence_s=min(2 * config.heartbeat_timeout_s, network_timeout_s),
        )

    def snapshot_timeout_s(self, size_bytes: int) -> float:
        """Return the timeout to send a snapshot of that size and to receive the response.

        As in hashicorp/raft's ``net_transport.go``, it is ``network_timeout_s`` for each 256 KiB.
        """
        return self.network_timeout_s * max(1.0, size_bytes / SNAPSHOT_BYTES_PER_TIMEOUT)

    def call_timeout_s(self, lane: Lane) -> float:
        """Return the timeout of a call on ``lane``."""
        if lane is Lane.HEARTBEATS:
            return self.heartbeat_call_timeout_s
        is_short = lane in {Lane.READS, Lane.FORWARDS, Lane.OLD_FORWARDS}
        return self.read_timeout_s if is_short else self.network_timeout_s
