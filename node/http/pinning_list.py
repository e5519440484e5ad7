"""``GET /pins`` of the pinning service: the newest pins that match, and the number of all that do.

The index finds the pins, and a survey of unusual statuses tells which of them are not stored. That survey
decides the count and the candidates, and may be old. Each listed pin has its current status.
Each name of a pin is a result of its own, but the count of a long list takes them for one.
"""

from collections import Counter, deque
from collections.abc import AsyncGenerator, Mapping, Sequence
from contextlib import aclosing
from dataclasses import dataclass, replace
from functools import partial
from hashlib import sha256
from typing import Final, NamedTuple, Self

import trio
from starlette.datastructures import QueryParams

from keys.peer_id import PeerID
from node import limits
from node.api.pin_names import has_record, views
from node.content.placement.replaced_pins import successor_of
from node.content.status.cluster_status import ClusterStatus
from node.content.status.pinning_service_status import (
    MAX_KEPT_S,
    OUTCOMES,
    Exceptions,
    Outcomes,
    outcome_of,
)
from node.content.status.survey_result import GlobalPinInfo, Survey
from node.http.errors import APIError, bad_request
from node.http.json_objects import parse_object
from node.http.pin_options import cid_of
from node.pinset.search import Hit, PinSearch
from node.rpc.asking import call_each
from node.work.batches import batched
from pinstate.cid import cid_text
from pinstate.pin import PinType
from pinstate.pin_json import parse_time

NANOSECONDS_PER_MS: Final = 1_000_000
_MATCHES: Final = ("exact", "iexact", "partial", "ipartial")
_KEPT_COUNTS: Final = 64


def request_id(cid: bytes, name: str) -> str:
    """Return the ID of the request that stands for one name of a pin."""
    return f"{cid_text(cid)}.{_hash_of(name):016x}"


def _hash_of(name: str) -> int:
    return int.from_bytes(sha256(name.encode(errors="surrogatepass")).digest()[:8])


class Listed(NamedTuple):
    """One name of a pin in a list."""

    info: GlobalPinInfo
    created_ms: int

    @property
    def created_ns(self) -> int:
        """Clients page by this time, so each name of a pin has its own within the pin's millisecond."""
        pin = self.info.pin
        within_ns = _hash_of(pin.name) % NANOSECONDS_PER_MS if has_record(pin) else 0
        return self.created_ms * NANOSECONDS_PER_MS + within_ns


