"""Checks the multipart body of an upload for faults that the IPFS daemon would not report."""

from __future__ import annotations

import posixpath
import re
from collections.abc import AsyncGenerator, AsyncIterable
from email.message import Message
from email.parser import HeaderParser
from typing import Final
from urllib.parse import unquote_plus

MAX_HEADERS_BYTES: Final = 32 * 1024
"""The limit for the headers of one multipart part. Two percent-encoded paths of 4096 bytes fit."""
_BOUNDARY: Final = re.compile(r"[ !#-\[\]-~]+")
"""A boundary that can be quoted in a header for Kubo: printable ASCII without quotes or backslashes."""
_END_OF_HEADERS: Final = re.compile(rb"\n\r?\n")
_FOLDER_TYPES: Final = frozenset({"application/x-directory", "multipart/form-data"})


class BadUpload(Exception):
    """The body of an upload is malformed or incomplete. Nothing was pinned."""


def boundary_of(content_type: str) -> str:
    """Return the boundary of a multipart body, or raise ``BadUpload``."""
    header = Message()
    header["Content-Type"] = content_type
    boundary = _parameter(header, "Content-Type", "boundary")
    is_multipart = header.get_content_maintype() == "multipart"
    if not (is_multipart and _BOUNDARY.fullmatch(boundary)):
        raise BadUpload("an upload needs the Content-Type multipart/form-data with a boundary")
    return boundary


async def checked_body(body: AsyncIterable[bytes], boundary: str) -> AsyncGenerator[bytes]:
    """Yield ``body``, and raise ``BadUpload`` if Kubo would silently store only a part of it.

    Kubo accepts some multipart bodies that lack their closing boundary. Kubo also skips the part ``d/a``
    if it follows a file named ``d``. That happens if a client sends a folder with a file's content type.
    """
    scanner = _HeaderScanner(boundary)
    last_file = None
    async for piece in body:
        for headers in scanner.feed(piece):
            path = _path_of(headers)
            if last_file and path.startswith(f"{last_file}/"):
                raise BadUpload(
                    f"the part {last_file[:200]!r} is a file, but the next part lies in it; "
                    "a folder needs the Content-Type application/x-directory"
                )
            last_file = None if headers.get_content_type() in _FOLDER_TYPES else path
        yield piece
    if not scanner.has_ended:
        raise BadUpload("the body is incomplete: it ends before its last multipart boundary")


def _path_of(headers: Message) -> str:
    """Return the path that Kubo gives a part."""
    name = _parameter(headers, "Content-Disposition", "filename")
    return posixpath.normpath("/" + unquote_plus(name, errors="surrogateescape")).lstrip("/")


def _parameter(headers: Message, header: str, name: str) -> str:
    """Return a parameter of a header. The extended form of RFC 2231 is read as UTF-8."""
    try:
        value = headers.get_param(name, "", header=header)
    except (TypeError, ValueError) as error:  # Malformed continuations (RFC 2231, section 3).
        raise BadUpload(f"the header {header} is malformed") from error
    if isinstance(value, str):
        return value
    return value[2].encode("latin-1", "replace").decode(errors="replace")


class _HeaderScanner:
    """Finds the headers of each part of a streamed multipart body, without buffering the files."""

    def __init__(self, boundary: str) -> None:
        self.has_ended = False
        self._delimiter = f"\n--{boundary}".encode()
        self._unread = b"\n"

    def feed(self, piece: bytes) -> list[Message]:
        """Return the headers that end in ``piece``."""
        found: list[Message] = []
        data, position = self._unread + piece, 0
        self._unread = data[1 - len(self._delimiter) :]
        while not self.has_ended and (start := data.find(self._delimiter, position)) >= 0:
            position = start + len(self._delimiter)
            suffix = data[position : position + 2]
            self.has_ended = suffix == b"--"
            if suffix not in {b"", b"-"} and not suffix[:1].isspace():
                continue  # This is the last boundary, or content that begins like a boundary.
            end = _END_OF_HEADERS.search(data, position, position + MAX_HEADERS_BYTES)
            if end is None:
                if len(data) - position >= MAX_HEADERS_BYTES:
                    raise BadUpload(f"the headers of a part exceed {MAX_HEADERS_BYTES} bytes")
                self._unread = data[start:]
                break
            text = data[position : end.start()].decode(errors="replace")
            found.append(HeaderParser().parsestr(text.lstrip()))
        return found
