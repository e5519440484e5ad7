"""Turns the bytes of a list into text whose lines end in LF, a bounded piece at a time."""

import codecs
import io
from collections.abc import Iterator
from typing import BinaryIO, Final

from node.pinlist.limits import CHUNK_BYTES, MAX_LINE_CHARS
from node.pinlist.records import PinListError

BOM: Final = "\ufeff"
_MARKED: Final = ("UTF-32-LE", "UTF-32-BE", "UTF-16-LE", "UTF-16-BE", "UTF-8")
"""The encodings with a byte order mark. UTF-32-LE is first because its mark begins with UTF-16-LE's."""
_BINARY: Final = {
    b"PK\x03\x04": "it is a workbook or a ZIP archive. Save the sheet as CSV",
    b"\xd0\xcf\x11\xe0": "it is an Excel workbook. Save the sheet as CSV",
    b"\x1f\x8b": "it is compressed. Unpack it with `gunzip`",
}
_NOT_TEXT: Final = (
    "it is not text. Pins from a backup: `raft-node snapshot inspect --pins FILE > LIST`"
)


class Text:
    """The text of a seekable file. Any number of cursors can read it at the same time."""

    def __init__(self, file: BinaryIO, encoding: str | None) -> None:
        """A byte order mark overrides ``encoding``. Raises ``PinListError`` for a binary file."""
        self._file = file
        self._start = file.tell()
        head = file.read(CHUNK_BYTES)
        for magic, problem in _BINARY.items():
            if head.startswith(magic):
                raise PinListError(1, problem)
        marked = next((name for name in _MARKED if head.startswith(BOM.encode(name))), None)
        self.encoding = marked or encoding or _unmarked_encoding(head)

    def cursor(self) -> Cursor:
        """Return a cursor at the beginning."""
        return Cursor(self._chunks())

    def lines(self) -> Iterator[tuple[int, str]]:
        """Yield the number and the text of each line. A line longer than ``MAX_LINE_CHARS`` is truncated."""
        cursor = self.cursor()
        while cursor.peek(1):
            yield cursor.line, cursor.take_line()

    def _chunks(self) -> Iterator[str]:
        decoder = codecs.getincrementaldecoder(self.encoding)()
        line_ends = io.IncrementalNewlineDecoder(None, translate=True)
        offset, line, is_last = self._start, 1, False
        while not is_last:
            self._file.seek(offset)
            data = self._file.read(CHUNK_BYTES)
            offset, is_last = offset + len(data), not data
            problem = ""
            try:
                text = decoder.decode(data, is_last)
            except UnicodeError as error:
                good = data[: error.start] if isinstance(error, UnicodeDecodeError) else b""
                text = good.decode(self.encoding, "replace")
                problem = (
                    f"it is not {self.encoding}. Save the list as UTF-8, or name its encoding, "
                    "such as --encoding cp1252"
                )
            if "\0" in text:
                text, problem = text.partition("\0")[0], _NOT_TEXT
            text = line_ends.decode(text, is_last or bool(problem))
            line += text.count("\n")
            if problem:
                raise PinListError(line, problem)
            yield text


def _unmarked_encoding(head: bytes) -> str:
    """Guess the encoding of a text without a byte order mark.

    CIDs are ASCII, so UTF-16 has many zero bytes. Nearly all are at even offsets, or nearly all at odd ones.
    """
    even, odd = head[::2].count(0), head[1::2].count(0)
    if max(even, odd) > max(len(head) // 16, 4 * min(even, odd)):
        return "UTF-16-LE" if odd > even else "UTF-16-BE"
    return "UTF-8"


class Cursor:
    """A position in a text. ``buffer[at:]`` is what was read from the file and not yet taken."""

    def __init__(self, chunks: Iterator[str]) -> None:
        self._chunks = chunks
        self.buffer = ""
        self.at = 0
        self.line = 1

    def fill(self, chars: int) -> bool:
        """Read until ``chars`` characters are ahead. Return False if the text ends before that."""
        ahead = len(self.buffer) - self.at
        if ahead < chars:
            parts = [self.buffer[self.at :]]
            while ahead < chars and (chunk := next(self._chunks, None)) is not None:
                parts.append(chunk)
                ahead += len(chunk)
            self.buffer, self.at = "".join(parts), 0
        return ahead >= chars

    def peek(self, chars: int) -> str:
        """Return the next ``chars`` characters, or fewer at the end."""
        self.fill(chars)
        return self.buffer[self.at : self.at + chars]

    def move_to(self, end: int) -> None:
        """Take the buffer up to the index ``end``."""
        self.line += self.buffer.count("\n", self.at, end)
        self.at = end

    def skip_space(self) -> str:
        """Take white space and byte order marks. Return the next character, or "" at the end."""
        while (char := self.peek(1)).isspace() or char == BOM:
            self.move_to(self.at + 1)
        return char

    def take_line(self) -> str:
        """Take the rest of the line. Return at most one character more than ``MAX_LINE_CHARS``."""
        text = ""
        while self.fill(1):
            end = self.buffer.find("\n", self.at)
            stop = len(self.buffer) if end < 0 else end
            text += self.buffer[self.at : min(stop, self.at + MAX_LINE_CHARS + 1 - len(text))]
            self.at = stop
            if end >= 0:
                self.move_to(end + 1)
                break
        return text if len(text) > MAX_LINE_CHARS else text.lstrip(BOM)


def check_length(line: int, chars: int) -> None:
    """Raise ``PinListError`` if a line or a row of ``chars`` characters is too long."""
    if chars > MAX_LINE_CHARS:
        raise PinListError(
            line, f"it is longer than {MAX_LINE_CHARS} characters. Write one pin on each line"
        )
