"""Replicated locks that expire, with fencing tokens."""

from dataclasses import dataclass
from typing import Annotated

from msgspec import Meta

from raft_over_libp2p.json_state import JSONState, Operation


class Acquire(Operation):
    """Take the lock ``name`` for ``ttl_s`` seconds, or extend the lease that ``owner`` holds.

    Returns the lease, or None if another owner holds the lock. Give each contender its own ``owner``.
    """

    name: str
    owner: str
    ttl_s: Annotated[float, Meta(gt=0)]


class Release(Operation):
    """End the lease with this ``token``. Returns the lease, or None if it had already ended."""

    name: str
    token: int


@dataclass(frozen=True)
class Lease:
    """The right to a lock, for a limited time."""

    owner: str
    token: int
    """Larger than the tokens of all earlier leases. An extension keeps the token."""
    expires_at_s: float
    """In seconds since 1970, by the leader's clock."""


class Locks(JSONState):
    """Locks by name.

    An owner can be suspended until after its lease has expired. So send the token with each write to
    the protected resource, and let the resource refuse tokens below the largest that it has seen.
    """

    leases: dict[str, Lease] = {}
    """An expired lease stays here until the next operation on its lock."""
    last_token: int = 0

    def apply(self, op: Acquire | Release, now_s: float) -> Lease | None:
        held = self.leases.get(op.name)
        if held is not None and held.expires_at_s <= now_s:
            del self.leases[op.name]
            held = None
        if isinstance(op, Release):
            return self.leases.pop(op.name) if held and held.token == op.token else None
        if held is None:
            self.last_token += 1
        elif held.owner != op.owner:
            return None
        token = held.token if held else self.last_token
        self.leases[op.name] = Lease(op.owner, token, now_s + op.ttl_s)
        return self.leases[op.name]
