"""Blocking requests to any route, with the answers as plain JSON. The commands print these."""

from __future__ import annotations

import json
import math
from collections.abc import AsyncGenerator, Callable, Generator, Iterator, Mapping
from contextlib import closing, contextmanager
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING, Any, Self, cast

import msgspec

from node import limits
from node.api.without_loop import iterate_now, run_now
from node.client.answers import CONNECTION_ERRORS, Answer, reason
from node.client.daemons import MARGIN_S, Call, Daemons

if TYPE_CHECKING:
    from node.api.upload import Upload


@dataclass(frozen=True, slots=True)
class JSONClient:
    """A context manager. Its methods fail over, and raise the errors of ``node.api.errors``."""

    daemons: Daemons
    """With a blocking transport."""
    timeout_s: float

    @property
    def url(self) -> str:
        """The daemon that answered last."""
        return self.daemons.url

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        run_now(self.daemons.aclose())

    def get(self, path: str, params: Mapping[str, str] | None = None) -> dict[str, Any]:
        """Return the JSON object at ``path``."""
        return self._fetch(self._call("GET", path, params), dict)

    def find(self, path: str) -> dict[str, Any] | None:
        """Return the JSON object at ``path``; None if the daemon lacks it, or lacks the route."""
        return run_now(self.daemons.find(self._call("GET", path, None), partial(_of_kind, dict)))

    def get_as[S: msgspec.Struct](self, kind: type[S], path: str, params: Mapping[str, str]) -> S:
        """Return the JSON object at ``path``, which must have the fields of ``kind``."""
        parse: Callable[[object], S] = partial(msgspec.convert, type=kind)
        return run_now(self.daemons.fetch(self._call("GET", path, params), parse))

    def get_list(self, path: str) -> list[Any]:
        """Return the JSON list at ``path``."""
        return self._fetch(self._call("GET", path, None), list)

    def change(
        self,
        method: str,
        path: str,
        params: Mapping[str, str] | None = None,
        *,
        body: Mapping[str, str] | None = None,
    ) -> dict[str, Any]:
        """Send a POST or DELETE request and return the JSON object in the answer, {} for 204."""
        call = self._call(method, path, params)
        if body:
            call = replace(call, body=json.dumps(body).encode(), content_type="application/json")
        return self._fetch(call, dict)

    def pin(self, path: str, params: Mapping[str, str]) -> dict[str, Any]:
        """Pin or adopt a CID, and return the JSON object in the answer."""
        return self._fetch(self._call("POST", path, params).keeping_names(), dict)

    def stream(
        self,
        path: str,
        params: Mapping[str, str] | None = None,
        *,
        method: str = "GET",
        content: bytes | None = None,
        timeout_s: float | None = None,
    ) -> Generator[dict[str, Any]]:
        """Yield the object on each line of the answer.

        ``timeout_s`` limits the time until the answer, and between two parts of it.
        """
        call = self._call(method, path, params)
        timeout_s = timeout_s or self.timeout_s
        pause_s = timeout_s + (MARGIN_S if call.daemon_s else 0)
        call = replace(call, body=content, timeout_s=timeout_s, pause_s=pause_s)
        parse = partial(_of_kind, dict)
        return iterate_now(
            self.daemons.stream(
                call, lambda answer: answer.objects(parse, limits.MAX_CLIENT_ANSWER_BYTES)
            )
        )

    def batches(self, path: str, params: Mapping[str, str]) -> Generator[list[dict[str, Any]]]:
        """Yield the objects of :meth:`stream` in lists, which is faster for a long answer."""
        call = self._call("GET", path, params)
        call = replace(call, pause_s=self.timeout_s + (MARGIN_S if call.daemon_s else 0))
        parse = partial(_of_kind, dict)
        return iterate_now(self.daemons.stream(call, lambda answer: answer.batches(parse)))

    @contextmanager
    def download(
        self, path: str, params: Mapping[str, str], *, timeout_s: float
    ) -> Iterator[tuple[int, Iterator[bytes]]]:
        """Yield the size of the file at ``path``, and its parts. ``timeout_s`` is as for a stream."""
        call = Call("GET", path, params, timeout_s=timeout_s, pause_s=timeout_s)
        with closing(iterate_now(self.daemons.stream(call, _size_and_parts))) as items:
            yield cast("int", next(items)), cast("Iterator[bytes]", items)

    def upload(
        self, path: str, params: Mapping[str, str], body: Upload, *, is_probe: bool = False
    ) -> list[dict[str, Any]]:
        """Send ``body`` in pieces and return the JSON list in the answer. See ``Call`` for ``is_probe``."""
        call = Call(
            "POST", path, params, body, body.content_type, headers=body.headers, timeout_s=math.inf
        )
        return self._fetch(replace(call, is_probe=is_probe).keeping_names(), list)

    def _call(self, method: str, path: str, params: Mapping[str, str] | None) -> Call:
        return Call.of(method, path, params, self.timeout_s)

    def _fetch[T: dict[str, Any] | list[Any]](self, call: Call, kind: type[T]) -> T:
        return run_now(self.daemons.fetch(call, partial(_of_kind, kind)))


def _of_kind[T: dict[str, Any] | list[Any]](kind: type[T], value: object) -> T:
    """Return an object or a list. Go writes an empty one as null."""
    if value is None:
        return kind()
    if not isinstance(value, kind):
        raise ValueError(f"expected a {kind.__name__}")  # noqa: TRY004 - a bad value, not a bad call
    return value


async def _size_and_parts(answer: Answer) -> AsyncGenerator[int | bytes]:
    yield int(answer.response.headers.get("content-length", 0))
    try:
        async for chunk in answer.chunks:
            yield chunk
    except CONNECTION_ERRORS as error:
        raise answer.broken(f"the file from {answer.url} is incomplete: {reason(error)}") from error
