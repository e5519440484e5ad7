"""Answers searches from the indexes of the database.

A search reads the entries of one condition, the one with the fewest, and checks each pin against all
conditions. It reads a page at a time, and continues by key.
"""

from bisect import insort
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterator, Sequence
from functools import partial
from typing import Final, TypeAlias

import trio

from node.pinset import limits, terms
from node.pinset.completion import Completion
from node.pinset.database import WRONG_INDEX, Database, Version
from node.pinset.reader import Reader
from node.pinset.search import Hit, PinIndex, PinSearch, Place, name_key
from node.pinset.writer import Unwritten
from pinstate.limits import PAGE_PINS
from pinstate.pin import NANOSECONDS_PER_S, PinType
from pinstate.pin_protobuf import decode_pin

_Terms: TypeAlias = Sequence[bytes | None]
"""The pins that have any of these terms. None stands for all pins."""
_Row: TypeAlias = tuple[bytes, int, int, bytes]
"""The CID, ``created``, the CRC and the protobuf form of a pin."""
_Entry: TypeAlias = tuple[bytes, int]
"""A term and the ``created`` of a pin. The term is empty if the search does not need it."""

_MAX_MS: Final = (1 << 63) - 1
_PROBED_ENTRIES: Final = 2048
"""Entries of each condition that are counted to find the one with the fewest."""
_ABOVE: Final = b"\xff"
"""No name has this byte, and no hash in a term starts with it."""


class DatabaseIndex(PinIndex):
    """A ``PinIndex`` for a database."""

    generation = ""

    def __init__(
        self, written: Callable[[], Awaitable[tuple[Version, Unwritten]]], reader: Reader
    ) -> None:
        """``written`` writes the applied changes, and returns those for which the disk has no space.

        It also returns a version, which keeps the file open.
        """
        self._written = written
        self._reader = reader
        self.completion = Completion()

    def check_complete(self) -> None:
        self.completion.check()

    def defers_scans(self) -> bool:
        return self.completion.defers_scans()

    async def wait_until_complete(self) -> None:
        await self.completion.wait()

    async def _indexed(self) -> tuple[Version, Unwritten]:
        """Wait until the tables ``times`` and ``terms`` are complete, and then call ``written``."""
        await self.completion.wait()
        return await self._written()

    async def find(
        self, search: PinSearch, after: Place | None = None
    ) -> AsyncGenerator[list[Hit]]:
        version, unwritten = await self._indexed()

        def rank(place: Place) -> tuple[bytes, int]:
            return place if search.name_prefix else (b"", -place.created_ms)

        # These are merged into the pages of the database. The first one is at the end.
        extra = [(rank(hit.place), hit) for new in unwritten.new for hit in search.matches(new)]
        extra = sorted([item for item in extra if not after or item[0] > rank(after)], reverse=True)
        async for rows in self._reader.each(_pages(version.database, search, after)):
            found = _matches(version.database, search, rows)
            hits = [hit for hit in found if hit.pin.cid not in unwritten.cids]
            while extra and hits and extra[-1][0] < rank(hits[-1].place):
                insort(hits, extra.pop()[1], key=lambda hit: rank(hit.place))
            if hits:
                yield hits
            await trio.lowlevel.checkpoint()
        while extra:
            yield [extra.pop()[1] for _ in range(min(PAGE_PINS, len(extra)))]
            await trio.lowlevel.checkpoint()

    async def count(self, search: PinSearch) -> int:
        if (exact := _exact_terms(search)) is None:
            return sum([len(hits) async for hits in self.find(search)])
        version, unwritten = await self._indexed()
        count = sum(map(search.admits, unwritten.new)) - sum(map(search.admits, unwritten.old))
        if search == PinSearch():
            return count + version.database.head.count
        after_ms, before_ms = _bounds(search)
        for term in exact:
            start_ms: int | None = after_ms
            while start_ms is not None:
                found, start_ms = await self._reader.run(
                    partial(
                        _count, version.database, term, start_ms, before_ms, limits.COUNT_PAGE_PINS
                    )
                )
                count += found
                await trio.lowlevel.checkpoint()
        return count

    async def get_all(self, cids: Sequence[bytes]) -> list[Hit]:
        version, unwritten = await self._written()
        database, hits = version.database, {hit.pin.cid: hit for hit in unwritten.new}

        def fetch(part: Sequence[bytes]) -> None:
            for cid in part:
                for row in database.read(
                    "SELECT cid, created, crc, value FROM pins WHERE cid = ?", cid
                ):
                    hits[cid] = _hit(database, *row)

        await self._reader.look_up(fetch, [cid for cid in cids if cid not in unwritten.cids])
        return [hits[cid] for cid in cids if cid in hits]

    async def allocated_peers(self) -> set[bytes]:
        version, unwritten = await self._indexed()
        peers = {peer for hit in unwritten.new for peer in hit.pin.allocations or ()}
        query = """
            SELECT term, cid, terms.created, crc, value
            FROM terms CROSS JOIN times USING (created) CROSS JOIN pins USING (cid)
            WHERE term > ? AND term < ? ORDER BY term LIMIT 1
        """
        read = partial(version.database.read, query)
        for kind in (terms.HOLDER, terms.EXTRA_HOLDER):
            term = kind
            while rows := await self._reader.run(partial(read, term, kind + _ABOVE)):
                term, *row = rows[0]  # A term is a hash. Any of its pins has the peer itself.
                peers.update(_hit(version.database, *row).pin.allocations or ())
                await trio.lowlevel.checkpoint()
        return peers


