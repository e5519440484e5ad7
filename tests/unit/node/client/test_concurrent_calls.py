"""Many calls of one client at once, and clients in forked processes."""

import json
import multiprocessing
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import anyio
import pytest

from node import AsyncClusterClient, BlockingClusterPeer, ClusterClient, NotDone, Unavailable
from node.client.connections import PLACES, Queue
from tests.support.long_cases import first_in_ci
from tests.support.node.embedded_peers import cid, local
from tests.unit.node.client.connecting import Connect

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")]

HELD = cid("held")


class Echo(ThreadingHTTPServer):
    """Answers with the pin of the CID in the path. The answer for ``HELD`` waits for ``release``."""

    request_queue_size = 256

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"127.0.0.1:{self.server_port}"
        self.seen: list[str] = []
        self.holding, self.release = threading.Event(), threading.Event()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    wbufsize = -1

    def do_POST(self) -> None:
        wanted = self.path.partition("?")[0].rpartition("/")[2]
        self.server.seen.append(wanted)
        if wanted == HELD:
            self.server.holding.set()
            self.server.release.wait(60)
        body = json.dumps({"cid": wanted}).encode()
        self.send_response_only(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self) -> None:
        self.do_POST()


@pytest.fixture
def echo() -> Iterator[Echo]:
    with Echo() as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield server
        server.release.set()
        server.shutdown()


def succeeds_in_child(job) -> bool:
    child = multiprocessing.get_context("fork").Process(target=job)
    child.start()
    child.join(60)
    child.kill()
    return child.exitcode == 0


@pytest.mark.parametrize("backend", first_in_ci(1, ["asyncio", "trio"]))
def test_thousand_concurrent_calls_get_their_own_answers(echo: Echo, backend: str) -> None:
    answers = {}

    async def pin(client: AsyncClusterClient, wanted: str) -> None:
        answers[wanted] = (await client.pin(wanted)).cid_text

    async def main() -> None:
        async with AsyncClusterClient(echo.url) as client, anyio.create_task_group() as tasks:
            for number in range(1000):
                tasks.start_soon(pin, client, cid(number))

    anyio.run(main, backend=backend)
    assert {cid(number): cid(number) for number in range(1000)} == answers


def test_call_that_times_out_in_its_queue_is_not_sent_and_blocks_no_other_kind(
    echo: Echo, connect: Connect, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(PLACES, Queue.CHANGE, 1)
    client = connect(echo.url)
    with ThreadPoolExecutor() as pool:
        held = pool.submit(client.pin, HELD)
        assert echo.holding.wait(60)
        with pytest.raises(Unavailable, match="nothing was sent"):
            client.pin(cid("late"), timeout_s=0.05)
        assert cid("read") == client.get(cid("read")).cid_text
        echo.release.set()
        assert HELD == held.result().cid_text
    client.pin(cid("next"))
    assert [HELD, cid("read"), cid("next")] == echo.seen


def test_child_that_is_forked_during_a_call_has_its_own_connections_and_places(
    echo: Echo, monkeypatch: pytest.MonkeyPatch
) -> None:
    def job() -> None:
        assert cid("child") == client.pin(cid("child"), timeout_s=30).cid_text
        client.close()

    monkeypatch.setitem(PLACES, Queue.CHANGE, 1)
    with ClusterClient(echo.url) as client, ThreadPoolExecutor() as pool:
        held = pool.submit(client.pin, HELD)
        assert echo.holding.wait(60)
        client.get(cid("idle"))
        assert succeeds_in_child(job)
        echo.release.set()
        assert HELD == held.result().cid_text
        assert cid("parent") == client.get(cid("parent")).cid_text


def test_embedded_peer_refuses_a_forked_child_and_serves_its_client(tmp_path: Path) -> None:
    def job() -> None:
        for call in (lambda: peer.pin(cid(1)), lambda: next(peer.watch())):
            with pytest.raises(NotDone, match="forked child"):
                call()
        with closing(ClusterClient(peer.api_url)) as client:
            client.pin(cid(2))

    with BlockingClusterPeer.open(tmp_path, **local(api="/ip4/127.0.0.1/tcp/0")) as peer:
        assert succeeds_in_child(job)
        assert [cid(2)] == [pin.cid_text for pin in peer.pins()]
