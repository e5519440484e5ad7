"""The primitives of ``Cluster`` as requests to the HTTP API of Python and Go daemons."""

import json
import os
import ssl
from collections.abc import AsyncGenerator, Mapping, Sequence
from contextlib import aclosing
from dataclasses import replace
from functools import partial
from typing import Any, Final, TypeAlias

from node import limits
from node.api.cluster import Cluster
from node.api.errors import ClusterError, InvalidRequest, OutcomeUnknown, Unavailable, Unsupported
from node.api.events import Event, EventsMissed, event_from_json
from node.api.pin_query import (
    KEEP_NAMES_PATH,
    PinFields,
    checked_cid,
    checked_seconds,
    checked_text,
)
from node.api.results import (
    PeerInfo,
    PinStatus,
    SearchPage,
    result_from_json,
    search_page_from_json,
)
from node.api.rounds import BATCH_S, PIN_S, Line
from node.api.search_query import SEARCH_PATH
from node.api.upkeep import Round
from node.api.upload import Upload
from node.api.usage_results import Usage
from node.client.addresses import base_url, trust_only
from node.client.answers import CONNECTION_ERRORS, Answer, reason
from node.client.daemons import WATCH_PATH, Call, Daemons, adopt_path, pin_path
from node.client.http_content import HTTPContent
from node.client.pin_lists import ListRequests, object_of
from node.client.transport import Transport
from pinstate.pin import Pin
from pinstate.pin_json import pin_from_json

Certificate: TypeAlias = str | os.PathLike[str] | ssl.SSLContext

_ADVICE: Final = ". This call needs the address of a Python daemon of this release"
_status_of = partial(result_from_json, kind=PinStatus)
_peer_of = partial(result_from_json, kind=PeerInfo)


