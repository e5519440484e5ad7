"""Runs the methods of ``Cluster`` on a member in this process, with the code of its HTTP routes."""

import math
from collections.abc import (
    AsyncGenerator,
    AsyncIterator,
    Callable,
    Iterator,
    Mapping,
    Sequence,
)
from contextlib import aclosing, closing, contextmanager
from functools import cached_property, partial
from typing import Any, Final

import trio
from starlette.datastructures import QueryParams

from keys.peer_id import PeerID
from node import limits
from node.api.cluster import Cluster
from node.api.content_calls import ContentCalls, no_turn
from node.api.content_request import ContentHead, ContentRequest
from node.api.errors import ClusterError, NotFound, OutcomeUnknown, Unavailable, error_of
from node.api.events import Event
from node.api.pin_lists import change_group, failure_in_list, is_path, request_of
from node.api.pin_query import PinFields, query_of
from node.api.results import (
    PeerInfo,
    PinStatus,
    SearchPage,
    result_from_json,
    search_page_from_json,
)
from node.api.rounds import BATCH_S, PIN_S, Line
from node.api.upkeep import Round
from node.api.upload import Upload
from node.api.usage_results import Usage
from node.consensus.interface import pinset_of
from node.consensus.loading import until_loaded
from node.content.cluster_pins import NotPinned
from node.content.status.api_results import pin_status_of, pin_statuses
from node.http.backend import Backend
from node.http.errors import EXPECTED_ERRORS, Failure
from node.http.option_changes import OptionChanges
from node.http.pin_options import amend_of, wanted_types
from node.http.rest.adopt import AdoptHandlers
from node.http.rest.bulk import BulkHandlers
from node.http.rest.content import ContentHandlers
from node.http.rest.moves import MoveHandlers
from node.http.rest.peers import PeerHandlers
from node.http.rest.pin_status import wanted_statuses
from node.http.rest.search import SearchHandlers
from node.http.rest.verify import VerifyHandlers
from node.http.upload.request import upload_request
from node.http.upload.uploader import Uploader
from node.monitoring.usage import gather_usage
from node.pinset.stored_state import pages_of
from pinstate.cid import parse_cid
from pinstate.pin import Pin
from pinstate.pin_protobuf import decode_pin
from pinstate.state import PinState

METRICS_S: Final = 20.0
"""For the metrics of new members to arrive. Go peers publish theirs every 15 s."""
_METRICS_POLL_S: Final = 0.1
READS_AT_ONCE: Final = 32
_OUTCOME_S: Final = 2.0
"""After its timeout, a call has this long to report its own outcome."""


class LocalContent(ContentCalls):
    """The primitive of ``ContentCalls`` for an embedded peer."""

    _backend: Backend

    @cached_property
    def _content_places(self) -> trio.Semaphore:
        return trio.Semaphore(READS_AT_ONCE)

    async def _content(
        self, request: ContentRequest, turn_s: float, head_s: float, pause_s: float
    ) -> AsyncGenerator[ContentHead | bytes]:
        with trio.move_on_after(turn_s) as waiting:
            await self._content_places.acquire()
        if waiting.cancelled_caught:
            raise no_turn(turn_s)
        try:
            async with aclosing(self._read_content(request, head_s, pause_s)) as items:
                async for item in items:
                    yield item
        finally:
            self._content_places.release()

    async def _read_content(
        self, request: ContentRequest, head_s: float, pause_s: float
    ) -> AsyncGenerator[ContentHead | bytes]:
        path, span = request.path, request.span
        opening = ContentHandlers(self._backend).open(
            parse_cid(path.cid), path.names, request.format or "bytes"
        )
        wait_s = head_s
        # One scope encloses the tasks of the read. It has no deadline while the caller has control.
        with as_cluster_error(), trio.move_on_after(wait_s) as scope:
            async with opening as content:
                item: ContentHead | bytes | None = ContentHead(
                    content.kind,
                    len(span) if span else content.length_bytes,
                    content.stated_bytes if content.form == "tar" else 0,
                )
                chunks = content.chunks(span.start, span.stop) if span else content.chunks()
                async with aclosing(chunks):
                    while item is not None:
                        await trio.lowlevel.checkpoint()
                        scope.deadline = math.inf
                        yield item
                        scope.relative_deadline = wait_s = pause_s
                        item = await anext(chunks, None)
        if scope.cancelled_caught:
            raise Unavailable(f"the read of {path} made no progress for {wait_s:g} s")


