"""Sends a request to the first of several daemons that can serve it.

The failover keeps these invariants:

1. A change goes to the next daemon only if it was definitely not done: no connection was made, or the
   daemon said so, with 503 or by lacking the route. So a call applies a change at most once.
2. Every other failure of a change that may have reached a daemon ends the call. It raises
   OutcomeUnknown unless the daemon said that nothing was done, or an upload from a pipe lacks its end.
3. A read goes to the next daemon after any failure except a definite answer, such as "not found".
4. No request goes to the next daemon after an item of its answer was yielded, or after an upload has
   opened a pipe.
5. Each daemon but the last gets a part of the remaining time, so that one without a leader leaves time
   for the others. A call tries each daemon at most once, except as in 7.
6. The next call begins with the daemon that answered, or with the one after a daemon that broke off.
7. A read passes over a daemon that says that it is not in sync, and returns there if all others fail.
8. A call first waits in the queue for its kind, which counts towards its time. If the time ends there,
   the call is not done. A batch of a list has a separate time for that wait.
9. A pin or an upload takes a route below ``KEEP_NAMES_PATH``, because a daemon of 0.8 keeps the pin's names
   only there. It takes the plain route only at a daemon that has just shown that it lacks the other.
10. With ``peer_id``, a call goes only to a daemon that has shown that it is this peer.
"""

from __future__ import annotations

import base64
import math
import re
import ssl
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, aclosing, nullcontext
from dataclasses import dataclass, field, replace
from http import HTTPStatus
from operator import itemgetter
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import quote

import httpx

from node import limits
from node.api.errors import (
    ClusterError,
    InvalidRequest,
    NotDone,
    OutcomeUnknown,
    Unavailable,
    Unsupported,
)
from node.api.pin_query import KEEP_NAMES, KEEP_NAMES_PATH, KEEP_OPTIONS, PEER_HEADER, PEER_PATH
from node.client.addresses import socket_path
from node.client.answers import CONNECTION_ERRORS, Answer, Unanswered, Unreachable, reason
from node.client.connections import SOCKET_PATH, Queue
from node.client.transport import Transport

if TYPE_CHECKING:
    from node.api.upload import Upload


WATCH_PATH: Final = "/raft/watch"
MARGIN_S: Final = 2.0
"""The client waits this much longer than the daemon, so that it receives the daemon's answer."""
_DAEMON_SHARE: Final = 0.5
"""The part of the remaining time that a daemon gets if there is a next one."""
_READ_SHARE: Final = 0.6
"""After this part of the remaining time, a read goes to the next daemon. It exceeds the daemon's part."""
_MIN_ATTEMPT_S: Final = 0.01
_PLAIN_ROUTE_S: Final = 1.0
"""A daemon that lacks ``KEEP_NAMES_PATH`` is not asked again for this long. No daemon starts in less."""
_NOT_SENT: Final = (httpx.ConnectError, httpx.ConnectTimeout, httpx.PoolTimeout)


