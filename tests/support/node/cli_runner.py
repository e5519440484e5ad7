"""Running a command line in this process, against a fake peer behind a real HTTP server."""

import io
import json
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

import pytest
import trio

from node.cli.main import main
from node.content.cluster_pins import Amend
from node.http.rest.app import build_app
from node.http.server.server import APIServer
from pinstate.pin import Pin
from pinstate.state import PinState
from tests.support.node.fakes import (
    FakeClusterPins,
    FakeConsensus,
    FakeDirectory,
    FakeTracker,
    api_config,
    fake_backend,
)


class Ran(NamedTuple):
    code: int
    out: str
    err: str


Run = Callable[..., Ran]


class SyncedPins(FakeClusterPins):
    """The pins of a peer that is always in sync."""

    async def latest_state(self, *, timeout_s: float) -> PinState:
        return self.consensus.pins

    async def pin(
        self, pin: Pin, *, timeout_s: float, amend: Amend | None = None, **_: object
    ) -> Pin:
        amended = amend(pin, self.consensus.pins.get(pin.cid)) if amend else pin
        return await super().pin(amended, timeout_s=timeout_s)


@contextmanager
def serving(
    consensus: FakeConsensus,
    folder: Path,
    directory: FakeDirectory | None = None,
    tracker: FakeTracker | None = None,
    **changes: object,
) -> Iterator[str]:
    config = api_config(folder, **{"listen_multiaddrs": ("/ip4/127.0.0.1/tcp/0",)} | changes)
    server = APIServer.bind(config)
    parts = {"directory": directory or FakeDirectory(), "tracker": tracker or FakeTracker()}
    app = build_app(fake_backend(consensus, config, pins=SyncedPins(consensus), **parts))
    started = threading.Event()
    scope = trio.CancelScope()
    tokens: list[trio.lowlevel.TrioToken] = []

    async def serve() -> None:
        tokens.append(trio.lowlevel.current_trio_token())
        with scope:
            async with trio.open_nursery() as nursery:
                await nursery.start(server.run, app, trio.Event())
                started.set()

    url = server.urls[0]
    thread = threading.Thread(target=trio.run, args=(serve,))
    thread.start()
    started.wait(10)
    try:
        yield url
    finally:
        tokens[0].run_sync_soon(scope.cancel)
        thread.join()


def make_folder_of(consensus: FakeConsensus, folder: Path) -> None:
    """Give ``folder`` the ID of the fake peer, so that commands accept that peer as the folder's."""
    (folder / "identity.json").write_text(json.dumps({"id": str(consensus.peer_id)}))


@pytest.fixture
def run(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Run:
    """Run a command line in this process, in a folder of its own."""
    monkeypatch.setenv("RAFT_NODE_PATH", str(tmp_path / "peer"))
    monkeypatch.delenv("CLUSTER_SECRET", raising=False)

    def run_it(*arguments: str, stdin: bytes = b"") -> Ran:
        monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(stdin)))
        with pytest.raises(SystemExit) as ended:
            main(arguments)
        captured = capsys.readouterr()
        return Ran(int(ended.value.code or 0), captured.out, captured.err)

    return run_it
