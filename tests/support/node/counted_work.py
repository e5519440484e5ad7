"""Counts the work of searches, so that a test of their cost needs no clock."""

from collections import Counter

import pytest

from node.api import pin_names
from node.pinset import index, search
from node.pinset.database import Database


def counted_work(monkeypatch: pytest.MonkeyPatch) -> Counter[str]:
    """Return the numbers of checked rows, decoded pins, parsed records and built views from now on."""
    work = Counter[str]()

    def count(kind: str, owner: object, name: str) -> None:
        function = getattr(owner, name)

        def counting(*arguments):
            work[kind] += 1
            return function(*arguments)

        monkeypatch.setattr(owner, name, counting)

    count("rows", Database, "checked")
    count("decodes", index, "decode_pin")
    count("records", pin_names, "parse_record")
    count("views", search, "view_of")
    return work
