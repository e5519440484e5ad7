"""Lets a test find the account of space that belongs to its IPFS client."""

import math
from contextlib import contextmanager, nullcontext

from node.account.garbage import Estimate, GarbageHint
from node.account.reservations import Purpose
from node.account.space import SpaceAccount
from node.space.ipfs_space import account_for


def account_of(ipfs) -> SpaceAccount:
    """Return the one account of a real or fake client. A member builds it, but most rigs have no member.

    A test sets ``ipfs.copy_totals`` in place of the tracker's sizes.
    """
    if not hasattr(ipfs, "account"):
        ipfs.account = account_for(ipfs, lambda: getattr(ipfs, "copy_totals", None))
    return ipfs.account


def offer_garbage(ipfs, garbage_bytes: int) -> None:
    """Make ``ipfs`` a managed Kubo, whose next collection frees up to ``garbage_bytes``."""
    account = account_of(ipfs)
    account.is_enforced, account.requests.served_until = True, math.inf
    account.garbage.estimate = lambda: Estimate(None, garbage_bytes)


@contextmanager
def unpinning(ipfs, *, is_moved: bool):
    """Tell the account and the gate of an unpin, as the tracker does."""
    releasing = ipfs.gate.releasing() if is_moved else nullcontext()
    with account_of(ipfs).garbage.unpinning(GarbageHint.UNPIN), releasing:
        yield


def reserved_bytes(reservations) -> int:
    """Return the sum of all reservations, with the bytes that have arrived."""
    return sum(each.size_bytes for each in reservations.of(*Purpose))
