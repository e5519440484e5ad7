"""Content identifiers (CIDs): conversion between text and bytes, and validation.

This project holds a CID as its bytes: ``12 20 <sha2-256>`` for version 0 and
``01 <codec> <multihash>`` with varints for version 1. Empty bytes are Go's undefined CID
(``cid.Undef``).

The rules are those of go-cid (``Decode``, ``Cast``) and go-multihash. As there, any multihash
code is accepted.
"""

import base64
import hashlib
import re
import string
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from pinstate import base32, base58_pages
from pinstate.limits import (
    MAX_BASE32_CID_CHARS,
    MAX_CID_TEXT_CHARS,
    MAX_DIAGNOSTIC_CHARS,
    PAGE_PINS,
)

_V0_PREFIX: Final = b"\x12\x20"
_V0_BYTES: Final = 34
_V0_TEXT_CHARS: Final = 46
_RAW_SHA256_PREFIX: Final = b"\x01\x55\x12\x20"
_RAW_IDENTITY_PREFIX: Final = b"\x01\x55\x00"
_USUAL_V1: Final = re.compile(rb"\x01[\0-\x7f]\x12\x20.{32}", re.DOTALL)
"""A codec of one byte, and sha2-256."""
_USUAL_MULTIHASH: Final = re.compile(rb"\0\x24.{36}|\x12\x20.{32}", re.DOTALL)
"""The peer ID of an Ed25519 key, or sha2-256."""
_BASE58_VALUES: Final = bytes.maketrans(base58_pages.ALPHABET, bytes(range(58)))
_MAX_VARINT_BYTES: Final = 9
_USUAL_V1_BYTES: Final = range(36, 40)
"""With a hash of 32 bytes, and varints of up to three bytes more than the shortest."""


class InvalidCid(ValueError):
    """Text or bytes that are not a CID. The message shows them and the reason."""


def parse_cid(text: str) -> bytes:
    """Return the bytes of a CID from its text, as go-cid's ``Decode`` does.

    Accepts version 0 (``Qm...``, base58) and multibase text: base16, base32 (also hex and
    padded), base36, base58, and base64 (also URL-safe and padded).

    Raises:
        InvalidCid: ``text`` is not a CID.

    """
    try:
        cid = decode_multibase(text)
        _check(cid)
    except ValueError as error:
        raise InvalidCid(f"{_shown(text)} is not a CID: {error}") from None
    return cid


def cid_bytes(cid: object) -> bytes:
    """Return the bytes of a CID that is given as bytes or as text. Bytes are not checked.

    Raises:
        TypeError: ``cid`` has another type.
        InvalidCid: the text is not a CID.

    """
    if isinstance(cid, str):
        return parse_cid(cid)
    if not isinstance(cid, bytes | bytearray | memoryview):
        raise TypeError(f"a CID must be bytes or a str, not {type(cid).__name__}")
    data = bytes(cid)
    if data[:1].isalpha():  # No binary CID begins so. It may be encoded text, as py-cid returns it.
        with suppress(ValueError):
            return parse_cid(data.decode())
    return data


def cid_text(cid: bytes) -> str:
    """Return the usual text of a CID: base58 for version 0, base32 for version 1.

    The bytes are not checked. The undefined CID becomes ``b``, as in Go.
    """
    if len(cid) == _V0_BYTES and cid.startswith(_V0_PREFIX):
        return base58_pages.encode_page([cid], _V0_TEXT_CHARS)[0]
    return "b" + base32.encode(cid).decode().lower()


def cid_texts(cids: Sequence[bytes]) -> list[str]:
    """Return :func:`cid_text` of each CID. CIDs of one length are encoded together, which is faster."""
    texts: list[str] = []
    for start in range(0, len(cids), PAGE_PINS):
        page = cids[start : start + PAGE_PINS]
        sizes = set(map(len, page))
        if len(sizes) == 1:
            texts += _texts_of_one_size(page)
        else:
            by_size = {
                size: iter(_texts_of_one_size([cid for cid in page if len(cid) == size]))
                for size in sizes
            }
            texts += [next(by_size[len(cid)]) for cid in page]
    return texts