class HTTPCluster(HTTPContent, Cluster):
    """A cluster behind the HTTP APIs of some of its members."""

    def __init__(
        self,
        transport: type[Transport],
        addresses: Sequence[str],
        basic_auth: tuple[str, str] | None,
        certificate: Certificate | None,
        timeout_s: float,
    ) -> None:
        self._timeout_s = checked_seconds("timeout_s", timeout_s)
        urls = [base_url(checked_text("each address", each)) for each in addresses or ["127.0.0.1"]]
        match basic_auth:
            case None | (str(), str()):
                pass
            case _:
                raise InvalidRequest("basic_auth must be a pair of user and password")
        if not isinstance(certificate, ssl.SSLContext | None):
            certificate = trust_only(certificate)
        self._daemons = Daemons(
            urls, transport, basic_auth=basic_auth, trust=certificate, advice={Unsupported: _ADVICE}
        )

    async def aclose(self) -> None:
        """Close the connections. Later calls raise NotDone."""
        await self._daemons.aclose()

    async def _pin(self, path: str, query: Mapping[str, str], timeout_s: float) -> Pin:
        call = Call.of("POST", pin_path(path), query, timeout_s).keeping_names()
        return await self._daemons.fetch(call, _pin_of)

    async def _adopt(self, path: str, query: Mapping[str, str], timeout_s: float) -> Pin:
        call = Call.of("POST", adopt_path(path), query, timeout_s).keeping_names()
        return await self._daemons.fetch(replace(call, is_for_first=True), _pin_of)

    async def _unpin(self, path: str, timeout_s: float, *, force: bool = False) -> Pin:
        query = {"force": "true"} if force else {}
        return await self._daemons.fetch(
            Call.of("DELETE", pin_path(path), query, timeout_s), _pin_of
        )

    async def _unpin_name(self, path: str, name: str, timeout_s: float) -> tuple[Pin, bool]:
        call = Call.of("DELETE", KEEP_NAMES_PATH + pin_path(path), {"name": name}, timeout_s)
        return await self._daemons.fetch(call, lambda it: (_pin_of(it), "other_names" in it))

    async def _change_group(
        self, method: str, group: Sequence[PinFields], timeout_s: float
    ) -> list[ClusterError | None]:
        return (await ListRequests(self._daemons, method, timeout_s).change(group)).errors

    @property
    def _cluster_key(self) -> str:
        return " ".join(sorted(self._daemons.urls))

    async def _add(
        self, path: str, query: Mapping[str, str], body: Upload, timeout_s: float
    ) -> list[dict[str, Any]]:
        # A streamed answer would have its error in a trailer, which httpx drops.
        call = Call.of("POST", path, {**query, "stream-channels": "false"}, timeout_s)
        daemon_s = min(self._timeout_s, limits.MAX_OPERATION_TIMEOUT_S)
        call = replace(
            call, body=body, content_type=body.content_type, headers=body.headers, daemon_s=daemon_s
        )
        return await self._daemons.fetch(call.keeping_names(), _added_of)

    async def _get(self, cid: str, query: Mapping[str, str], timeout_s: float) -> Pin:
        call = Call.of("GET", f"/allocations/{cid}", query, timeout_s)
        return await self._daemons.fetch(call, _pin_of)

    async def _pins(self, query: Mapping[str, str], timeout_s: float) -> AsyncGenerator[Pin]:
        call = Call.of("GET", "/allocations", {"filter": "all", **query}, timeout_s)
        call = replace(call, pause_s=timeout_s)
        batches = self._daemons.stream(call, lambda answer: answer.batches(_pin_of))
        async with aclosing(batches):
            async for batch in batches:
                for pin in batch:
                    yield pin

    async def _search(self, query: Mapping[str, str], timeout_s: float) -> SearchPage:
        call = Call.of("GET", SEARCH_PATH, query, timeout_s)
        return await self._daemons.fetch(call, search_page_from_json)

    async def _status(self, cid: str, timeout_s: float, *, with_size: bool = False) -> PinStatus:
        call = Call.of("GET", pin_path(cid), {"size": "true"} if with_size else {}, timeout_s)
        return await self._daemons.fetch(call, _status_of)

    def _statuses(self, wanted: str, timeout_s: float) -> AsyncGenerator[PinStatus]:
        call = replace(Call.of("GET", "/pins", {"filter": wanted}, timeout_s), pause_s=timeout_s)
        return self._daemons.stream(call, lambda answer: answer.objects(_status_of))

    async def _peers(self, timeout_s: float) -> list[PeerInfo]:
        async def read(answer: Answer) -> AsyncGenerator[list[PeerInfo]]:
            # The list is one item, so that the next daemon is asked if it breaks off.
            yield [peer async for peer in answer.objects(_peer_of)]

        call = Call.of("GET", "/peers", {}, timeout_s)
        [peers] = [peers async for peers in self._daemons.stream(call, read)]
        return peers

    async def _usage(self, timeout_s: float) -> Usage:
        call = Call.of("GET", "/raft/usage", {}, timeout_s)
        return await self._daemons.fetch(call, partial(result_from_json, kind=Usage))

    async def _add_peer(self, address: str, timeout_s: float) -> PeerInfo:
        is_multiaddr = address.startswith("/")
        call = replace(
            Call.of("POST", "/peers", {}, timeout_s),
            body=json.dumps({"peer_multiaddress" if is_multiaddr else "peer_id": address}).encode(),
            content_type="application/json",
            # The ID alone is not sent instead: Go would add a voter that it cannot reach.
            go_refusal="error decoding peer_id" if is_multiaddr else "",
        )
        return await self._daemons.fetch(call, _peer_of)

    async def _remove_peer(self, peer_id: str, timeout_s: float) -> None:
        await self._daemons.fetch(Call.of("DELETE", f"/peers/{peer_id}", {}, timeout_s), _nothing)

    async def _set_vote(self, peer_id: str, timeout_s: float, *, is_voter: bool) -> None:
        call = Call.of("POST" if is_voter else "DELETE", f"/raft/voters/{peer_id}", {}, timeout_s)
        await self._daemons.fetch(call, _nothing)

    async def _transfer_leadership(self, peer_id: str | None, timeout_s: float) -> str:
        call = Call.of(
            "POST", "/raft/leader/transfer", {"to": peer_id} if peer_id else {}, timeout_s
        )
        return await self._daemons.fetch(call, _leader_of)

    def _watch(self) -> AsyncGenerator[Event]:
        return watch(self._daemons, self._timeout_s)

    # -- drain, repair, rebalance and verify

    async def _round(
        self, request: Round, query: Mapping[str, str], timeout_s: float
    ) -> AsyncGenerator[Line]:
        wait_s = BATCH_S + timeout_s
        if request.kind != "verify":  # The round begins with a survey of all pins.
            asking = Call("GET", "/raft/status", timeout_s=timeout_s)
            wait_s += ((await self._daemons.fetch(asking, object_of)).get("pins") or 0) * PIN_S
        call = Call(
            "GET" if request.is_dry_run else "POST",
            f"/raft/{request.kind}/{request.peer_id}".removesuffix("/"),
            query,
            None if request.cids is None else json.dumps({"cids": request.cids}).encode(),
            timeout_s=wait_s,
            pause_s=wait_s,
            daemon_s=timeout_s,
        )
        most_bytes = limits.MAX_CLIENT_ANSWER_BYTES
        lines = self._daemons.stream(call, lambda answer: answer.objects(object_of, most_bytes))
        async with aclosing(lines):
            async for line in lines:
                yield line

    async def _cancel_drain(self, peer_id: str, timeout_s: float) -> None:
        call = Call.of("DELETE", f"/raft/drain/{peer_id}", {}, timeout_s)
        await self._daemons.fetch(call, lambda _: None)


