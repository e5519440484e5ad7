"""The limits of this package, each with its reason."""

from typing import Final

KIB: Final = 1024
MIB: Final = 1024 * KIB

MAX_CID_TEXT_CHARS: Final = 2 * KIB
"""Maximum length of a CID's text. Real ones have 46 to 110 characters; base58 takes quadratic time."""
MAX_BASE32_CID_CHARS: Final = 8 * KIB
"""Maximum length of a CID in base32, which listings use. A request to a Go peer can hold one this long."""
MAX_PEER_TEXT_CHARS: Final = 256
"""Maximum length of a peer ID's text, which is checked before base58 decodes it. Real ones have 52."""
MAX_MULTIADDR_TEXT_CHARS: Final = 8 * KIB
"""Maximum length of a multiaddr's text. A longer one does not fit into a request to a Go peer."""
MAX_LIST_ITEMS: Final = 1024
"""Maximum number of allocations, and of origins, of a pin in JSON. Decoding an origin takes 0.1 ms."""
MAX_DIAGNOSTIC_CHARS: Final = 128
"""Maximum length of a bad value in an error message."""
MAX_RECORD_BYTES: Final = 2 * MIB
"""Maximum size of one record of a snapshot. A log entry, and so a pin, has at most 1 MiB."""
PAGE_PINS: Final = 256
"""Pins in one page of a pinset. Decoding them all takes about 2 ms."""
SNAPSHOT_CHUNK_BYTES: Final = 256 * KIB
"""Size of the chunks in which a snapshot is written."""
UNPACK_SLICE_BYTES: Final = 64 * KIB
"""Maximum input to the unpacker at a time, so that a large chunk does not exceed its buffer."""