def _texts_of_one_size(cids: Sequence[bytes]) -> list[str]:
    if len(cids[0]) in _USUAL_V1_BYTES:
        return base32.encode_page(cids, "b")
    if len(cids[0]) == _V0_BYTES and min(cids)[:2] == max(cids)[:2] == _V0_PREFIX:
        return base58_pages.encode_page(cids, _V0_TEXT_CHARS)
    return [cid_text(cid) for cid in cids]


def raw_sha256_cid(content: bytes) -> bytes:
    """Return the CID of ``content`` as one raw block (CIDv1, raw, sha2-256)."""
    return _RAW_SHA256_PREFIX + hashlib.sha256(content).digest()


def identity_multiaddr_cid(multiaddr: bytes) -> bytes:
    """Return a CID that contains ``multiaddr`` (CIDv1, raw, identity)."""
    return _RAW_IDENTITY_PREFIX + varint(len(multiaddr)) + multiaddr


def multiaddr_of_identity_cid(cid: bytes) -> bytes:
    """Return the multiaddr in a CID that :func:`identity_multiaddr_cid` made.

    Raises:
        InvalidCid: ``cid`` is not such a CID.

    """
    check_cid_bytes(cid)
    if not cid.startswith(_RAW_IDENTITY_PREFIX):
        raise InvalidCid(f"CID {cid.hex()[:MAX_DIAGNOSTIC_CHARS]} does not contain a multiaddr")
    _, start = read_varint(cid, len(_RAW_IDENTITY_PREFIX))
    return cid[start:]


def check_cid_bytes(cid: bytes) -> None:
    """Check that ``cid`` is one whole CID, as go-cid's ``Cast`` does.

    Raises:
        InvalidCid: it is not.

    """
    try:
        _check(cid)
    except ValueError as error:
        raise InvalidCid(f"{_shown_bytes(cid)} is not a CID: {error}") from None


def check_multihash(multihash: bytes) -> None:
    """Check that ``multihash``, such as a peer ID, is one whole multihash.

    Raises:
        ValueError: it is not.

    """
    try:
        _check_multihash(multihash, 0)
    except ValueError as error:
        raise ValueError(f"{_shown_bytes(multihash)} is not a multihash: {error}") from None


def cid_of_datastore_key(key: str | bytes) -> bytes:
    """Return the CID in a datastore key, which may lack its namespace.

    Raises:
        InvalidCid: the key does not contain a CID in base32.

    """
    try:
        digits = (key.encode() if isinstance(key, str) else key).rpartition(b"/")[2]
        # Go's decoder accepts both cases (multiformats/go-base32).
        cid = base32.decode(digits)
        _check(cid)
    except ValueError as error:
        raise InvalidCid(f"{_shown(key)} is not the datastore key of a CID: {error}") from None
    return cid


def read_varint(data: bytes, position: int) -> tuple[int, int]:
    """Return the unsigned varint at ``position`` and the position after it.

    Raises:
        ValueError: the varint is cut short, longer than needed, or longer than the 9 bytes that
            multiformats allow.

    """
    value = shift = 0
    for index in range(position, min(len(data), position + _MAX_VARINT_BYTES)):
        byte = data[index]
        value |= (byte & 0x7F) << shift
        if byte < 0x80:  # noqa: PLR2004 - the continuation bit
            if byte == 0 and index > position:
                raise ValueError("it has a varint that is longer than needed")
            return value, index + 1
        shift += 7
    raise ValueError("it ends early")


def varint(value: int) -> bytes:
    """Return the unsigned varint of ``value``."""
    out = bytearray()
    while value > 0x7F:  # noqa: PLR2004 - seven bits a byte
        out.append(value & 0x7F | 0x80)
        value >>= 7
    out.append(value)
    return bytes(out)


def _shown(value: str | bytes) -> str:
    return repr(value[:MAX_DIAGNOSTIC_CHARS])


def _shown_bytes(value: bytes) -> str:
    return value.hex()[:MAX_DIAGNOSTIC_CHARS] or "empty input"


def _check(cid: bytes) -> None:
    """Raise ValueError with the reason unless ``cid`` is one whole CID."""
    if _USUAL_V1.fullmatch(cid):
        return
    if cid.startswith(_V0_PREFIX):
        if len(cid) != _V0_BYTES:
            raise ValueError(f"a CIDv0 has {_V0_BYTES} bytes, this has {len(cid)}")
        return
    version, position = read_varint(cid, 0)
    if version != 1:
        raise ValueError(f"its version is {version}, expected 1")
    _, position = read_varint(cid, position)
    _check_multihash(cid, position)


