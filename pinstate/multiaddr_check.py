"""Validation of multiaddrs by the rules of Go peers.

Python and Go peers must accept the same origins of pins, because the state of a peer that rejects
an operation diverges from that of the others. The rules are those of go-multiaddr v0.16 (``codec.go``,
``transcoders.go``, ``protocols.go``).
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from itertools import pairwise
from typing import TYPE_CHECKING, Final

from pinstate.cid import check_multihash, read_varint
from pinstate.limits import MAX_DIAGNOSTIC_CHARS, MAX_MULTIADDR_TEXT_CHARS, MAX_PEER_TEXT_CHARS

if TYPE_CHECKING:
    from multiaddr import Multiaddr


PEER_ID_PREFIXES: Final = (b"\x00", b"\x12\x20")
"""A peer ID is an identity or a SHA2-256 multihash."""
_MAX_CODE: Final = (1 << 31) - 1
_UNIX: Final = 400
_GARLIC64_BYTES: Final = 386
_GARLIC32_BYTES: Final = 32
_GARLIC32_ENCRYPTED_BYTES: Final = 35
_OLD_P2P: Final = re.compile(r"/ipfs(?=/[0-9A-Za-z]{32,}(/|$))")
"""The earlier name of ``/p2p``. Go reads it, and the package multiaddr does not."""

_FIXED_BYTES: Final = {
    4: 4, 6: 2, 33: 2, 41: 16, 43: 1, 132: 2, 273: 2, 444: 12, 445: 37, 777: 8,
    **dict.fromkeys((276, 280, 281, 290, 301, 302, 443, 448, 454, 460, 461, 465, 477, 478, 480), 0),
    7367777: 0,
}  # fmt: skip
"""Value sizes of ip4, tcp, dccp, ip6, ipcidr, sctp, udp, onion, onion3 and memory. The rest have 0."""


def check_multiaddr(data: bytes) -> None:
    """Check that ``data`` is a multiaddr.

    Raises:
        ValueError: it is not.

    """
    for _ in parts_of(data):
        pass


def parts_of(data: bytes) -> Iterator[tuple[int, bytes, bytes]]:
    """Yield the code, the value and the whole encoding of each protocol in a multiaddr.

    Raises:
        ValueError: ``data`` is not a multiaddr.

    """
    if not data:
        raise ValueError("it is empty")
    position = 0
    while position < len(data):
        start = position
        code, position = _read_number(data, position)
        size = _FIXED_BYTES.get(code)
        check = _CHECKS.get(code)
        if size is None:
            if check is None:
                raise ValueError(f"unknown protocol {code}")
            size, position = _read_number(data, position)
            if not size:
                raise ValueError(f"the value of protocol {code} is empty")
        value = data[position : position + size]
        position += size
        if position > len(data):
            raise ValueError(f"the value of protocol {code} is truncated")
        if check is not None:
            check(value)
        if code == _UNIX and position != len(data):
            raise ValueError("a unix path must be the last part")
        yield code, value, data[start:position]


def parse_multiaddr(value: bytes | str) -> Multiaddr:
    """Return the multiaddr in its binary or text form. The result has both forms.

    Raises:
        ValueError: ``value`` is not a multiaddr.

    """
    # Importing the package takes 35 ms, and few pins have origins.
    from multiaddr import Multiaddr
    from multiaddr.exceptions import Error

    import pinstate.host_names  # noqa: F401 - changes the package

    try:
        if isinstance(value, str):
            check_text_length(value)
            _check_hash_lengths(value)
            value = value if "/unix/" in value else _OLD_P2P.sub("/p2p", value)
        address = Multiaddr(value)
        str(address)
    except (Error, ValueError) as error:
        shown = value[:MAX_DIAGNOSTIC_CHARS]
        # The package's error quotes the input, which may contain a lone surrogate. A response could not
        # encode that.
        cause = str(error).encode(errors="backslashreplace").decode()
        raise ValueError(f"{shown!r} is not a multiaddr: {cause}") from None
    return address


def check_text_length(text: str) -> None:
    """Raise ValueError if decoding the multiaddr ``text`` would take too long."""
    if len(text) > MAX_MULTIADDR_TEXT_CHARS:
        raise ValueError(f"it has {len(text)} characters, the limit is {MAX_MULTIADDR_TEXT_CHARS}")


def _check_hash_lengths(text: str) -> None:
    for name, value in pairwise(text.split("/")):
        if name in {"p2p", "ipfs", "certhash"} and len(value) > MAX_PEER_TEXT_CHARS:
            raise ValueError(f"the value of /{name} cannot have {len(value)} characters")


def _read_number(data: bytes, position: int) -> tuple[int, int]:
    number, end = read_varint(data, position)
    if number > _MAX_CODE:
        raise ValueError(f"{number} is too large for a code or a size")
    return number, end


def _check_port(value: bytes) -> None:
    if not any(value[-2:]):
        raise ValueError("an onion address must not have port 0")


def _check_name(value: bytes) -> None:
    if b"/" in value:
        raise ValueError("a name must not contain a slash")


def _check_path(value: bytes) -> None:
    if len(value) < len("/x") or value[:1] != b"/" or value[-1:] == b"/":
        raise ValueError("a unix path must start with a slash and not end with one")


def _check_peer(value: bytes) -> None:
    check_multihash(value)
    if not bytes(value).startswith(PEER_ID_PREFIXES):
        raise ValueError("a peer ID must be a SHA2-256 or identity multihash")


def _check_garlic64(value: bytes) -> None:
    if len(value) < _GARLIC64_BYTES:
        raise ValueError(f"an i2p address cannot have {len(value)} bytes")


def _check_garlic32(value: bytes) -> None:
    if len(value) < _GARLIC32_ENCRYPTED_BYTES and len(value) != _GARLIC32_BYTES:
        raise ValueError(f"an i2p address cannot have {len(value)} bytes")


def _check_any(_value: bytes) -> None:
    pass


_CHECKS: Final[dict[int, Callable[[bytes], None]]] = {
    **dict.fromkeys((42, 53, 54, 55, 56, 449), _check_name),  # ip6zone, dns*, sni
    _UNIX: _check_path,
    421: _check_peer,
    444: _check_port,
    445: _check_port,
    446: _check_garlic64,
    447: _check_garlic32,
    466: check_multihash,  # certhash
    481: _check_any,  # http-path
}
"""Checks of values by protocol. A protocol without a fixed size has a length prefix."""
