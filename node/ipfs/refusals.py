"""Decodes the errors of Kubo that have a meaning only for an upload. ``node.rpc.causes`` has the others."""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from node.errors import IPFSError
from node.ipfs.integrity import ALTERED_ADVICE
from node.ipfs.multipart import BadUpload

_BAD_INPUT: Final = re.compile(
    # the chunker
    "unrecognized chunker|chunker (size|parameters)|incorrect (chunker|format)|rabin min|strconv"
    r"|\w+ label must be"
    # the hash function
    "|unrecognized hash|potentially insecure hash|CIDv0 only|digest too (large|small)|invalid cid"
    # nocopy
    "|nocopy option|either the filestore|missing file path|cannot add filestore references"
    # the multipart body and its paths
    "|expected a file|malformed MIME|mime:|multipart:|quotedprintable:|invalid URL escape"
    "|directory already has entry|file already exists|no path given to Mkdir"
    # a block of a CAR, whose decoders have too many messages to list
    "|import failed"
)
"""Matches the start of Kubo's error messages for bad input."""
_DAEMON_FAULT: Final = re.compile(
    "no space left|quota exceeded|file too large|too many open files|permission denied"
    "|read-only file system|input/output error|no such file or directory"
    "|context canceled|deadline exceeded|datastore|leveldb|pebble|badger"
)
"""Matches failures of the daemon itself.

Kubo reports a failed write with the same prefix as a bad CAR block.
"""
_UNDECODABLE: Final = re.compile("proto(buf)?:|invalid (Hash field|child node)|unexpected EOF")
"""Matches the start of the errors of ``add`` when it reads back a block that it has skipped."""


@contextmanager
def blaming_the_client() -> Iterator[None]:
    """Convert an ``IPFSError`` that the client's input caused into ``BadUpload``."""
    try:
        yield
    except IPFSError as error:
        if _BAD_INPUT.match(str(error)) and not _DAEMON_FAULT.search(str(error)):
            raise BadUpload(str(error)) from error
        raise


@contextmanager
def explaining_damage() -> Iterator[None]:
    """Add advice to an error of ``add`` that an altered block causes. Kubo does not name that block."""
    try:
        yield
    except IPFSError as error:
        if _UNDECODABLE.match(str(error)):
            raise IPFSError(
                f"this peer's IPFS daemon may have a damaged copy of a block ({error}); {ALTERED_ADVICE}"
            ) from error
        raise