def _check_multihash(data: bytes, position: int) -> None:
    if _USUAL_MULTIHASH.fullmatch(data, position):
        return
    _, position = read_varint(data, position)
    length, position = read_varint(data, position)
    if length != len(data) - position:
        raise ValueError(f"its digest has {len(data) - position} bytes, its header says {length}")


def decode_multibase(text: str) -> bytes:
    """Return the bytes of a multibase text or of a CIDv0. Raises ValueError, also for a long text."""
    if len(text) < 2:  # noqa: PLR2004 - go-cid's ErrCidTooShort
        raise ValueError("it is too short")
    most = MAX_BASE32_CID_CHARS if text[0] == "b" else MAX_CID_TEXT_CHARS
    if len(text) > most:
        raise ValueError(f"it has {len(text)} characters, the limit is {most}")
    prefix, digits = text[0], text[1:]
    if text.startswith("Qm"):
        if len(text) != _V0_TEXT_CHARS:
            raise ValueError(f"it has {len(text)} characters, and a CIDv0 has {_V0_TEXT_CHARS}")
        prefix, digits = "z", text
    base = _MULTIBASES.get(prefix)
    if base is None:
        raise ValueError(f"no multibase starts with {prefix!r}, and a CIDv0 starts with Qm")
    if prefix in _PADDED_MULTIBASES:
        digits = digits.rstrip("=")
    if not base.digits.issuperset(digits):
        digit = next(digit for digit in digits if digit not in base.digits)
        raise ValueError(f"{base.name} has no {digit!r}")
    return base.decode(digits)


def _base16(digits: str) -> bytes:
    if len(digits) % 2:
        raise ValueError("it has an odd number of base16 digits")
    return bytes.fromhex(digits)


def _base32(digits: str) -> bytes:
    return base32.decode(digits.encode())


def _base32hex(digits: str) -> bytes:
    try:
        return base64.b32hexdecode(digits.upper() + "=" * (-len(digits) % 8))
    except ValueError:
        raise ValueError(f"base32 text cannot have {len(digits)} digits") from None


def _base36(digits: str) -> bytes:
    number = int(digits, 36) if digits else 0
    zeros = len(digits) - len(digits.lstrip("0"))
    return bytes(zeros) + number.to_bytes((number.bit_length() + 7) // 8, "big")


def _base58(digits: str) -> bytes:
    number = 0
    for value in digits.encode().translate(_BASE58_VALUES):
        number = number * 58 + value
    zeros = len(digits) - len(digits.lstrip("1"))
    return bytes(zeros) + number.to_bytes((number.bit_length() + 7) // 8)


def _base64(digits: str) -> bytes:
    return base64.b64decode(digits + "=" * (-len(digits) % 4))


def _base64url(digits: str) -> bytes:
    return _base64(digits.replace("-", "+").replace("_", "/"))


class _Multibase(NamedTuple):
    name: str
    digits: frozenset[str]
    decode: Callable[[str], bytes]


_ALPHANUMERIC: Final = frozenset(string.digits + string.ascii_letters)
_BASE16: Final = _Multibase("base16", frozenset(string.hexdigits), _base16)
_BASE32: Final = _Multibase("base32", frozenset(string.ascii_letters + "234567"), _base32)
_BASE32HEX: Final = _Multibase("base32hex", _ALPHANUMERIC - set("wxyzWXYZ"), _base32hex)
_BASE36: Final = _Multibase("base36", _ALPHANUMERIC, _base36)
_BASE58: Final = _Multibase("base58", _ALPHANUMERIC - set("0OIl"), _base58)
_BASE64: Final = _Multibase("base64", _ALPHANUMERIC | set("+/"), _base64)
_BASE64URL: Final = _Multibase("base64url", _ALPHANUMERIC | set("-_"), _base64url)
_MULTIBASES: Final = {
    "z": _BASE58,
    **dict.fromkeys("fF", _BASE16),
    **dict.fromkeys("bBcC", _BASE32),
    **dict.fromkeys("vVtT", _BASE32HEX),
    **dict.fromkeys("kK", _BASE36),
    **dict.fromkeys("mM", _BASE64),
    **dict.fromkeys("uU", _BASE64URL),
}
_PADDED_MULTIBASES: Final = "cCtTMU"
