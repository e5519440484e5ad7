"""Validation of multiaddrs by the rules of Go peers.

Python and Go peers must accept the same origins of pins, because the state of a peer that rejects
an operation diverges from that of the others. The rules are those of go-multiaddr v0.16 (``codec.go``,
``transcoders.go``, ``protocols.go``). An address must also have a text form, which the APIs show.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from pinstate.cid import check_multihash, read_varint

if TYPE_CHECKING:
    from multiaddr import Multiaddr


_MAX_CODE: Final = (1 << 31) - 1
_SHA2_256: Final = b"\x12\x20"
_IDENTITY: Final = b"\x00"
_UNIX: Final = 400
_GARLIC64_BYTES: Final = 386
_GARLIC32_BYTES: Final = 32
_GARLIC32_ENCRYPTED_BYTES: Final = 35
_OLD_P2P: Final = re.compile(r"/ipfs(?=/[0-9A-Za-z]{32,}(/|$))")
"""The earlier name of ``/p2p``. Go reads it, and the package multiaddr does not."""

_FIXED_BYTES: Final = {
    4: 4, 6: 2, 33: 2, 41: 16, 43: 1, 132: 2, 273: 2, 444: 12, 445: 37, 777: 8,
    **dict.fromkeys((276, 280, 281, 290, 301, 302, 443, 448, 454, 460, 461, 465, 477, 478, 480), 0),
}  # fmt: skip
"""Value sizes of ip4, tcp, dccp, ip6, ipcidr, sctp, udp, onion, onion3 and memory. The rest have 0."""


def check_multiaddr(data: bytes) -> None:
    """Check that ``data`` is a multiaddr.

    Raises:
        ValueError: it is not.

    """
    if not data:
        raise ValueError("it is empty")
    position = 0
    while position < len(data):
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
    parse_multiaddr(data)


def parse_multiaddr(value: bytes | str) -> Multiaddr:
    """Return the multiaddr in its binary or text form. The result has both forms.

    Raises:
        ValueError: ``value`` is not a multiaddr.

    """
    # Importing the package takes 35 ms, and few pins have origins.
    from multiaddr import Multiaddr
    from multiaddr.exceptions import Error

    try:
        is_text = isinstance(value, str) and "/unix/" not in value
        address = Multiaddr(_OLD_P2P.sub("/p2p", str(value)) if is_text else value)
        str(address)
    except (Error, ValueError) as error:
        raise ValueError(f"{value!r} is not a multiaddr: {error}") from None
    return address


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
    if value[:1] != _IDENTITY and value[:2] != _SHA2_256:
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