def _bounds(search: PinSearch, after: Place | None = None) -> tuple[int, int]:
    """Return the times between which the hits are, as integers that SQLite accepts."""
    before_ms = _MAX_MS if search.before_ms is None else search.before_ms
    before_ms = min(before_ms, _MAX_MS, _MAX_MS if after is None else after.created_ms)
    return min(max(search.after_ms or 0, 0), _MAX_MS), max(before_ms, 0)


def _conditions(search: PinSearch) -> Iterator[_Terms]:
    """Yield the terms of each condition that has some. Only those of a name admit further pins."""
    if search.name:
        yield [terms.NAME + name_key(search.name)]
    for key, value in search.metadata.items():
        yield [terms.metadata_term(key, value)]
    if search.holder is not None:
        yield [terms.holder_term(terms.HOLDER, search.holder), terms.EVERYWHERE]
    if (peer := search.allocated_to) is not None:
        yield [terms.holder_term(kind, peer) for kind in (terms.HOLDER, terms.EXTRA_HOLDER)]
    if search.lacks_holders:
        yield [terms.LACKS_HOLDERS]
    if search.types is not None and not search.types & {0, PinType.DATA}:
        yield [terms.type_term(n.bit_length() - 1) for n in search.types if n.bit_count() == 1]


def _exact_terms(search: PinSearch) -> _Terms | None:
    """Return the terms whose entries within the times of ``search`` are exactly its hits, if any are."""
    others = search.name, search.metadata_key, search.expired_at, search.types
    conditions = list(_conditions(search))
    if search.name_prefix or search.name_part or set(others) != {None} or len(conditions) > 1:
        return None
    return conditions[0] if conditions else [None]


def _pages(
    database: Database, search: PinSearch, after: Place | None
) -> Iterator[list[tuple[bytes, _Row]]]:
    """Yield the terms and rows of :func:`_candidates`. A page may be empty."""
    for candidates in _candidates(database, search, after):
        yield from _rows(database, candidates)


