"""Converts the origins of pins between text and bytes, as go-multiaddr does.

The package ``multiaddr`` refuses many names that Go accepts, and encodes Unix paths differently. A Go
peer can commit such an origin, and every peer must then be able to list, export and import the pin.
So this module converts those parts itself, and leaves the others to the package.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final
from urllib.parse import quote_plus, unquote_to_bytes

from pinstate.cid import varint
from pinstate.limits import MAX_DIAGNOSTIC_CHARS
from pinstate.multiaddr_check import check_multiaddr, check_text_lengths, parse_multiaddr, parts_of

_WITH_NAME: Final = {"ip6zone": 42, "dns": 53, "dns4": 54, "dns6": 55, "dnsaddr": 56, "sni": 449}
_UNIX: Final = 400
_HTTP_PATH: Final = 481
_PLAINTEXT: Final = 7367777
_NAMES: Final = {code: name for name, code in _WITH_NAME.items()}


def origin_text(origin: bytes) -> str:
    """Return the text of a multiaddr. Bytes that are not UTF-8 become U+FFFD, as in Go's JSON.

    Raises:
        ValueError: ``origin`` is not a multiaddr.

    """
    try:
        return "".join(_text_of(*part) for part in parts_of(origin))
    except ValueError as error:
        raise ValueError(f"{origin[:MAX_DIAGNOSTIC_CHARS]!r} is not a multiaddr: {error}") from None


def _text_of(code: int, value: bytes, encoded: bytes) -> str:
    if code in _NAMES:
        return f"/{_NAMES[code]}/{value.decode(errors='replace')}"
    if code == _UNIX:
        return f"/unix{value.decode(errors='replace')}"
    if code == _HTTP_PATH:
        return f"/http-path/{quote_plus(value)}"
    return "/plaintextv2" if code == _PLAINTEXT else str(parse_multiaddr(encoded))


def parse_origin(text: str) -> bytes:
    """Return the bytes of a multiaddr.

    Raises:
        ValueError: ``text`` is not a multiaddr.

    """
    try:
        check_text_lengths(text)
        first, *others = text.rstrip("/").split("/")
        if first:
            raise ValueError("it must begin with /")  # noqa: TRY301 - one message for all causes
        words = iter(others)
        origin = b"".join(_bytes_of(name, words) for name in words)
        check_multiaddr(origin)
    except ValueError as error:
        raise ValueError(f"{text[:MAX_DIAGNOSTIC_CHARS]!r} is not a multiaddr: {error}") from None
    return origin


def _bytes_of(name: str, words: Iterator[str]) -> bytes:
    """Encode the protocol ``name``, and take its value from ``words``."""
    from multiaddr.protocols import PROTOCOLS

    if name in _WITH_NAME:
        return _with_size(_WITH_NAME[name], next(words, "").encode())
    if name == "unix":
        return _with_size(_UNIX, "/".join(("", *words)).encode())
    if name == "http-path":
        return _with_size(_HTTP_PATH, unquote_to_bytes(next(words, "").replace("+", " ")))
    if name == "plaintextv2":
        return varint(_PLAINTEXT)
    has_value = all(each.codec for each in PROTOCOLS if each.name == name)
    part = f"/{name}/{next(words, '')}" if has_value else f"/{name}"
    return bytes(parse_multiaddr(part).to_bytes())


def _with_size(code: int, value: bytes) -> bytes:
    return varint(code) + varint(len(value)) + value
