"""The limits of the IPFS proxy."""

from typing import Final

from node.limits import KIB

MAX_ARGUMENTS: Final = 10_000
"""Maximum number of paths in one command. Each path needs its own commit."""
MAX_ARGUMENTS_BYTES: Final = 2 * KIB * KIB
"""Maximum size of a request body that lists paths. Kubo's command line sends its standard input this way."""
MAX_FRAMING_BYTES: Final = 256 * KIB
"""Maximum size of the headers, or of the trailers, in a response of the IPFS daemon."""
STALLED_DAEMON_S: Final = 300.0
"""How long the IPFS daemon may take to accept a piece of a request. Garbage collection blocks uploads."""
REPLACED_PIN_S: Final = 5.0
"""How long ``pin/update`` waits for the old pin to be removed, which happens once the new one is stored."""
