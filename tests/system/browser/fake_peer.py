"""A peer that serves the web page, with the overview and the history that a test wants."""

import copy
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any, Final

import trio
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from node.http.application import build_application
from node.http.page.handlers import PageHandlers
from node.http.server.server import APIServer
from node.monitoring.usage import usage_of
from tests.support.node.fakes import api_config

_IDS: Final = (
    "12D3KooWGzh8vQyJvNTuCgLqXQXLNtmvXRbZaK1kdE5VnM8qfA1s",
    "12D3KooWPjceQrSwdWXPyLLeABRXmuqt69Rg3sBYbU1Nft9HyQ6X",
    "12D3KooWH3uVF6wv47WnArKHk5p6cvgCJEb74UTmxztmQDc298L3",
    "12D3KooWQYhTNQdmr3ArTeUHRYzFg94BKyTkoWBDWez9kSCVe2Xo",
)


def member(number: int, **fields: object) -> dict[str, Any]:
    """Return a healthy voter."""
    return {
        "id": _IDS[number - 1],
        "name": f"node-{number}",
        "role": "voter",
        "is_self": False,
        "is_reachable": True,
        "lag_entries": 0,
        "lag_s": 0.0,
        "disk": "ok",
        "ipfs": "ok",
        "problem": "",
        "last_failure": "",
        "last_failure_s": None,
    } | fields


def event(time: str, component: str, text: str, level: str = "info") -> dict[str, str]:
    return {"time": f"2026-12-18T{time}Z", "level": level, "component": component, "text": text}


HEALTHY: Final[dict[str, Any]] = {
    "id": _IDS[0],
    "peername": "node-1",
    "time": "2026-12-18T19:02:11Z",
    "leader": {
        "id": _IDS[1],
        "name": "node-2",
        "term": 7,
        "since": "2026-12-18T16:40:03Z",
        "reason": "elected because node-3 did not respond for 1.2 s",
    },
    "voters": 3,
    "quorum": 2,
    "may_fail": 1,
    "members": [
        member(1, is_self=True),
        member(2, role="leader"),
        member(3, last_failure="connection refused", last_failure_s=7740.0),
    ],
    "pins": {
        "total": 1284,
        "queued": 3,
        "failed": 0,
        "error": "",
        "pinning": [
            {
                "cid": "bafybeigdyrzt5sfp7udm7hu76uh7y26nf3efuylqabf3oclgtqy55fbzdi",
                "name": "photos-2026.tar",
                "blocks": 4210,
            }
        ],
    },
    "copies": {
        "verdict": "safe",
        "reason": "every pin has all its copies",
        "complete": 1284,
        "too_few": 0,
        "none": 0,
        "unknown": 0,
        "new": 0,
        "age_s": 3.2,
        "is_stale": False,
    },
    "writes": {"committed": 90_000, "commit_p99_s": 0.0042, "fsync_p99_s": 0.0011},
    "problems": [],
    "events": [
        event(
            "16:40:03",
            "raft",
            "leader: node-2, term 7; elected because node-3 did not respond for 1.2 s",
        ),
        event("16:40:05", "member", "node-3 does not respond: connection refused", "warning"),
        event("16:52:40", "member", "node-3 responds again after 755 s"),
        event(
            "18:20:09", "ipfs", "no content is pinned at the moment: connection refused", "warning"
        ),
        event("18:20:31", "ipfs", "the IPFS daemon answers again"),
    ],
}

_FULL = "the disk is full; free some space, and it continues by itself"
DEGRADED: Final[dict[str, Any]] = {
    "may_fail": 0,
    "copies": HEALTHY["copies"]
    | {
        "verdict": "degraded",
        "reason": "2 pins have too few copies",
        "complete": 1282,
        "too_few": 2,
    },
    "members": [
        member(1, is_self=True, is_draining=True, ipfs="full"),
        member(2, role="leader"),
        member(3, lag_entries=18_204, lag_s=94.0, disk="full", problem=_FULL),
        member(
            4, name="archive.example.org", role="nonvoter", ipfs="none", lag_entries=3, lag_s=0.004
        ),
    ],
    "pins": HEALTHY["pins"] | {"failed": 2, "error": "the IPFS daemon found no provider in 5 min"},
    "problems": [
        f"node-3: {_FULL}",
        "2 pins failed on this peer: the IPFS daemon found no provider",
    ],
}

