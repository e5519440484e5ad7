"""Takes JSON from a text, one pin at a time, so that an array of any length needs little memory."""

import json
import re
from collections.abc import Iterator
from typing import Final

from node.pinlist.limits import MAX_JSON_PIN_CHARS
from node.pinlist.records import PinListError
from node.pinlist.text import Cursor
from raft_over_libp2p.json_nesting import check_nesting

_KUBO_KEYS: Final = re.compile(r'\{\s*"Keys"\s*:\s*(?=\{)')
_KUBO_KEYS_CHARS: Final = 64
_DECODER: Final = json.JSONDecoder()


def take_values(cursor: Cursor) -> Iterator[tuple[int, object]]:
    """Take one array or object, and yield the line and the value of each pin in it.

    The pins in the object ``Keys`` of ``ipfs pin ls --enc=json`` get their key as the field ``Cid``.
    """
    if cursor.peek(1) == "[":
        for line in _members(cursor, "]"):
            yield line, _take_value(cursor)
    elif keys := _KUBO_KEYS.match(cursor.peek(_KUBO_KEYS_CHARS)):
        cursor.move_to(cursor.at + keys.end())
        for line in _members(cursor, "}"):
            cid = _take_value(cursor)
            _expect(cursor, ":")
            value = _take_value(cursor)
            yield line, value | {"Cid": cid} if isinstance(value, dict) else None
        _expect(cursor, "}")
    else:
        yield cursor.line, _take_value(cursor)


def _members(cursor: Cursor, closing: str) -> Iterator[int]:
    """Consume the brackets and commas of an array or object, and yield the line number of each member.

    The caller must consume the member after each yield.
    """
    cursor.move_to(cursor.at + 1)
    while cursor.skip_space() != closing:
        yield cursor.line
        if cursor.skip_space() != closing:
            _expect(cursor, ",")
    _expect(cursor, closing)


def _expect(cursor: Cursor, wanted: str) -> None:
    found = cursor.skip_space()
    if found != wanted:
        problem = (
            f"expected {wanted!r}, not {found!r}" if found else "it ends early. Export it again"
        )
        raise PinListError(cursor.line, f"the JSON is damaged: {problem}")
    cursor.move_to(cursor.at + 1)


def _take_value(cursor: Cursor) -> object:
    """Decode the next value. While it is incomplete, read twice as much and try again."""
    cursor.skip_space()
    while True:
        ahead = len(cursor.buffer) - cursor.at
        try:
            value, end = _decode(cursor.buffer, cursor.at)
        except json.JSONDecodeError as error:
            # No JSON token spans lines, so reading more text cannot fix an error that a newline follows.
            if "\n" not in cursor.buffer[error.pos :]:
                _check_size(cursor, ahead)
                cursor.fill(min(2 * ahead, MAX_JSON_PIN_CHARS) + 1)
                if len(cursor.buffer) - cursor.at > ahead:
                    continue
            line = cursor.line + error.doc.count("\n", len(error.doc) - ahead, error.pos)
            cause = error.msg.removesuffix(" at").removesuffix(" starting")
            raise PinListError(line, f"the JSON is damaged or cut: {cause}") from None
        except (ValueError, RecursionError) as error:
            raise PinListError(cursor.line, f"the JSON is not a pin: {error}") from None
        _check_size(cursor, end - cursor.at)
        cursor.move_to(end)
        return value


def _decode(text: str, start: int) -> tuple[object, int]:
    """Return the value at ``start``, and its end. Deep nesting is reported before any other error."""
    end = len(text)
    try:
        value, end = _DECODER.raw_decode(text, start)
    except json.JSONDecodeError as error:
        end = error.pos
        raise
    finally:
        check_nesting(text[start:end])
    return value, end


def _check_size(cursor: Cursor, chars: int) -> None:
    if chars > MAX_JSON_PIN_CHARS:
        raise PinListError(
            cursor.line,
            f"one value in JSON is longer than {MAX_JSON_PIN_CHARS} characters. Give the pins as an "
            "array, or one after another",
        )
