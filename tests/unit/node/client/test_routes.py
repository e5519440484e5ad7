"""A client takes the route that keeps names, and the plain one only at a daemon that lacks the other."""

import random
from contextlib import aclosing, asynccontextmanager
from dataclasses import dataclass, field

import httpx
import pytest

from node import Unsupported
from node.api.without_loop import run_now
from tests.unit.node.client.faulty_daemons import client_of
from tests.unit.node.client.simulation import CIDS, UPLOAD_PATH, World

KEEP = "/raft/keep-names"


@dataclass
class Daemons(World):
    """Each host is a daemon of "go", of "0.8" or of "0.9"."""

    kinds: dict[str, str] = field(default_factory=dict)
    changes: list[tuple[str, str, bytes]] = field(default_factory=list)
    """The host, the path and the body of each change that was applied."""

    @asynccontextmanager
    async def send(self, request: httpx.Request, wait_s: float):
        host, path, body = request.url.host, request.url.path, b"".join(request.stream)
        status, data = 200, b'{"cid": "%s"}' % CIDS[0].encode()
        if self.kinds[host] == "go" and path.startswith(KEEP):
            status, data = 404, b'{"code": 404, "message": "not found"}'
        elif (request.method, path) == ("GET", UPLOAD_PATH):
            status = 405 if self.kinds[host] == "0.8" else 204
            data = b'{"message": "not allowed", "outcome": "not-done"}'
        elif request.method == "POST":
            self.changes.append((host, path, body))
            data = b"[%s]" % data if path.endswith("/add") else data
        async with aclosing(self._chunks(data, "", {})) as chunks:
            yield httpx.Response(status), chunks


def daemons(**kinds: str):
    world = Daemons(random.Random(0), kinds=kinds)
    return world, client_of(world, "".join(kinds))


@pytest.mark.parametrize(("kind", "start"), [("go", ""), ("0.8", KEEP), ("0.9", KEEP)])
def test_pin_and_pipe_take_the_best_route_of_the_daemon(kind, start) -> None:
    world, client = daemons(a=kind)

    run_now(client.add(iter([b"only once"])))
    run_now(client.pin(CIDS[0]))

    assert [f"{start}/add", f"{start}/pins/{CIDS[0]}"] == [path for _, path, _ in world.changes]
    assert b"only once" in world.changes[0][2]


def test_daemon_that_has_replaced_a_go_daemon_gets_the_route_that_keeps_names() -> None:
    world, client = daemons(a="go")
    run_now(client.pin(CIDS[0]))

    world.kinds["a"] = "0.8"
    world.clock_s += 1
    run_now(client.pin(CIDS[0]))

    assert [False, True] == [path.startswith(KEEP) for _, path, _ in world.changes]


def test_go_daemon_that_has_replaced_ours_gets_the_whole_upload() -> None:
    world, client = daemons(a="0.9")
    run_now(client.add(b"first"))

    world.kinds["a"] = "go"
    run_now(client.add(b"second"))

    assert ("/add", True) == (world.changes[1][1], b"second" in world.changes[1][2])


def test_flag_passes_over_a_go_daemon() -> None:
    world, client = daemons(a="go", b="0.8")

    run_now(client.pin(CIDS[0], keep_names=True))

    assert ["b"] == [host for host, _, _ in world.changes]


def test_upload_with_an_expiry_needs_the_flag_at_a_daemon_of_0_8() -> None:
    world, client = daemons(a="0.8")

    with pytest.raises(Unsupported, match=r"release 0\.8"):
        run_now(client.add(b"content", expire_in_s=60))
    assert [] == world.changes
    run_now(client.add(b"content", expire_in_s=60, keep_names=True))

    assert [UPLOAD_PATH] == [path for _, path, _ in world.changes]