class LocalCluster(LocalContent, Cluster):
    """The cluster as one member in this process sees it."""

    def __init__(self, backend: Backend, *, has_allocator: bool = False) -> None:
        self._backend = backend
        self._has_allocator = has_allocator
        self._uploads = Uploader(backend)
        self._members = PeerHandlers(backend)
        self._moves = MoveHandlers(backend)
        self._adoptions = AdoptHandlers(backend)
        self._searches = SearchHandlers(backend)
        self._threads = trio.CapacityLimiter(limits.CALLER_THREADS)
        self._metrics_due: dict[PeerID, float] = {}
        """The time by which the first metrics of each member must have arrived."""

    # -- changes of the pinset

    async def _pin(self, path: str, query: Mapping[str, str], timeout_s: float) -> Pin:
        deadline = self._now() + timeout_s
        with limited(timeout_s):
            pin = await self._requested(path, query, timeout_s)
            await self._wait_for_metrics(pin, timeout_s / 2)
        with limited(self._left_s(deadline), is_change=True):
            return await self._backend.pins.pin(
                pin, timeout_s=self._left_s(deadline), amend=amend_of(QueryParams(query))
            )

    async def _adopt(self, path: str, query: Mapping[str, str], timeout_s: float) -> Pin:
        deadline = self._now() + timeout_s
        with limited(timeout_s):
            pin = await self._requested(path, query, timeout_s)
            preferred = pin.user_allocations or (self._backend.consensus.peer_id.multihash,)
            await self._wait_for_metrics(pin.replace(user_allocations=preferred), timeout_s / 2)
        with limited(self._left_s(deadline), is_change=True):
            return await self._adoptions.adopt(
                pin, timeout_s=self._left_s(deadline), amend=amend_of(QueryParams(query))
            )

    async def _unpin(self, path: str, timeout_s: float, *, force: bool = False) -> Pin:
        deadline = self._now() + timeout_s
        with limited(timeout_s):
            cid = await self._backend.resolve(path.lstrip("/"))
        with limited(self._left_s(deadline), is_change=True):
            return await self._backend.pins.unpin(
                cid, timeout_s=self._left_s(deadline), force=force
            )

    async def _unpin_name(self, path: str, name: str, timeout_s: float) -> tuple[Pin, bool]:
        deadline = self._now() + timeout_s
        with limited(timeout_s):
            cid = await self._backend.resolve(path.lstrip("/"))
        with limited(left_s := self._left_s(deadline), is_change=True):
            view, other_names = await self._backend.pins.unpin_name(cid, name, timeout_s=left_s)
        return view, bool(other_names)

    async def _change_group(
        self, method: str, group: Sequence[PinFields], timeout_s: float
    ) -> list[ClusterError | None]:
        if method == "POST":
            with limited(timeout_s):
                needs = await self._options(needs_of(group), timeout_s)
                await self._wait_for_metrics(needs, timeout_s / 2)
        send = partial(self._send_list, method, timeout_s)
        return (await change_group(send, group, timeout_s, trio.current_time, trio.sleep)).errors

    async def _send_list(
        self, method: str, timeout_s: float, pins: Sequence[PinFields]
    ) -> AsyncGenerator[ClusterError | None]:
        """Add (POST) or remove (DELETE) ``pins``, and yield the outcome of each."""
        if is_path(pins[0]):
            if method == "POST":
                await self._pin(pins[0]["cid"], query_of(pins[0]), timeout_s)
            else:
                await self._unpin(pins[0]["cid"], timeout_s)
            yield None
            return
        query, body = request_of(method, pins)
        options = QueryParams(query | {"timeout": f"{timeout_s:f}s"})
        async with aclosing(_one_piece(body)) as pieces:
            with limited(timeout_s):
                # The program that runs this peer has all rights.
                batches = await BulkHandlers(self._backend).change(
                    method, options, pieces, lambda _: None
                )
            async with aclosing(batches):
                while (lines := await _next_batch(batches, timeout_s, is_change=True)) is not None:
                    for line in lines:
                        yield failure_in_list(line)

    async def _add(
        self, _path: str, query: Mapping[str, str], body: Upload, timeout_s: float
    ) -> list[dict[str, Any]]:
        with limited(timeout_s, is_change=True):
            await self._wait_for_metrics(await self._options(query, timeout_s), timeout_s / 2)
            request = await upload_request(QueryParams(query), self._backend)
            changes = OptionChanges(self._backend, QueryParams(query), is_upload=True)
            results = self._uploads.store(request, body.content_type, body, changes)
            async with aclosing(results):
                return [line async for batch in results for line in batch]

    async def _requested(self, path: str, query: Mapping[str, str], timeout_s: float) -> Pin:
        options = await self._options(query, timeout_s)
        return options.replace(cid=await self._backend.resolve(path.lstrip("/")))

    async def _options(self, query: Mapping[str, str], timeout_s: float) -> Pin:
        return await self._backend.pin_options(QueryParams(query), timeout_s)

    async def _wait_for_metrics(self, pin: Pin, limit_s: float) -> None:
        """Wait for the first metrics of members that the allocation of ``pin`` may need."""
        with trio.move_on_after(limit_s):
            while not pin.is_everywhere and self._lacks_metrics(pin):  # noqa: ASYNC110 - nothing tells when
                await trio.sleep(_METRICS_POLL_S)

    def _lacks_metrics(self, pin: Pin) -> bool:
        now, members = self._now(), self._backend.consensus.peers()
        able = self._backend.content.moves.candidates().able
        self._metrics_due = {
            peer: 0 if peer.multihash in able else self._metrics_due.get(peer, now + METRICS_S)
            for peer in members
        }
        awaited = {
            peer.multihash
            for peer, due in self._metrics_due.items()
            if now < due and not self._backend.directory.latest(peer).ipfs.error
        }
        is_short = len(able) < pin.replication_factor_min <= len(members)
        needed = awaited if is_short or self._has_allocator else pin.user_allocations or ()
        return not awaited.isdisjoint(needed)

    # -- reads

    async def _get(self, cid: str, query: Mapping[str, str], timeout_s: float) -> Pin:
        wanted = parse_cid(cid)
        pin = (await self._pinset(query, timeout_s, [wanted])).get(wanted)
        if pin is None:
            raise NotFound(str(NotPinned()))
        return pin

    async def _pins(self, query: Mapping[str, str], timeout_s: float) -> AsyncGenerator[Pin]:
        types = wanted_types(query.get("filter", "all"))
        state = await self._pinset(query, timeout_s)
        with as_cluster_error():
            async for page in pages_of(state):
                await trio.lowlevel.checkpoint()
                for cid, value in page:
                    if (pin := decode_pin(value, cid)).type in types:
                        yield pin

    async def _search(self, query: Mapping[str, str], timeout_s: float) -> SearchPage:
        with limited(timeout_s):
            await self._pinset(query, timeout_s)
            return search_page_from_json(await self._searches.find(QueryParams(query)))

    async def _pinset(
        self, query: Mapping[str, str], timeout_s: float, cids: list[bytes] | None = None
    ) -> PinState:
        with limited(timeout_s):
            if query.get("consistency") != "local":
                self._backend.check_not_removed()
            if query.get("consistency") == "linearizable":
                return await self._backend.pins.latest_state(timeout_s=timeout_s)
            await until_loaded(self._backend.consensus, cids)
            return pinset_of(self._backend.consensus)

    async def _status(self, cid: str, timeout_s: float, *, with_size: bool = False) -> PinStatus:
        cluster = self._backend.content.status
        ask = cluster.sized_status if with_size else cluster.status
        with limited(timeout_s):
            self._backend.check_not_removed()
            return pin_status_of(await ask(parse_cid(cid)))

    async def _statuses(self, wanted: str, timeout_s: float) -> AsyncGenerator[PinStatus]:
        with limited(timeout_s):
            self._backend.check_not_removed()
            infos = self._backend.content.status.status_all(wanted_statuses(wanted))
        async with aclosing(pin_statuses(infos)) as pages:
            while (page := await _next_batch(pages, timeout_s)) is not None:
                for status in page:
                    yield status

    async def _watch(self) -> AsyncGenerator[Event]:
        with as_cluster_error():
            watch = self._backend.watches.open()
        with closing(watch):
            async for event in watch:
                yield event
        raise Unavailable("this peer has stopped")

    # -- members

    async def _peers(self, timeout_s: float) -> list[PeerInfo]:
        with limited(timeout_s):
            return [result_from_json(peer, PeerInfo) for peer in await self._members.describe()]

    async def _usage(self, timeout_s: float) -> Usage:
        peer = self._backend
        with limited(timeout_s):
            return await gather_usage(peer.overview, peer.content.stored_sizes, peer.consensus)

    async def _add_peer(self, address: str, timeout_s: float) -> PeerInfo:
        with limited(timeout_s, is_change=True):
            is_id = not address.startswith("/")
            added = await self._members.add(address, is_id=is_id, timeout_s=timeout_s)
            return result_from_json(added, PeerInfo)

    async def _remove_peer(self, peer_id: str, timeout_s: float) -> None:
        with limited(timeout_s, is_change=True):
            await self._members.remove(PeerID.parse(peer_id), timeout_s=timeout_s)

    async def _set_vote(self, peer_id: str, timeout_s: float, *, is_voter: bool) -> None:
        consensus = self._backend.consensus
        change = consensus.promote_peer if is_voter else consensus.demote_peer
        with limited(timeout_s, is_change=True):
            await change(PeerID.parse(peer_id), timeout_s=timeout_s)

    async def _transfer_leadership(self, peer_id: str | None, timeout_s: float) -> str:
        with limited(timeout_s, is_change=True):
            target = None if peer_id is None else PeerID.parse(peer_id)
            return str(await self._backend.leadership.transfer(target, timeout_s=timeout_s))

    # -- the event loop

    def _now(self) -> float:
        return trio.current_time()

    async def _sleep(self, seconds: float) -> None:
        await trio.sleep(seconds)

    async def _run_blocking[T](self, call: Callable[[], T]) -> T:
        return await trio.to_thread.run_sync(call, abandon_on_cancel=True, limiter=self._threads)

    # -- drain, repair, rebalance and verify

    async def _round(
        self, request: Round, query: Mapping[str, str], timeout_s: float
    ) -> AsyncGenerator[Line]:
        with as_cluster_error():
            wait_s = BATCH_S + timeout_s + len(pinset_of(self._backend.consensus)) * PIN_S
        is_change = not request.is_dry_run
        if request.kind == "verify":
            cids = None if request.cids is None else list(map(parse_cid, request.cids))
            batches = VerifyHandlers(self._backend).lines(cids, timeout_s, heals=is_change)
        elif request.kind == "drain":
            batches = self._moves.drain(PeerID.parse(request.peer_id), query, timeout_s)
        else:
            batches = self._moves.round_of(
                request.kind, query, timeout_s, is_dry_run=request.is_dry_run
            )
        async with aclosing(batches):
            while (lines := await _next_batch(batches, wait_s, is_change=is_change)) is not None:
                for line in lines:
                    yield line

    async def _cancel_drain(self, peer_id: str, timeout_s: float) -> None:
        with limited(timeout_s, is_change=True):
            await self._backend.content.drain.cancel(PeerID.parse(peer_id))


