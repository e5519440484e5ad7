"""Compares the indexes of a database with its pins."""

from node.pinset.database import Database
from node.pinset.terms import terms_of
from pinstate import pin_pb2


def check_entries(database: Database) -> None:
    """A search checks each pin that it finds, so only this notices an entry too many."""
    pins = database.read("SELECT created, cid, value FROM pins")
    times = [(created, cid) for created, cid, _ in pins]
    terms = [(t, at) for at, _, value in pins for t in terms_of(pin_pb2.Pin.FromString(value))]
    assert database.read("SELECT * FROM times") == sorted(times), "an index is wrong"
    assert database.read("SELECT * FROM terms") == sorted(terms), "an index is wrong"