@dataclass(frozen=True, slots=True)
class ListFilter:
    """The pins that a client wants."""

    cids: frozenset[bytes]
    search: PinSearch | None
    """None if no pin can match."""
    outcomes: frozenset[str]
    limit: int
    before_ns: int | None

    @classmethod
    def of_query(cls, query: QueryParams, now_ns: int) -> Self:
        """Parse the parameters of ``GET /pins``.

        Raises:
            APIError: a parameter is malformed.

        """
        cids = frozenset(map(cid_of, _items(query, "cid")))
        outcomes = frozenset(_items(query, "status") or ["pinned"])
        match = query.get("match") or "exact"
        with bad_request("error parsing the query"):
            limit = int(query.get("limit") or 10)
            before, after = (
                # A client that does not escape the plus sign of a time zone sends a space.
                parse_time(text.replace(" ", "+")) if (text := query.get(name)) else None
                for name in ("before", "after")
            )
            meta = parse_object((query.get("meta") or "{}").encode())
        for is_wrong, problem in (
            (len(cids) > limits.MAX_LISTED_CIDS, f"more than {limits.MAX_LISTED_CIDS} CIDs"),
            (not outcomes <= OUTCOMES, f"status is one of {', '.join(sorted(OUTCOMES))}"),
            (match not in _MATCHES, f"match is one of {', '.join(_MATCHES)}"),
            (not 1 <= limit <= limits.MAX_LISTED_PINS, f"limit is 1 to {limits.MAX_LISTED_PINS}"),
        ):
            if is_wrong:
                raise APIError(400, f"error parsing the query: {problem}")
        name, is_part = query.get("name", ""), match.endswith("partial")
        search = PinSearch(
            name=name if name and not is_part else None,
            name_part=name if is_part else "",
            ignores_case=bool(name) and match.startswith("i"),
            metadata={key: str(value) for key, value in meta.items()},
            # Both bounds are exclusive, so a fraction of a millisecond rounds outwards.
            before_ms=None if before is None else -(-before // NANOSECONDS_PER_MS),
            after_ms=None if after is None else after // NANOSECONDS_PER_MS,
            now_ns=now_ns,
        )
        is_possible = all(map(_is_storable, (*meta, *meta.values())))
        return cls(cids, search if is_possible else None, outcomes, limit, before)


def _items(query: QueryParams, name: str) -> list[str]:
    """Return the values of a parameter, which are separated by commas or given one by one."""
    return [item for text in query.getlist(name) for item in text.split(",") if item]


def _is_storable(value: object) -> bool:
    """Tell whether metadata can contain ``value``. It has only text in UTF-8."""
    return isinstance(value, str) and value.encode(errors="replace").decode() == value


class _NextCount(NamedTuple):
    """The count for the next page of a list by name. Counting for each page would read all later pins."""

    search: PinSearch
    outcomes: frozenset[str]
    pins: int
    expires_at: float


class PinLister:
    """Answers the requests for lists."""

    def __init__(self, pins: ClusterStatus, outcomes: Outcomes) -> None:
        self._pins = pins
        self._outcomes = outcomes
        self._next_counts = deque[_NextCount](maxlen=_KEPT_COUNTS)

    async def newest(self, wanted: ListFilter) -> tuple[int, list[Listed]]:
        """Return the number of matching pins, and the newest of them."""
        search = wanted.search
        if search is None:
            return 0, []
        few = await self._few_hits(wanted.cids, search)
        if few is not None:
            found = await self._matching(few, wanted, None, {})
            return len(found), found[: wanted.limit]
        async with self._outcomes.exceptions() as (exceptions, survey):
            count, expires_at = self._take_count(search, wanted.outcomes)
            count, found = count or await self._count(search, wanted, exceptions), []
            async with aclosing(self._candidates(search, wanted, exceptions)) as candidates:
                async for hits in candidates:
                    found += await self._matching(hits, wanted, survey, exceptions.failures)
                    if len(found) > wanted.limit:
                        count, found = max(count, len(found)), found[: wanted.limit]
                        if search.is_by_name:
                            before_ms = -(-found[-1].created_ns // NANOSECONDS_PER_MS)
                            rest = replace(search, before_ms=before_ms)
                            kept = _NextCount(rest, wanted.outcomes, count - len(found), expires_at)
                            self._next_counts.append(kept)
                        return count, found
        # Clients read further pages until the count equals the number of results.
        return len(found), found

    def _take_count(self, search: PinSearch, outcomes: frozenset[str]) -> tuple[int, float]:
        """Return the count that the previous page has left, or 0, and the time at which it expires."""
        now = trio.current_time()
        for kept in reversed(self._next_counts):
            if (kept.search, kept.outcomes) == (search, outcomes) and now < kept.expires_at:
                self._next_counts.remove(kept)
                return kept.pins, kept.expires_at
        return 0, now + MAX_KEPT_S

    async def _few_hits(self, cids: frozenset[bytes], search: PinSearch) -> list[Hit] | None:
        """Return all hits, newest first, if it is cheaper to ask about each than to make a survey."""
        index = self._pins.index
        if cids:
            found = [
                each for hit in await index.get_all(list(cids)) for each in search.matches(hit)
            ]
            return sorted(found, key=lambda hit: -hit.created_ms)
        index.check_complete()
        found = []
        async with aclosing(index.find(search)) as pages:
            async for hits in pages:
                found += hits
                if len(found) > limits.MAX_CONCURRENT_STATUSES:
                    return None
        return found

    async def _count(self, search: PinSearch, wanted: ListFilter, exceptions: Exceptions) -> int:
        counts = Counter[str]()
        async with aclosing(exceptions.find(search)) as pages:
            async for rows in pages:
                counts.update(outcome for _, _, outcome in rows)
        if exceptions.usual in wanted.outcomes:
            counts[exceptions.usual] = await self._pins.index.count(search) - counts.total()
        return sum(counts[outcome] for outcome in wanted.outcomes)

    async def _candidates(
        self, search: PinSearch, wanted: ListFilter, exceptions: Exceptions
    ) -> AsyncGenerator[list[Hit]]:
        """Yield the hits that had a wanted outcome in the survey, newest first, a few at a time."""
        index, size = self._pins.index, min(wanted.limit + 1, limits.MAX_CONCURRENT_STATUSES)
        if exceptions.usual in wanted.outcomes:
            async with aclosing(index.find(search)) as pages:
                async for hits in pages:
                    likely = (hit for hit in hits if exceptions.outcome(hit) in wanted.outcomes)
                    for batch in batched(likely, size):
                        yield batch
            return
        async with aclosing(exceptions.find(search)) as found:
            async for rows in found:
                for some in batched((row for row in rows if row[2] in wanted.outcomes), size):
                    # A pin that was written again since the survey has another place in the list.
                    times = {cid: created_ms for created_ms, cid, _ in some}
                    hits = await index.get_all(list(times))
                    hits = [hit for hit in hits if hit.created_ms == times[hit.pin.cid]]
                    yield [each for hit in hits for each in search.matches(hit)]

    async def _matching(
        self,
        hits: Sequence[Hit],
        wanted: ListFilter,
        survey: Survey | None,
        failures: Mapping[PeerID, str],
    ) -> list[Listed]:
        """Return those of ``hits`` whose current outcome is wanted."""
        shown = [hit for hit in hits if not successor_of(hit.pin)]
        infos = await call_each(partial(self._status, survey=survey, failures=failures), shown)
        search = wanted.search or PinSearch()
        found = [
            Listed(replace(info, pin=view), hit.created_ms)
            for hit, info in zip(shown, infos, strict=True)
            if info.pin.cid and outcome_of(info) in wanted.outcomes
            for view in views(hit.pin, search.now_ns)
            if not successor_of(view) and search.metadata.items() <= (view.metadata or {}).items()
        ]
        before_ns = wanted.before_ns
        earlier = (each for each in found if before_ns is None or each.created_ns < before_ns)
        return sorted(earlier, key=lambda each: -each.created_ns)

    async def _status(
        self, hit: Hit, survey: Survey | None, failures: Mapping[PeerID, str]
    ) -> GlobalPinInfo:
        pin = hit.pin
        if (
            survey is not None
            and pin.type != PinType.META
            and all(member.is_proven or member.failure for member in survey.members)
            and survey.state.get(pin.cid) == pin
        ):
            return survey.get(pin.cid)
        return await self._pins.status(pin.cid, failures=failures)