def _candidates(
    database: Database, search: PinSearch, after: Place | None
) -> Iterator[list[_Entry]]:
    """Yield pages with the entries of all hits and of further pins, in the order of the results."""
    if search.name_prefix:
        prefix = terms.NAME + name_key(search.name_prefix)
        start = (prefix, 0)
        if after is not None:
            start = max(start, (terms.NAME + after.name_key, min(after.created_ms, _MAX_MS)))
        return _by_term(database, start, prefix + _ABOVE)
    if search.expired_at is not None and not search.is_by_name:  # A name has its own expiry.
        end_s = min(max(search.expired_at // NANOSECONDS_PER_S + 1, 0), _MAX_MS)
        return _by_term(database, (terms.EXPIRY, 0), terms.expiry_term(end_s))
    if search.metadata_key is not None:
        prefix = terms.metadata_prefix(search.metadata_key)
        return _by_term(database, (prefix, 0), prefix + _ABOVE)
    bounds = _bounds(search, after)

    def size(condition: _Terms) -> int:
        return sum(_count(database, term, *bounds, _PROBED_ENTRIES)[0] for term in condition)

    conditions = list(_conditions(search)) or [[None]]
    return _by_time(
        database, min(conditions, key=size) if conditions[1:] else conditions[0], *bounds
    )


def _entries(term: bytes | None) -> str:
    """Return a query for the ``created`` of the pins with the term ?1, between ?2 and ?3."""
    source = "times WHERE" if term is None else "terms WHERE term = ?1 AND"
    return f"SELECT created FROM {source} created > ?2 AND created < ?3 ORDER BY created"  # noqa: S608


def _count(
    database: Database, term: bytes | None, after_ms: int, before_ms: int, limit: int
) -> tuple[int, int | None]:
    """Count up to ``limit`` entries. Also return the last one, if more may follow."""
    query = f"SELECT count(*), max(created) FROM ({_entries(term)} LIMIT ?4)"  # noqa: S608
    [(count, last_ms)] = database.read(query, term, after_ms, before_ms, limit)
    if count and not (type(last_ms) is int and last_ms > after_ms):
        raise database.damaged(WRONG_INDEX)
    return count, last_ms if count == limit else None


def _by_time(
    database: Database, condition: _Terms, after_ms: int, before_ms: int
) -> Iterator[list[_Entry]]:
    limit = limits.FIRST_SEARCH_PAGE_PINS
    while True:
        found = {
            created_ms
            for term in condition
            for (created_ms,) in database.read(
                f"{_entries(term)} DESC LIMIT ?4", term, after_ms, before_ms, limit
            )
        }
        if not found:
            return
        if not all(type(created_ms) is int and created_ms < before_ms for created_ms in found):
            raise database.damaged(WRONG_INDEX)  # The search might never end.
        page = sorted(found, reverse=True)[:limit]
        yield [(b"", created_ms) for created_ms in page]
        before_ms, limit = page[-1], min(4 * limit, PAGE_PINS)


def _by_term(database: Database, start: _Entry, end: bytes) -> Iterator[list[_Entry]]:
    # SQLite would search for a pair by its first part only, and pass over all pins with that term.
    query = """
        SELECT * FROM terms WHERE term = ?1 AND term < ?3 AND created > ?2 UNION ALL
        SELECT * FROM terms WHERE term > ?1 AND term < ?3 ORDER BY term, created LIMIT ?4
    """
    limit = limits.FIRST_SEARCH_PAGE_PINS
    while rows := database.read(query, *start, end, limit):
        if not all(type(t) is bytes and type(ms) is int and (t, ms) > start for t, ms in rows):
            raise database.damaged(WRONG_INDEX)  # The search might never end.
        yield rows
        start, limit = rows[-1], min(4 * limit, PAGE_PINS)


def _rows(database: Database, candidates: Sequence[_Entry]) -> Iterator[list[tuple[bytes, _Row]]]:
    """Yield the term and the pin of each entry, in the same order. A page may be empty.

    A page reads a pin once, even if it has an entry for each of the pin's names.
    """
    # An entry without its pin gives a row of NULLs, which fails the checksum.
    query = """
        SELECT cid, times.created, crc, pins.value FROM json_each(?) AS wanted
        CROSS JOIN times ON times.created = wanted.value LEFT JOIN pins USING (cid)
    """
    while candidates:
        times = list(dict.fromkeys(created_ms for _, created_ms in candidates))
        found: dict[int, _Row] = {}
        size_bytes, unread = 0, set[int]()
        with database.rows(query, str(times)) as rows:
            for cid, created_ms, crc, value in rows:
                found[created_ms] = cid, created_ms, crc, value
                size_bytes += len(database.checked(cid, crc, value))
                if size_bytes > limits.PAGE_BYTES:
                    unread = set(times[times.index(created_ms) + 1 :])
                    break
        end = next((n for n, (_, ms) in enumerate(candidates) if ms in unread), len(candidates))
        yield [(term, found[ms]) for term, ms in candidates[:end] if ms in found]
        candidates = candidates[end:]


def _matches(database: Database, search: PinSearch, page: list[tuple[bytes, _Row]]) -> list[Hit]:
    """Return the hits in a page of :func:`_rows`, in its order. Each pin is decoded once."""
    keys: dict[_Row, set[bytes]] = {}
    for term, row in page:  # A prefix leads to a pin once for each of its names.
        keys.setdefault(row, set()).add(term.removeprefix(terms.NAME))
    hits = [hit for row in keys for hit in search.matches(_hit(database, *row), keys[row])]
    return sorted(hits, key=lambda hit: hit.place) if search.name_prefix else hits


def _hit(database: Database, cid: bytes, created_ms: int, crc: int, value: bytes) -> Hit:
    return Hit(decode_pin(database.checked(cid, crc, value), cid), created_ms)
