"""The limits of the IPFS proxy."""

from __future__ import annotations

from typing import Final

from node.limits import KIB

MAX_ARGUMENTS: Final = 10_000
"""Paths of one command. Each takes a commit of its own."""
MAX_ARGUMENTS_BYTES: Final = 2 * KIB * KIB
"""A body with paths, which Kubo's command line sends for its standard input."""
MAX_FRAMING_BYTES: Final = 256 * KIB
"""What the IPFS daemon may send without a byte of a body: the headers or the trailers."""
STALLED_DAEMON_S: Final = 300.0
"""For the IPFS daemon to take a piece of a request. A garbage collection holds uploads back."""
REPLACED_PIN_S: Final = 5.0
"""How long ``pin/update`` waits for the removal of the old pin, which follows the new copies."""
