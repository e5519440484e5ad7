"""Computes digests without a database, and changes the file of a stopped peer."""

import json
import sqlite3
from contextlib import closing, suppress
from pathlib import Path
from zlib import crc32

from node.pinset.digest import digest_of, pin_hash
from pinstate.state import PinState


def digest_of_state(state: PinState) -> bytes:
    return digest_of(sum(pin_hash(cid, value) for page in state.pages() for cid, value in page))


def read_head(path: Path) -> dict:
    with closing(sqlite3.connect(path)) as connection:
        return json.loads(connection.execute("SELECT json FROM head").fetchone()[0])


def rewrite_head(path: Path, **fields: object) -> None:
    """Change the head, if there is one. None removes a field, as 0.3 does with the digest."""
    with closing(sqlite3.connect(path)) as connection, connection, suppress(StopIteration):
        head = json.loads(next(connection.execute("SELECT json FROM head"))[0]) | fields
        text = json.dumps({key: each for key, each in head.items() if each is not None}).encode()
        connection.execute("UPDATE head SET json = ?, crc = ?", (text, crc32(text)))
