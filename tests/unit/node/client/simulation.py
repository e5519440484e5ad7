"""Daemons with seeded faults behind a transport with a virtual clock. They record what they apply."""

import json
import random
from collections.abc import AsyncIterator, Callable
from contextlib import aclosing, asynccontextmanager
from dataclasses import dataclass, field

import httpx

from node.config.durations import parse_duration
from pinstate.cid import cid_text, raw_sha256_cid

CIDS = [cid_text(raw_sha256_cid(bytes([number]))) for number in range(3)]

NOT_DONE = ("refused", "unroutable", "no_leader", "busy")
"""The daemon does nothing, and the client can know that."""
IN_DOUBT = ("reset", "hangs", "unknown", "go_error", "proxy_error", "later_outcome")
"""The daemon applies the change or not, and the client cannot know which."""
BROKEN = ("cut", "stalls", "garbage")
"""The daemon applies the change, but its answer is useless."""
FAULTS = (*NOT_DONE, *IN_DOUBT, *BROKEN, "invalid", "out_of_sync")

UPLOAD_PATH = "/raft/keep-names/add"
_ERRORS = {
    "no_leader": (503, {"message": "no leader", "outcome": "no-leader"}),
    "busy": (503, {"message": "too many requests", "outcome": "not-done"}),
    "invalid": (400, {"message": "wrong option", "outcome": "not-done"}),
    "unknown": (504, {"message": "no quorum", "outcome": "unknown"}),
    "go_error": (500, {"message": "leadership lost while committing log"}),
    "proxy_error": (503, "Service Unavailable"),
    "later_outcome": (503, {"message": "perhaps", "outcome": "pending"}),
}


@dataclass
class World:
    """The transport of one client."""

    dice: random.Random
    fault_of: Callable[[str], str] = lambda _: ""
    """Returns the fault of a request to this host, or "" for none."""
    clock_s: float = 0.0
    attempts: list[tuple[str, str]] = field(default_factory=list)
    """The host and the fault of each request."""
    applied: list[bytes] = field(default_factory=list)
    """The body of each change that was applied."""
    open_responses: int = 0
    answer: Callable[[httpx.Request, bytes], bytes] = lambda request, _: _success(request)
    """Applies a request with this body, and returns the body of its success."""

    def __call__(self, *, verify: object) -> World:
        return self

    async def take_place(self, queue: object, wait_s: float) -> Callable[[], None]:
        return lambda: None

    @asynccontextmanager
    async def send(self, request: httpx.Request, wait_s: float):
        # The faults are for the upload itself. ``test_routes.py`` covers the question for its route.
        if (request.method, request.url.path) == ("GET", UPLOAD_PATH):
            async with aclosing(self._chunks(b"{}", "", {})) as chunks:
                yield httpx.Response(204), chunks
            return
        fault, timeouts = self.fault_of(request.url.host), request.extensions["timeout"]
        self.attempts.append((request.url.host, fault))
        self.clock_s += 0.001
        if fault == "refused":
            raise httpx.ConnectError("refused")
        if fault == "unroutable":
            self.clock_s += timeouts["connect"]
            raise httpx.ConnectTimeout("")
        body = b"".join(request.stream)
        is_applied = fault in {"", "out_of_sync", *BROKEN} or (
            fault in IN_DOUBT and self.dice.random() < 0.5
        )
        if is_applied and request.method != "GET":
            self.applied.append(body)
        success = self.answer(request, body) if is_applied else b""
        if fault == "reset":
            raise self.dice.choice([httpx.ReadError, httpx.RemoteProtocolError, OSError])("reset")
        takes_s = 1e9 if fault == "hangs" else 0.0
        if fault in {"no_leader", "unknown"}:
            takes_s = parse_duration(request.url.params.get("timeout", "0s"))
        self.clock_s += min(takes_s, timeouts["read"])
        if takes_s > timeouts["read"]:
            raise httpx.ReadTimeout("")
        status, error = _ERRORS.get(fault, (200, None))
        data = json.dumps(error).encode() if error else success
        headers = {"X-Raft-In-Sync": "false"} if fault == "out_of_sync" else {}
        self.open_responses += 1
        try:
            async with aclosing(self._chunks(data, fault, timeouts)) as chunks:
                yield httpx.Response(status, headers=headers), chunks
        finally:
            self.open_responses -= 1

    async def _chunks(self, data: bytes, fault: str, timeouts: dict) -> AsyncIterator[bytes]:
        middle = self.dice.randrange(len(data))
        yield data[:middle]
        if fault == "cut":
            raise httpx.RemoteProtocolError("incomplete chunked read")
        if fault == "stalls":
            self.clock_s += timeouts["read"]
            raise httpx.ReadTimeout("")
        yield b"\0<html>" if fault == "garbage" else data[middle:]

    def now(self) -> float:
        return self.clock_s

    async def sleep(self, seconds: float) -> None:
        self.clock_s += seconds

    async def run_blocking(self, call):
        return call()


def _success(request: httpx.Request) -> bytes:
    if request.url.path == "/allocations":
        return b"".join(json.dumps({"cid": cid}).encode() + b"\n" for cid in CIDS)
    pin = {"cid": CIDS[0]}
    return json.dumps([pin] if request.url.path == UPLOAD_PATH else pin).encode()