@dataclass(frozen=True, slots=True)
class Call:
    """A request, with its time limits. Every method but GET is a change."""

    method: str
    path: str
    query: Mapping[str, str] = field(default_factory=dict)
    body: bytes | Upload | None = None
    content_type: str = ""
    timeout_s: float = limits.CLUSTER_CALL_S
    """Until the answer of some daemon begins. An answer that is no list must also end by then."""
    pause_s: float | None = None
    """For a list or a file: the longest silence of the daemon once it answers."""
    daemon_s: float | None = None
    """The most that a daemon may wait for the leader, which is sent as ``?timeout=``."""
    go_refusal: str = ""
    """The message with which a Go daemon refuses the call, because it lacks the feature."""
    headers: Mapping[str, str] = field(default_factory=dict)
    is_for_first: bool = False
    """Whether the call concerns one member. It then goes only to the first address that was given."""
    is_probe: bool = False
    """Whether the call only has the form of a change, and cannot change the pinset."""
    plain_path: str = ""
    """Takes the place of ``path`` at a daemon that keeps no names, unless it is empty."""

    @staticmethod
    def of(method: str, path: str, query: Mapping[str, str] | None, timeout_s: float) -> Call:
        """Return a call that also gives the daemon ``timeout_s``, if the daemon needs a leader for it.

        A daemon that waits for a leader must give up before the client does, and tell the cause.
        """
        query = query or {}
        needs_leader = method != "GET" or query.get("consistency") == "linearizable"
        daemon_s = timeout_s if needs_leader else None
        return Call(method, path, query, timeout_s=timeout_s, daemon_s=daemon_s)

    def keeping_names(self) -> Call:
        """Return this pin, upload or list with the route that keeps the names of pins."""
        needs_python = self.path.startswith("/raft/") or KEEP_NAMES in self.query
        # ``ListRequests`` edits the pins of a Go daemon one by one.
        needs_python |= KEEP_OPTIONS in self.query and self.path != "/pins"
        return replace(
            self,
            path=KEEP_NAMES_PATH + self.path.removeprefix("/raft"),
            query={KEEP_NAMES: "false", **self.query},
            plain_path="" if needs_python else self.path,
        )

    @property
    def queue(self) -> Queue:
        """The queue in which the call waits."""
        if not isinstance(self.body, bytes | None):
            return Queue.UPLOAD
        if self.path in {"/pins", f"{KEEP_NAMES_PATH}/pins"} and self.method != "GET":
            return Queue.BULK
        if self.pause_s is not None:
            return Queue.WATCH if self.path == WATCH_PATH else Queue.STREAM
        return Queue.READ if self.method == "GET" else Queue.CHANGE


class _NotInSync(Unavailable):
    """A daemon answered from a pinset that may be old."""


class Misdirected(Unavailable):
    """Another peer than the expected one has the address."""


def is_out_of_sync(response: httpx.Response) -> bool:
    """Tell whether the daemon has answered from a pinset that may be old."""
    return bool(response.headers.get("X-Raft-In-Sync") == "false")


def pin_path(item: str) -> str:
    """Return the API's path for a CID, or for an IPFS path such as ``/ipns/example.org/a``."""
    return f"/pins{quote(item)}" if item.startswith("/") else f"/pins/{quote(item, safe='')}"