NO_QUORUM: Final[dict[str, Any]] = {
    "leader": None,
    "may_fail": -1,
    "copies": HEALTHY["copies"]
    | {"verdict": "unknown", "reason": "the copies cannot be counted without a leader"},
    "members": [
        member(1, is_self=True, lag_entries=None, lag_s=None),
        member(
            2,
            is_reachable=False,
            lag_entries=None,
            lag_s=None,
            disk=None,
            ipfs=None,
            problem="no response for 48 s: connection refused",
        ),
        member(
            3,
            is_reachable=False,
            lag_entries=None,
            lag_s=None,
            disk=None,
            ipfs=None,
            problem="no response for 31 s: no route to host",
        ),
    ],
    "problems": [
        "node-2 and node-3 do not respond. Start their daemons, or check the network between the peers."
    ],
}


def space(
    number: int, limit: int, used: int, pinned: int | None, **fields: object
) -> dict[str, Any]:
    """Return a member with these sizes in MB."""
    sizes = {"limit": limit, "used": used, "free": max(limit - used, 0), "pinned": pinned}
    in_bytes = {f"{name}_bytes": size and size * 10**6 for name, size in sizes.items()}
    return member(number, **in_bytes | {"unsized_pins": None if pinned is None else 0} | fields)


def sample(age_s: float, commits_per_s: float | None, **fields: object) -> dict[str, Any]:
    """Return a sample of a follower. Its ``time`` is ``age_s`` before that of the overview."""
    time = datetime.fromisoformat(HEALTHY["time"]) - timedelta(seconds=age_s)
    return {
        "time": time.isoformat(),
        "age_s": age_s,
        "commits_per_s": commits_per_s,
        "commit_p99_s": None,
        "fsync_p99_s": 0.0011,
    } | fields


FAKE_CLOCK: Final = """
let now = 0;
performance.now = () => now;
const [sleep, request] = [setTimeout, fetch];
window.setTimeout = (call) => sleep(call, 20);
window.fetch = (...parameters) => { now += 1000; return request(...parameters); };
"""
"""For the page: lets a second pass at each request, and starts the next one soon."""


class FakePeer:
    """Serves ``samples`` and ``overview``, or ``failure`` with the status 503."""

    def __init__(self) -> None:
        self.overview = copy.deepcopy(HEALTHY)
        self.failure = ""
        self.samples: list[dict[str, Any]] = []
        self.stop = trio.Event()
        self.url = ""

    async def answer(self, _: Request) -> Response:
        if self.failure:
            return JSONResponse({"code": 503, "message": self.failure}, status_code=503)
        return JSONResponse(self.overview)

    async def usage(self, _: Request) -> Response:
        return JSONResponse(usage_of(self.overview["members"], []).to_json())

    def history(self) -> dict[str, Any]:
        return {"window_s": 300.0, "interval_s": 5.0, "samples": self.samples}


@asynccontextmanager
async def serving(
    folder: Path, routes: Sequence[Route] = (), **settings: object
) -> AsyncIterator[FakePeer]:
    """Serve a peer with the daemon's own HTTP server until the block ends."""
    peer = FakePeer()
    config = api_config(folder, listen_multiaddrs=("/ip4/127.0.0.1/tcp/0",), **settings)
    server = APIServer.bind(config)
    peer.url = server.urls[0]
    routes = [*routes, *PageHandlers(peer.history).routes(), Route("/raft/overview", peer.answer)]
    routes.append(Route("/raft/usage", peer.usage))
    async with trio.open_nursery() as nursery:
        await nursery.start(server.run, build_application(routes, config), peer.stop)
        yield peer
        peer.stop.set()
        server.close()