def _pin_of(fields: object) -> Pin:
    pin = pin_from_json(fields)
    if not pin.cid:
        raise ValueError("a pin has no CID")
    return pin


def _added_of(added: object) -> list[dict[str, Any]]:
    match added:
        case [*_, {"cid": cid}] if isinstance(added, list) and all(
            type(line) is dict for line in added
        ):
            added[-1]["cid"] = checked_cid(cid)
            return added
    raise ValueError("the answer has no CID")


def _leader_of(fields: object) -> str:
    match fields:
        case {"leader": str(leader)}:
            return leader
    raise ValueError("the answer has no leader")


def _nothing(value: object) -> None:
    if value is not None:
        raise ValueError("expected an empty answer")


async def watch(daemons: Daemons, timeout_s: float) -> AsyncGenerator[Event]:
    """Yield the events of one daemon after another, until none has answered for ``timeout_s``.

    ``EventsMissed`` is yielded only when the next stream has begun. So a program that then reads the
    pins again misses no change.
    """
    clock = daemons.transport
    loss, deadline = "", clock.now() + timeout_s
    while True:
        left_s = max(deadline - clock.now(), limits.WATCH_RECONNECT_S)
        call = Call("GET", WATCH_PATH, timeout_s=left_s, pause_s=limits.WATCH_SILENCE_S)
        has_begun = False
        try:
            async with aclosing(daemons.stream(call, _events)) as events:
                async for event in events:
                    if loss and not has_begun:
                        yield EventsMissed(loss)
                    has_begun = True
                    yield event
        except (Unavailable, Unsupported, OutcomeUnknown) as error:
            if has_begun:
                loss, deadline = str(error), clock.now() + timeout_s
            elif not loss and not isinstance(error, OutcomeUnknown):
                raise
            elif not loss or clock.now() >= deadline:
                raise Unavailable(f"no daemon serves the watch: {error}") from error
        await clock.sleep(limits.WATCH_RECONNECT_S)


async def _events(answer: Answer) -> AsyncGenerator[Event]:
    """Yield the events in the body, and raise Unavailable when it ends."""
    name, data = "", bytearray()
    try:
        async with aclosing(answer.lines(limits.MAX_CLIENT_ITEM_BYTES)) as lines:
            async for line in lines:
                field, _, value = line.partition(b":")
                if field == b"event":
                    name = value.decode().strip()
                elif field == b"data":
                    data += value + b"\n"
                    if len(data) > limits.MAX_CLIENT_ITEM_BYTES:
                        raise answer.broken(f"an event from {answer.url} is too large")
                elif not line:
                    if data and (event := event_from_json(name, json.loads(data))):
                        yield event
                    name, data = "", bytearray()
    except (*CONNECTION_ERRORS, ValueError, RecursionError) as error:
        raise answer.broken(f"the events from {answer.url} broke off: {reason(error)}") from error
    raise answer.broken(f"the daemon at {answer.url} ended the watch")