class Daemons:
    """The HTTP APIs of some members of one cluster. Any number of calls may run at once."""

    def __init__(
        self,
        urls: Sequence[str],
        transport: type[Transport],
        *,
        basic_auth: tuple[str, str] | None = None,
        trust: ssl.SSLContext | None = None,
        peer_id: str = "",
        advice: Mapping[type[ClusterError], str] | None = None,
        on_response: Callable[[httpx.Response], None] = lambda _: None,
        around_change: Callable[[Call, httpx.Request], AbstractContextManager[None]] | None = None,
    ) -> None:
        """With ``trust``, all URLs use HTTPS. ``advice`` ends the message if all daemons fail.

        The context of ``around_change`` encloses each attempt of a change, and sees its error.
        """
        if trust:
            urls = [re.sub("^http:", "https:", url) for url in urls]
        self._socket_url = "https://localhost" if trust else "http://localhost"
        self.urls = list(dict.fromkeys(urls))
        # Without HTTPS, do not load the system's certificates, which takes 40 ms.
        has_https = any(url.startswith("https:") for url in self.urls)
        self.transport = transport(verify=trust or has_https)
        self._headers = {PEER_HEADER: peer_id} if peer_id else {}
        self._unconfirmed_id = peer_id
        if basic_auth:
            token = base64.b64encode(":".join(basic_auth).encode(errors="surrogateescape"))
            self._headers["Authorization"] = f"Basic {token.decode()}"
        self._advice = advice or {}
        self._on_response = on_response
        self._around_change = around_change
        self._first = 0
        self._plain_until: dict[str, float] = {}
        """Until when each daemon that lacks ``KEEP_NAMES_PATH`` gets the plain routes."""
        self._protecting: set[str] = set()
        """The URLs of the daemons whose writes are known to keep a pin's other names. We probe each once."""
        self._is_closed = False

    @property
    def url(self) -> str:
        """The daemon with which the next call begins."""
        return self.urls[self._first]

    async def aclose(self) -> None:
        """Close the connections. Later calls raise NotDone."""
        self._is_closed = True
        await self.transport.aclose()

    async def fetch[T](self, call: Call, parse: Callable[[Any], T]) -> T:
        """Return the one JSON value in the answer; see :meth:`Answer.whole`."""

        async def read(answer: Answer) -> AsyncGenerator[T]:
            yield await answer.whole(parse)

        [value] = [value async for value in self.stream(call, read)]
        return value

    async def find[T](self, call: Call, parse: Callable[[Any], T]) -> T | None:
        """Return the parsed response to ``call``, or None if the daemon answers with HTTP status 404."""
        try:
            return await self.fetch(call, parse)
        except ClusterError as error:
            if error.status != HTTPStatus.NOT_FOUND:
                raise
        return None

    async def stream[T](
        self, call: Call, read: Callable[[Answer], AsyncGenerator[T]]
    ) -> AsyncGenerator[T]:
        """Yield what ``read`` finds in the first successful answer."""
        deadline = self.transport.now() + call.timeout_s
        is_batch = call.queue is Queue.BULK
        wait_s = limits.MAX_OPERATION_TIMEOUT_S if is_batch else call.timeout_s
        free_place = await self.transport.take_place(call.queue, wait_s)
        if free_place is None:
            raise Unavailable(
                f"nothing was sent: the call waited {wait_s:g} s behind other calls of this "
                "client. Make fewer calls at once" + ("." if is_batch else ", or raise timeout_s.")
            )
        if is_batch:
            deadline = self.transport.now() + call.timeout_s
        try:
            async with aclosing(self._fail_over(call, read, deadline)) as items:
                async for item in items:
                    yield item
        finally:
            free_place()

    async def _fail_over[T](
        self, call: Call, read: Callable[[Answer], AsyncGenerator[T]], deadline: float
    ) -> AsyncGenerator[T]:
        count = len(self.urls)
        order = [0] if call.is_for_first else [(self._first + n) % count for n in range(count)]
        left_s = max(deadline - self.transport.now(), _MIN_ATTEMPT_S)
        failures: dict[str, ClusterError] = {}
        while order:
            index, has_yielded = order.pop(0), False
            url = self.urls[index]
            needs_sync = call.method == "GET" and bool(order) and url not in failures
            attempt = self._ask_by_route(
                url, call, read, left_s, is_last=not order, needs_sync=needs_sync
            )
            try:
                async with aclosing(attempt):
                    async for item in attempt:
                        if not has_yielded:
                            self._first, has_yielded = index, True
                        yield item
            except (Unavailable, Unsupported, OutcomeUnknown) as error:
                if not isinstance(error, Unsupported):
                    self._first = (index + 1) % count
                if has_yielded or (call.method != "GET" and not isinstance(error, NotDone)):
                    raise
                failures[url] = error
                if isinstance(error, _NotInSync):
                    order.append(index)
            else:
                self._first = index
                return
            left_s = deadline - self.transport.now()
            if left_s < _MIN_ATTEMPT_S or not getattr(call.body, "can_restart", True):
                break
        raise self._summary(failures)

    async def _ask_by_route[T](
        self,
        url: str,
        call: Call,
        read: Callable[[Answer], AsyncGenerator[T]],
        left_s: float,
        **turn: bool,
    ) -> AsyncGenerator[T]:
        """Do as :meth:`_ask`, and obey invariants 9 and 10."""
        now = self.transport.now
        deadline = now() + left_s
        await self._check_peer(url, left_s, **turn)

        def ask(call: Call) -> aclosing[AsyncGenerator[T]]:
            left_s = max(deadline - now(), _MIN_ATTEMPT_S)
            return aclosing(self._ask(url, call, read, left_s, **turn))

        if not call.plain_path or now() >= self._plain_until.get(url, -math.inf):
            try:
                if call.query.get(KEEP_NAMES) == "false":
                    await self._check_route(url, call, left_s, **turn)
                async with ask(call) as items:
                    async for item in items:
                        yield item
            except Unsupported as error:
                if not (call.plain_path and error.status == HTTPStatus.NOT_FOUND):
                    raise
                self._plain_until[url] = now() + _PLAIN_ROUTE_S
                self._protecting.discard(url)
                if not getattr(call.body, "can_restart", True):
                    raise
            else:
                return
        query = {key: value for key, value in call.query.items() if key != KEEP_NAMES}
        async with ask(replace(call, path=call.plain_path, query=query)) as items:
            async for item in items:
                yield item

    async def _check_peer(self, url: str, left_s: float, **turn: bool) -> None:
        """Raise ``Misdirected`` unless the expected peer answers at ``url``."""
        if not self._unconfirmed_id:
            return

        async def ask(path: str, read: Callable[[Answer], AsyncGenerator[object]]) -> object:
            async with aclosing(self._ask(url, Call("GET", path), read, left_s, **turn)) as items:
                return await anext(items, None)

        async def read_id(answer: Answer) -> AsyncGenerator[object]:
            yield await answer.whole(itemgetter("id"))

        try:
            await ask(PEER_PATH, _nothing)
        except ClusterError as error:
            if error.status not in {HTTPStatus.NOT_FOUND, HTTPStatus.MISDIRECTED_REQUEST}:
                raise
            # A daemon that lacks the path ignores the header, too.
            is_asked = error.status == HTTPStatus.NOT_FOUND
            if not is_asked or await ask("/id", read_id) != self._unconfirmed_id:
                raise Misdirected(f"another peer answers at {url}, so nothing was sent") from None
        self._unconfirmed_id = ""

    async def _check_route(self, url: str, call: Call, left_s: float, **turn: bool) -> None:
        """Raise ``Unsupported`` before a write that the daemon cannot protect. A pipe is sent only once."""
        is_upload = call.queue is Queue.UPLOAD
        # With these query parameters, a daemon of 0.8 can shorten the expiry of an existing name,
        # or add a name where the caller asked to edit one.
        risky = {"pin-update", KEEP_OPTIONS, *["expire-in"] * is_upload}.intersection(call.query)
        if url in self._protecting or not (is_upload or risky):
            return
        probe = Call("GET", f"{KEEP_NAMES_PATH}/add")
        left_s = min(left_s, limits.CLUSTER_CALL_S)
        try:
            async with aclosing(self._ask(url, probe, _nothing, left_s, **turn)) as items:
                await anext(items, None)
        except ClusterError as error:
            if error.status != HTTPStatus.METHOD_NOT_ALLOWED:
                raise
            if risky:
                raise Unsupported(
                    f"the daemon runs release 0.8, where {min(risky)} can harm an earlier pin. Upgrade it"
                ) from None
        else:
            self._protecting.add(url)

    async def _ask[T](
        self,
        url: str,
        call: Call,
        read: Callable[[Answer], AsyncGenerator[T]],
        left_s: float,
        *,
        is_last: bool,
        needs_sync: bool,
    ) -> AsyncGenerator[T]:
        """Send ``call`` to one daemon."""
        if self._is_closed:
            raise NotDone("the client is closed")
        share_s = left_s if is_last else left_s * _DAEMON_SHARE
        if call.method == "GET" and not is_last:
            wait_s = left_s * _READ_SHARE
        else:  # To give up on a change would only make its outcome unknown.
            wait_s = left_s + (MARGIN_S if call.daemon_s else 0)
        deadline = self.transport.now() + wait_s
        request = self._request(url, call, share_s)
        # httpx looks these up anew for the head and for the body of the response.
        timeouts = request.extensions["timeout"] = {
            **dict.fromkeys(("connect", "pool"), min(share_s, limits.CLIENT_CONNECT_S)),
            **dict.fromkeys(("write", "read"), min(wait_s, limits.CLIENT_UPLOAD_S)),
        }

        def limit_read() -> None:
            rest_s = max(deadline - self.transport.now(), _MIN_ATTEMPT_S)
            timeouts["read"] = call.pause_s or min(rest_s, limits.CLIENT_UPLOAD_S)

        if call.body is not None and not isinstance(call.body, bytes):
            request.stream = _UploadStream(call.body, limit_read)
        around = self._around_change if call.method != "GET" and not call.is_probe else None
        try:
            with around(call, request) if around else nullcontext():
                async with self.transport.send(request, wait_s) as (response, chunks):
                    if needs_sync and is_out_of_sync(response):
                        raise _NotInSync(f"the daemon at {url} is not in sync")
                    self._on_response(response)
                    limit_read()
                    answer = Answer(
                        url, request, response, chunks, lambda: self.transport.now() > deadline
                    )
                    if not response.is_success:
                        raise await answer.failure(call.path, call.go_refusal)
                    async with aclosing(read(answer)) as items:
                        async for item in items:
                            yield item
        except CONNECTION_ERRORS as error:
            raise self._lost(url, call, error) from error

    def _request(self, url: str, call: Call, share_s: float) -> httpx.Request:
        query = dict(call.query)
        if call.daemon_s:
            daemon_s = max(min(call.daemon_s, share_s), _MIN_ATTEMPT_S)
            query["timeout"] = f"{round(daemon_s, 3):f}s"  # The daemon's errors show this number.
        headers = self._headers | ({"Content-Type": call.content_type} if call.content_type else {})
        headers |= call.headers
        path = socket_path(url)
        try:
            return httpx.Request(
                call.method,
                (self._socket_url if path else url) + call.path,
                params=query,
                headers=headers,
                content=call.body,
                extensions={SOCKET_PATH: path},
            )
        except (httpx.InvalidURL, UnicodeError) as error:
            raise InvalidRequest(f"the arguments do not fit into a URL: {error}") from error

    def _lost(self, url: str, call: Call, error: Exception) -> ClusterError:
        """Return the error after a lost connection; a change that was sent may be done."""
        if call.method != "GET" and not isinstance(error, _NOT_SENT):
            if not isinstance(call.body, bytes | None) and call.body.is_cut_off:
                return Unavailable(
                    f"the upload to {url} broke off ({reason(error)}); nothing is pinned. If the "
                    f"input pauses for the limit of {limits.STALLED_CLIENT_S:g} s, write it to a file first."
                )
            return OutcomeUnknown(
                f"no answer from {url} ({reason(error)}). The operation may or may not be done; "
                "check before you repeat it."
            )
        if isinstance(error, httpx.ReadTimeout):
            return Unanswered(
                f"the daemon at {url} accepted the connection, but its answer timed out"
            )
        return Unreachable(f"no daemon answers at {url} ({reason(error)})")

    def _summary(self, failures: Mapping[str, ClusterError]) -> ClusterError:
        """Return the failure that tells most about the cluster, with the messages of all daemons."""
        errors = list(failures.values())
        chosen = min(errors, key=lambda e: (isinstance(e, Unreachable), isinstance(e, Unsupported)))
        texts = [str(e) if url in str(e) else f"{url}: {e}" for url, e in failures.items()]
        message = "; ".join(texts) if len(texts) > 1 else str(chosen)
        chosen.args = (message + self._advice.get(type(chosen), ""),)
        for error in errors:  # A read is worth repeating if any of the daemons was only busy.
            chosen.causes |= error.causes
        return chosen


@dataclass(frozen=True)
class _UploadStream(httpx.SyncByteStream, httpx.AsyncByteStream):
    """An upload as the body of a request, for both kinds of transport."""

    upload: Upload
    on_end: Callable[[], None]

    def __iter__(self) -> Iterator[bytes]:
        yield from self.upload
        self.on_end()

    def __aiter__(self) -> AsyncIterator[bytes]:
        return aiter(self.upload)  # The async transport ends the wait for the answer by itself.


async def _nothing(_answer: Answer) -> AsyncGenerator[None]:
    yield None


def adopt_path(item: str) -> str:
    """Return the API's path that adopts a CID or an IPFS path."""
    return "/raft/adopt" + pin_path(item).removeprefix("/pins")
