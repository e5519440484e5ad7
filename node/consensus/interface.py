"""The part of ``Consensus`` that its RPC methods and its writers use, which ``Consensus`` imports."""

from collections.abc import Awaitable, Sequence
from typing import Protocol

from keys.peer_id import PeerID
from node.consensus.history import History
from node.pinset.machine import DatabaseFSM
from pinstate.pin import Pin
from pinstate.state import PinState
from raft_over_libp2p.errors import NoState
from raft_over_libp2p.raft.raft import Raft


class Operation[T](Protocol):
    """A change that a follower forwards to the leader."""

    def __call__(
        self, argument: T, /, *, timeout_s: float | None, forwarded_by: PeerID | None = None
    ) -> Awaitable[None]: ...


class ServedConsensus(Protocol):
    """``node.consensus.Consensus`` describes these methods."""

    peer_id: PeerID

    @property
    def raft(self) -> Raft[bytes, PinState]: ...
    @property
    def database(self) -> DatabaseFSM | None: ...
    @property
    def log_pin(self) -> Operation[Pin]: ...
    @property
    def log_unpin(self) -> Operation[Pin]: ...
    @property
    def log_add_peer(self) -> Operation[str]: ...
    @property
    def add_non_voter(self) -> Operation[str]: ...
    @property
    def promote_peer(self) -> Operation[PeerID]: ...
    @property
    def demote_peer(self) -> Operation[PeerID]: ...
    @property
    def log_rm_peer(self) -> Operation[PeerID]: ...
    @property
    def check_removal(self) -> Operation[PeerID]: ...
    @property
    def add_peer(self) -> Operation[PeerID]: ...
    @property
    def rm_peer(self) -> Operation[PeerID]: ...
    def leader(self) -> PeerID: ...
    def peers(self) -> list[PeerID]: ...
    def is_trusted(self, peer: PeerID) -> bool: ...
    def history(self) -> History: ...
    def state(self) -> PinState: ...
    async def log_if_unchanged(
        self, changes: Sequence[tuple[Pin | None, Pin | None]], *, timeout_s: float
    ) -> list[bool]: ...
    async def serve_log_if_unchanged(self, argument: bytes, *, timeout_s: float) -> bytes: ...
    async def transfer_leadership(self, target: PeerID | None, *, timeout_s: float) -> PeerID: ...
    async def wait_for_sync(self, *, timeout_s: float | None = None) -> None: ...


def pinset_of(consensus: ServedConsensus) -> PinState:
    """Return this peer's pinset, which is empty before the first commit.

    While the peer loads a snapshot, pins may be missing. Await ``until_loaded`` before you report one absent.

    Raises:
        InconsistentState: a committed entry could not be applied.

    """
    try:
        return consensus.state()
    except NoState:
        return PinState()
