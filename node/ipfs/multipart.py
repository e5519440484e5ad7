"""Reads the multipart body of an upload, and finds the faults that the IPFS daemon would not report."""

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
_WORD: Final = r"[!#-'*+\-.0-9A-Z^-~]++"
_PARAMETER: Final = re.compile(rf'\s*+;\s*+({_WORD})\s*+=\s*+(?:{_WORD}|"(?:\\.|[^"\\])*")')
_DISPOSITION: Final = re.compile(rf"{_WORD}(?:{_PARAMETER.pattern})*\s*+;?\s*")
"""RFC 2183, as Go's ``mime.ParseMediaType`` reads it."""
_NESTED_TYPE: Final = "multipart/form-data"
_FOLDER_TYPES: Final = frozenset({"application/x-directory", _NESTED_TYPE})
_SYMLINK_TYPE: Final = "application/symlink"
NO_FILE: Final = "the upload contains no file"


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
    It drops all parts from the first one whose ``Content-Disposition`` it cannot parse. And it stores a
    nested multipart form as an empty folder.
    """
    scanner = _Scanner(boundary)
    last_file, is_nested = None, False
    async for piece in body:
        for headers in scanner.feed(piece):
            if isinstance(headers, bytes):
                if is_nested and headers.strip():
                    raise BadUpload(
                        f"a part of the type {_NESTED_TYPE} has content; send each file of a "
                        "folder as a part of its own, with its path as the filename"
                    )
                continue
            is_nested = headers.get_content_type() == _NESTED_TYPE
            _check_disposition(headers)
            path = _path_of(headers)
            if last_file and path.startswith(f"{last_file}/"):
                raise BadUpload(
                    f"the part {last_file[:200]!r} is a file, but the next part lies in it; "
                    "a folder needs the Content-Type application/x-directory"
                )
            last_file = None if headers.get_content_type() in _FOLDER_TYPES else path
        yield piece
    scanner.end()


async def only_file(body: AsyncIterable[bytes], boundary: str) -> AsyncGenerator[tuple[str, bytes]]:
    """Yield the name and each piece of the file in ``body``. Raise ``BadUpload`` if it has other parts."""
    scanner = _Scanner(boundary)
    name = None
    async for piece in body:
        for found in scanner.feed(piece):
            if isinstance(found, bytes):
                if name is not None:
                    yield name, found
            elif name is not None:
                raise BadUpload("a CAR upload takes one file, but the body has a second part")
            elif found.get_content_type() in {*_FOLDER_TYPES, _SYMLINK_TYPE}:
                raise BadUpload("a CAR upload takes a file, and no folder or symbolic link")
            else:
                name = _path_of(found)
    scanner.end()
    if name is None:
        raise BadUpload(NO_FILE)


def _check_disposition(headers: Message) -> None:
    text = str(headers.get("Content-Disposition", ""))
    if _DISPOSITION.fullmatch(text):
        names = [name.lower() for name in _PARAMETER.findall(text)]
        # Go ignores `filename*0` beside `filename*`. Python fails or joins them, depending on its release.
        continued = {f"{name.partition('*')[0]}*" for name in names if "*" in name[:-1]}
        if len(names) == len(set(names)) and continued.isdisjoint(names):
            return
    raise BadUpload(f"the header Content-Disposition is malformed or absent: {text[:200]!r}")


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


class _Scanner:
    """Splits a streamed multipart body into headers and content, without buffering the files."""

    def __init__(self, boundary: str) -> None:
        self._has_ended = False
        self._delimiter = f"\n--{boundary}".encode()
        self._unread = b"\n"
        self._header_bytes = 0
        """The number of bytes at the start of ``_unread`` that belong to headers, not to content."""
        self._before_delimiter = b"\r"
        """The CR that precedes the next delimiter. Empty if the body's lines end with LF alone."""

    def feed(self, piece: bytes) -> list[Message | bytes]:
        """Return the headers that end in ``piece``, and the content before and after them."""
        if self._has_ended:
            return []
        found: list[Message | bytes] = []
        data, position, content = self._unread + piece, 0, self._header_bytes
        kept = len(data) - len(self._delimiter)
        while (start := data.find(self._delimiter, position)) >= 0:
            position = start + len(self._delimiter)
            suffix = data[position : position + 2]
            if suffix not in {b"", b"-", b"--"} and not suffix[:1].isspace():
                continue  # This is content that begins like a boundary.
            end = _END_OF_HEADERS.search(data, position, position + MAX_HEADERS_BYTES)
            self._has_ended = suffix == b"--"
            if self._has_ended:
                return [*found, data[content:start].removesuffix(self._before_delimiter)]
            if end is None:
                if len(data) - position >= MAX_HEADERS_BYTES:
                    raise BadUpload(f"the headers of a part exceed {MAX_HEADERS_BYTES} bytes")
                kept = start - 1
                break
            text = data[position : end.start()].decode(errors="replace")
            found.append(data[content:start].removesuffix(self._before_delimiter))
            found.append(HeaderParser().parsestr(text.lstrip()))
            content, self._before_delimiter = end.end(), b"\r" if b"\r" in end[0] else b""
        kept = max(0, kept)
        self._unread, self._header_bytes = data[kept:], max(0, content - kept)
        return [*found, data[content:kept]]

    def end(self) -> None:
        """Raise ``BadUpload`` unless the body was whole."""
        if not self._has_ended:
            raise BadUpload("the body is incomplete: it ends before its last multipart boundary")
