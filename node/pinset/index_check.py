"""Compares the indexes of a database with its pins, because their entries have no checksums."""

from __future__ import annotations

from node.pinset.database import WRONG_INDEX, Database
from node.pinset.terms import terms_of
from pinstate import pin_pb2


def check_indexes(database: Database) -> None:
    """Read all of a database that nobody writes. Raises ``StorageError``."""
    sums = {"times": 0, "terms": 0}
    with database.rows("SELECT cid, created, crc, value FROM pins") as pins:
        for cid, created_ms, crc, value in pins:
            terms = terms_of(pin_pb2.Pin.FromString(database.checked(cid, crc, value)))
            sums["times"] += hash((created_ms, cid))
            sums["terms"] += sum([hash((term, created_ms)) for term in terms])
    for table, expected in sums.items():
        with database.rows(f"SELECT * FROM {table}") as entries:  # noqa: S608 - a constant
            if sum(map(hash, entries)) != expected:
                raise database.damaged(WRONG_INDEX)
