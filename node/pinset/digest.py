"""The digest of the stored pins, and its latest values by log index.

The digest is the sum of a hash of each row, modulo 2**128. It finds faults, and is no defence against a
member that lies. ``PinState.digest`` is another value, which reads all pins.

Invariants:

1. The digest in a head is that of the rows of the same transaction. A transaction subtracts the rows that
   it read from the file, and adds those that it writes. So its cost does not depend on the other pins.
2. Equal pins have equal hashes, whether they came from the log, from a snapshot or from an earlier release.
   The hash covers the CID and the protobuf form, and not ``born`` or ``created``.
3. A head of 0.3 has no digest, also if 0.3 wrote to a file that had one. A start then reads all pins, and
   stores the result in one transaction. After a kill, the next start repeats that.
4. A :class:`Checkpoint` has the digest of the pinset at its entry, and is published after its transaction.
5. Each operation whose index is a multiple of ``CHECKPOINT_ENTRIES`` gets a checkpoint, however the entries
   are batched. So busy members have checkpoints in common. Idle members have the last one in common.
"""

from collections.abc import Sequence
from hashlib import blake2b
from typing import Final, NamedTuple

from node.pinset import limits
from pinstate.pin_protobuf import decode_pin, encode_pin

DIGEST_BYTES: Final = 16
_MODULUS: Final = 1 << 8 * DIGEST_BYTES
_EMPTY_HASH: Final = blake2b(digest_size=DIGEST_BYTES)
"""Copying this is faster than creating a hash."""
_ZERO_TIME: Final = bytes.fromhex("8092b8c398feffffff01")
"""The second of Go's zero time, as a varint."""


class Checkpoint(NamedTuple):
    """The digest of the pinset after the entry at ``log_index`` was applied."""

    log_index: int
    term: int
    digest: bytes


def pin_hash(cid: bytes, value: bytes) -> int:
    """Return what a row adds to the digest. ``value`` is the pin's canonical protobuf form."""
    # A log entry can have a time within that second. A snapshot drops it. ``in`` is slower than ``find``.
    if value.find(_ZERO_TIME) >= 0:
        value = encode_pin(decode_pin(value, cid))
    row_hash = _EMPTY_HASH.copy()
    row_hash.update(cid + value)  # A CID states its own length.
    return int.from_bytes(row_hash.digest())


def digest_of(hash_sum: int) -> bytes:
    """Return the digest for a sum of :func:`pin_hash`."""
    return (hash_sum % _MODULUS).to_bytes(DIGEST_BYTES)


def is_shared(index: int) -> bool:
    """Tell whether all members make a checkpoint after an operation at ``index``."""
    return index % limits.CHECKPOINT_ENTRIES == 0


def latest_checkpoints(
    earlier: Sequence[Checkpoint], new: Sequence[Checkpoint]
) -> tuple[Checkpoint, ...]:
    """Return the checkpoints to keep, oldest first: the last few, and shared ones before them."""
    by_index = list({each.log_index: each for each in (*earlier, *new)}.values())
    older, last = by_index[: -limits.LAST_CHECKPOINTS], by_index[-limits.LAST_CHECKPOINTS :]
    shared = [each for each in older if is_shared(each.log_index)]
    return (*shared[-limits.SHARED_CHECKPOINTS :], *last)
