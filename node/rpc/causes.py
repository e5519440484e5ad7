"""Decodes the text of an error from Kubo, a store or a member into its causes.

Kubo answers every error with status 500, and the messages between members have only a text for an error.
A member also passes on the text of its Kubo or its store, so one table serves all of these sources.
Decode a text where it enters this process. An error that this process raises names its causes itself.
"""

import re
from functools import lru_cache
from typing import Final

from node.errors import NO_CAUSE, Cause, IPFSError

# Go's texts for EIO, and for EBADMSG and EUCLEAN, with which file systems report a wrong checksum.
_IO_ERROR: Final = "(input/output error|bad message|structure needs cleaning)$"
_UNHEALABLE: Final = "^the copy is damaged, and cannot be healed in place"
WRONG_HASH: Final = "block in storage has different hash than requested"

_TEXTS: Final = {
    # Released members send these texts, and look for them. A new wording would go unnoticed in a cluster
    # of one release, and break a mixed one. So the table does not import the texts from their senders.
    Cause.DAMAGED: "^the copy is damaged",
    # A Go peer heals nothing, so its pin fails again and again at a block that the disk cannot read.
    Cause.UNHEALABLE: rf"(?s){_UNHEALABLE}|^IPFS error \(pin/add\?.*: {_IO_ERROR}",
    Cause.HEALING_FAILED: f"{_UNHEALABLE}:",
    Cause.NO_SOURCE: "^the copy is damaged, and no member has the block",
    Cause.NO_PIN: "^the IPFS daemon has no pin of it$",
    Cause.DAEMON_DIED: "^the IPFS daemon has died",
    Cause.NOT_LOADED: "^this peer is not ready: it is still loading the pinset",
    Cause.NO_DAEMON: "this peer has no IPFS daemon",
    Cause.COLLECTING: "the IPFS daemon is collecting its garbage",
    Cause.PROMISED: "until other uploads have ended",
    Cause.NO_ROOM: "the managed Kubo has no room",
    Cause.TAKES_NO_BLOCKS: "this member's store takes no blocks",
    Cause.WITHHELD: "private content is withheld",
    Cause.NO_CONNECTION: "cannot connect",
    Cause.SLOW_RAFT_DISK: "^the disk seems slow",
    Cause.FULL_IPFS_DISK: "^the IPFS disk is full",
    # The other texts are those of Kubo, or of its operating system.
    Cause.NO_SPACE: "(?i)no space left on device|quota exceeded|not enough space on the disk|disk is full",
    Cause.JOURNAL_FAILED: r"datastore[/\\]\d+\.log: ",
    Cause.IO_ERROR: f"(^|: ){_IO_ERROR}",
    Cause.DENIED: "blocked and cannot be provided",
    Cause.NOT_PINNED: "not pinned",
    Cause.OFFLINE: "online mode",
    # The anchored alternatives are the errors of a block that `ipfs add --nocopy` left in a file.
    Cause.BLOCK_MISSING: (
        "ipld: could not find|block was not found locally|^open .*: no such file or directory$"
    ),
    Cause.BLOCK_ALTERED: f"{WRONG_HASH}|^data in file did not match|^(unexpected )?EOF$",
}
_PATTERNS: Final = {cause: re.compile(text) for cause, text in _TEXTS.items()}


@lru_cache  # During an outage, a member reports the same text for each of its pins.
def causes_in(text: str, *wanted: Cause) -> Cause:
    """Return the causes that ``text`` states. A loop over many texts saves time with ``wanted``."""
    causes = NO_CAUSE
    for cause in (wanted or _PATTERNS) if text else ():
        if _PATTERNS[cause].search(text):
            causes |= cause
    return causes


def ipfs_error(text: str) -> IPFSError:
    """Return the error for a ``text`` from Kubo or from a store."""
    return IPFSError(text, causes_in(text))
