"""The header of a yamux frame: version, type, flags, stream ID and length."""

import struct
from typing import Final

HEADER: Final = struct.Struct("!BBHII")
VERSION: Final = 0
DATA, WINDOW_UPDATE, PING, GO_AWAY = range(4)
SYN, ACK, FIN, RST = 1, 2, 4, 8
MAX_STREAM_ID: Final = 0xFFFFFFFF


def header(kind: int, flags: int, stream_id: int, length: int) -> bytes:
    """Return a header. Only a frame of the type ``DATA`` has ``length`` bytes after it."""
    return HEADER.pack(VERSION, kind, flags, stream_id, length)
