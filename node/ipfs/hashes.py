"""Checks a block against its CID."""

from node import multihash
from node.ipfs.blocks import codec_and_multihash


def inline_data(cid: bytes) -> bytes | None:
    """Return the block that an identity CID contains; None for any other CID."""
    return multihash.inline_data(codec_and_multihash(cid)[1])


def can_check(cid: bytes) -> bool:
    """Tell whether the hash function of ``cid`` is known, and its digest is long enough."""
    return multihash.can_check(codec_and_multihash(cid)[1])


def is_intact(cid: bytes, data: bytes) -> bool:
    """Tell whether ``data`` has the hash in ``cid``. False if :func:`can_check` is."""
    return multihash.matches(codec_and_multihash(cid)[1], data)
