"""Keeps new pins away from a member that is being drained.

Such a member publishes no metrics but its ping, so neither Go nor Python peers allocate content to it.
"""

import math
from collections.abc import Callable, Collection
from contextlib import suppress
from dataclasses import KW_ONLY, dataclass
from pathlib import Path
from typing import Final

import trio

from keys.peer_id import PeerID
from node import limits
from node.config.file_status import exists
from node.content.placement.planner import Candidates
from node.rpc.asking import ask_all, successes
from node.rpc.client import RpcClient
from node.rpc.errors import MethodMissing, RpcError
from node.rpc.methods import ALLOCATES, FORGET_DRAIN, MISSED_DRAIN, SET_DRAINING
from node.rpc.remote_method import Method
from node.work.notice import Notice
from raft_over_libp2p.errors import StorageError

MISSED_DRAIN_S: Final = 86_400.0
"""How long this peer remembers that it has drained a member without reaching it."""
_ANSWERS_KEPT_S: Final = 30.0


@dataclass(eq=False, repr=False)
class Cordon:
    """Whether members accept new pins."""

    _own: PeerID
    _client: RpcClient
    _flag: Path
    """This file exists while this peer is drained."""
    _: KW_ONLY
    candidates: Callable[[], Candidates]
    lifetime_s: float
    """How long a member counts metrics whose withdrawal it has missed, or does not understand."""

    def __post_init__(self) -> None:
        self.is_draining = exists(self._flag)
        self.closed = Notice[[]]()
        """Sent when a drain of this peer begins, so that it withdraws its metrics and gets no new pins."""
        self._untold_at: dict[PeerID, float] = {}
        """When this peer last failed to tell each member about its drain."""
        self._has_missed_drain, self._asked_at = False, -math.inf

    def methods(self) -> dict[str, Method]:
        """Return the RPC methods that this class calls on other members."""

        async def serve(_caller: PeerID, is_draining: int) -> None:
            self._store(is_draining=bool(is_draining))

        async def serve_allocates(_caller: PeerID, peer: bytes) -> int:
            return int(peer in self.candidates().able)

        async def serve_missed(caller: PeerID, _: None) -> int:
            age_s = trio.current_time() - self._untold_at.get(caller, -math.inf)
            return int(age_s < MISSED_DRAIN_S)

        async def serve_forget(_caller: PeerID, peer: PeerID) -> None:
            self._untold_at.pop(peer, None)

        return (
            SET_DRAINING.handler(serve)
            | ALLOCATES.handler(serve_allocates)
            | MISSED_DRAIN.handler(serve_missed)
            | FORGET_DRAIN.handler(serve_forget)
        )

    async def has_missed_drain(self, members: Collection[bytes]) -> bool:
        """Tell whether one of ``members`` says that it has drained this peer in its absence."""

        async def ask(member: PeerID) -> int:
            return await MISSED_DRAIN.call(self._client, member, None, timeout_s=limits.CONFIRM_S)

        if trio.current_time() - self._asked_at > _ANSWERS_KEPT_S:  # A silent member takes long.
            others = [PeerID(peer) for peer in sorted(members) if peer != self._own.multihash]
            self._has_missed_drain = any(successes(await ask_all(others, ask)).values())
            self._asked_at = trio.current_time()
        return self._has_missed_drain

    async def forget_drain(self, peer: PeerID, members: Collection[PeerID]) -> None:
        """Tell those of ``members`` that answer that the drain of ``peer`` was cancelled."""

        async def tell(member: PeerID) -> None:
            await FORGET_DRAIN.call(self._client, member, peer, timeout_s=limits.CONFIRM_S)

        await ask_all((member for member in members if member != self._own), tell)

    async def allocates(self, member: PeerID, peer: PeerID) -> bool | None:
        """Tell whether ``member`` would allocate new pins to ``peer``. Return None if the request fails."""
        if member == self._own:
            return peer.multihash in self.candidates().able
        with suppress(RpcError):
            reply = await ALLOCATES.call(
                self._client, member, peer.multihash, timeout_s=limits.CONFIRM_S
            )
            return bool(reply)
        return None

    async def set_draining(self, peer: PeerID, *, is_draining: bool) -> bool:
        """Stop or resume the allocation of pins to ``peer``. Return False if it has no such switch.

        Raises one of ``CALL_FAILED`` if the member does not answer or cannot store it.
        """
        if peer == self._own:
            self._store(is_draining=is_draining)
            return True
        self._untold_at[peer] = trio.current_time() if is_draining else -math.inf
        try:
            await SET_DRAINING.call(
                self._client, peer, int(is_draining), timeout_s=limits.CONFIRM_S
            )
        except MethodMissing:
            return False
        self._untold_at.pop(peer, None)
        return True

    def _store(self, *, is_draining: bool) -> None:
        try:
            if is_draining:
                self._flag.touch(mode=0o600)
            else:
                self._flag.unlink(missing_ok=True)
        except OSError as error:
            raise StorageError(f"cannot change {self._flag}: {error}") from error
        self.is_draining = is_draining
        if is_draining:
            self.closed.send()
