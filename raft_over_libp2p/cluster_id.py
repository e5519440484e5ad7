"""The ID of a cluster: 32 hexadecimal digits, and a suffix after ``recover_cluster``.

The first half is random. The second half is an HMAC of the first, so a server that has only its
private key left still recognises the IDs that it created.
"""

import hashlib
import hmac
from collections.abc import Iterable
from typing import Final

PATTERN: Final = r"\A([0-9a-f]{32}(-[0-9a-f]{8})?)?\Z"
"""Matches an ID, and the empty text that stands for no ID."""
NONCE_BYTES: Final = 8


def new_cluster_id(nonce: bytes, key: bytes) -> str:
    """Return the ID that the owner of ``key`` creates from the random bytes ``nonce``."""
    return (nonce + hmac.digest(key, nonce, "sha256")[:NONCE_BYTES]).hex()


def is_created_with(cluster_id: str, key: bytes) -> bool:
    """Return whether the owner of ``key`` created ``cluster_id``."""
    nonce = bytes.fromhex(cluster_id[: 2 * NONCE_BYTES])
    return hmac.compare_digest(origin_of(cluster_id), new_cluster_id(nonce, key))


def origin_of(cluster_id: str) -> str:
    """Return the ID that the cluster had before any recovery."""
    return cluster_id.partition("-")[0]


def recovered_id(cluster_id: str, members: Iterable[str]) -> str:
    """Return the ID after a recovery. All ``members`` compute the same one, also if they repeat it."""
    suffix = hashlib.sha256(" ".join(sorted(members)).encode()).hexdigest()[:8]
    return f"{origin_of(cluster_id)}-{suffix}"
