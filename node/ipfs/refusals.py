"""Tells the errors of Kubo that the client of an upload caused. Kubo answers all errors with 500."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from node.errors import IPFSError, IPFSUnavailable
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
    "|directory already has entry|file already exists"
    # a block of a CAR, whose decoders have too many messages to list
    "|import failed"
)
"""The beginnings of such errors."""
_DAEMON_FAULT: Final = re.compile(
    "no space left|quota exceeded|file too large|too many open files|permission denied"
    "|read-only file system|input/output error|no such file or directory"
    "|context canceled|deadline exceeded|datastore|leveldb|pebble|badger"
)
"""Kubo reports a failed write like a bad block of a CAR."""


@contextmanager
def blaming_the_client() -> Iterator[None]:
    """Raise ``BadUpload`` in place of an ``IPFSError`` that a repeated upload would get again."""
    try:
        yield
    except IPFSUnavailable:
        raise
    except IPFSError as error:
        if _BAD_INPUT.match(str(error)) and not _DAEMON_FAULT.search(str(error)):
            raise BadUpload(str(error)) from error
        raise