async def _next_batch[T](
    batches: AsyncIterator[T], timeout_s: float, *, is_change: bool = False
) -> T | None:
    """Return the next of ``batches`` within ``timeout_s``, or None at their end."""
    with limited(timeout_s, is_change=is_change):
        return await anext(batches, None)


def needs_of(group: Sequence[PinFields]) -> dict[str, str]:
    """Return a query that needs as many members as any pin of ``group``, and the holders that they name."""
    least = max(pin.get("replication_factor_min", 0) for pin in group)
    factors = dict.fromkeys(("replication_factor_min", "replication_factor_max"), least)
    return query_of(factors | {"user_allocations": group[0].get("user_allocations")})


async def _one_piece(body: bytes) -> AsyncGenerator[bytes]:
    yield body


@contextmanager
def limited(timeout_s: float, *, is_change: bool = False) -> Iterator[None]:
    """End the block in time, and raise the errors that an HTTP client would get."""
    try:
        with trio.fail_after(timeout_s + _OUTCOME_S), as_cluster_error():
            yield
    except trio.TooSlowError:
        if is_change:
            raise OutcomeUnknown(f"no result within {timeout_s:g} s; it may be done") from None
        raise Unavailable(f"no answer within {timeout_s:g} s") from None


@contextmanager
def as_cluster_error() -> Iterator[None]:
    """Raise each error that a route would answer with as a ``ClusterError``."""
    try:
        yield
    except ClusterError:
        raise
    except EXPECTED_ERRORS as error:
        failure = Failure.of(error)
        raise error_of(failure.status, failure.outcome, failure.message) from error
