"""Limits of the RPC between peers."""

from typing import Final

MAX_RPC_MESSAGE_BYTES: Final = 256 * 1024
"""One request or answer with its header. A pin with all its metadata takes some KiB."""
MAX_STREAM_MESSAGE_BYTES: Final = 4352 * 1024
"""One argument or reply of a streaming call, with the data that arrived after it. A block from a CAR
has up to 4 MiB, and one read returns up to 256 KiB."""
MAX_RPC_NAME_BYTES: Final = 256
"""gorpc's ``MaxServiceIDLength``."""
MAX_RPC_ERROR_BYTES: Final = 4096
"""The text of an error that this peer sends."""
WRITE_S: Final = 10.0
"""For the connection to accept one message."""
MAX_CONCURRENT_CALLS_OUT: Final = 64
"""Calls to one peer at the same time; further calls wait. A Go peer resets streams above its
resource limits: with 256 calls at once, 8 % of them failed."""
MAX_CONCURRENT_STREAMS_OUT: Final = 64
"""Streaming calls to one peer at the same time, such as one for each `status`.
They may take long, so they are counted apart from the calls that change the pinset."""
MAX_CONCURRENT_CALLS_SERVED: Final = 256
"""Calls served at the same time, over all peers; further streams are reset."""
REQUEST_ARRIVES_S: Final = 10.0
"""From the opening of a stream until its request is complete. Then the stream is reset."""
SERVED_S: Final = 10.0
"""For one served call. Go callers have no timeout; this is IPFS Cluster's network timeout."""
DESCRIBE_S: Final = 5.0
"""For a peer to describe itself."""
MISSING_METHOD_S: Final = 60.0
"""How long a client remembers that a member lacks a method. Go logs each call of an unknown method."""
MAX_MISSING_METHODS: Final = 4096
"""Remembered pairs of a member and a method. The oldest pair is forgotten first."""
MAX_IPFS_ADDRESSES: Final = 256
"""Of the IPFS daemon in one status. A real daemon has a few dozen; each takes 0.1 ms to decode."""
MAX_CONCURRENT_STREAMS_SERVED: Final = 32
"""Streaming calls served at the same time, over all peers; further ones are reset. Each may hold an
unfinished argument twice, which makes 160 MiB."""
STREAM_IDLE_S: Final = 600.0
"""For the next argument of a streaming call, and for the caller to accept a reply. The caller may
serve a user who uploads slowly, or who reads `status | less`. A dead peer is noticed earlier."""
MAX_REPLIES_TOGETHER: Final = 128
"""Replies that wait to be written. To encode so many takes some milliseconds."""
MAX_LISTED_GARBAGE: Final = 100_000
"""Removed blocks in one report of garbage collection, at about 45 bytes each."""
MAX_GARBAGE_REPLY_BYTES: Final = 16 * 1024 * 1024
"""One report of garbage collection from another peer. Go peers list every removed block."""


def served_timeout_s(network_timeout_s: float) -> float:
    """Return how long a member works on a forwarded change.

    It is at least ``SERVED_S``, because the caller may have a longer ``network_timeout`` than this member.
    """
    return max(SERVED_S, network_timeout_s)
