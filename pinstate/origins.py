"""Converts the origins of pins between text and bytes, as go-multiaddr does.

The package ``multiaddr`` refuses many names, peer IDs and hashes that Go accepts, and encodes Unix paths
differently. A Go peer can commit such an origin, and every peer must then be able to list, export and
import the pin. So this module converts those parts itself, and leaves the others to the package.

Invariant: every origin that ``check_multiaddr`` accepts has a text.
"""

from base64 import b32encode, urlsafe_b64encode
from collections.abc import Callable, Iterator
from typing import Final
from urllib.parse import quote_plus, unquote_to_bytes

from pinstate.cid import decode_multibase, varint
from pinstate.limits import MAX_CID_TEXT_CHARS, MAX_DIAGNOSTIC_CHARS
from pinstate.multiaddr_check import check_multiaddr, check_text_length, parse_multiaddr, parts_of
from pinstate.peer_ids import parse_peer, peer_text

_WITH_NAME: Final = {"ip6zone": 42, "dns": 53, "dns4": 54, "dns6": 55, "dnsaddr": 56, "sni": 449}
_UNIX: Final = 400
_P2P: Final = 421
_CERTHASH: Final = 466
_HTTP_PATH: Final = 481
_PLAINTEXT: Final = 7367777
_NAMES: Final = {code: name for name, code in _WITH_NAME.items()}
_READERS: Final[dict[str, tuple[int, Callable[[str], bytes]]]] = {
    **{name: (code, str.encode) for name, code in _WITH_NAME.items()},
    "p2p": (_P2P, parse_peer),
    "ipfs": (_P2P, parse_peer),
    "certhash": (_CERTHASH, decode_multibase),
    "http-path": (_HTTP_PATH, lambda text: unquote_to_bytes(text.replace("+", " "))),
}
"""Maps the name of a protocol to its code and the function that parses its value."""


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
    if code == _P2P:
        return f"/p2p/{peer_text(value)}"
    if code == _CERTHASH:
        return f"/certhash/{_hash_text(value)}"
    if code == _HTTP_PATH:
        return f"/http-path/{quote_plus(value)}"
    return "/plaintextv2" if code == _PLAINTEXT else str(parse_multiaddr(encoded))


def _hash_text(value: bytes) -> str:
    """Return a hash as multibase text.

    Use base64, as Go does, unless it is too long for ``decode_multibase``.
    """
    text = "u" + urlsafe_b64encode(value).decode().rstrip("=")
    return (
        text
        if len(text) <= MAX_CID_TEXT_CHARS
        else "b" + b32encode(value).decode().rstrip("=").lower()
    )


def parse_origin(text: str) -> bytes:
    """Return the bytes of a multiaddr.

    Raises:
        ValueError: ``text`` is not a multiaddr.

    """
    try:
        check_text_length(text)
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

    if name in _READERS:
        code, read = _READERS[name]
        return _with_size(code, read(next(words, "")))
    if name == "unix":
        return _with_size(_UNIX, "/".join(("", *words)).encode())
    if name == "plaintextv2":
        return varint(_PLAINTEXT)
    has_value = all(each.codec for each in PROTOCOLS if each.name == name)
    part = f"/{name}/{next(words, '')}" if has_value else f"/{name}"
    return bytes(parse_multiaddr(part).to_bytes())


def _with_size(code: int, value: bytes) -> bytes:
    return varint(code) + varint(len(value)) + value
