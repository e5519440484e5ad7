"""An API on a Unix socket: its file, and its clients."""

import fcntl
import gc
import os
import socket
import stat
import warnings
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import replace
from pathlib import Path

import httpx
import pytest

from node import AsyncClusterClient, ClusterClient
from node.config import ServiceJSON
from node.errors import ConfigError, NodeError
from node.http.server.server import APIServer
from tests.support.node.certificates import self_signed
from tests.support.node.cli_runner import Run, make_folder_of, serving
from tests.support.node.fakes import CID_V0, A, FakeConsensus, api_config
from tests.support.node.short_folder import short_folder

__all__ = ["short_folder"]


@pytest.fixture
def path(short_folder: Path) -> Path:
    return short_folder / "a@1,b é.sock"


def bind(path: Path) -> APIServer:
    return APIServer.bind(api_config(path.parent, listen_multiaddrs=(f"/unix{path}",)))


def is_listening(path: Path) -> bool:
    with socket.socket(socket.AF_UNIX) as client:
        return client.connect_ex(str(path)) == 0


def leave_stale(path: Path) -> None:
    socket.create_server(str(path), family=socket.AF_UNIX).close()


# -- the file


def test_socket_of_a_crashed_daemon_is_replaced_and_removed_at_the_end(path: Path) -> None:
    leave_stale(path)

    with closing(bind(path)) as server:
        assert (True, [f"unix://{path}"]) == (is_listening(path), server.urls)

    assert not path.exists()


def test_live_socket_stays_even_if_its_backlog_is_full(path: Path) -> None:
    with socket.create_server(str(path), family=socket.AF_UNIX, backlog=0):
        before = path.stat().st_ino
        for _ in range(3):  # The first probe fills the backlog.
            with pytest.raises(NodeError, match=r"already in use\. Stop the program"):
                bind(path)

        assert before == path.stat().st_ino


@pytest.mark.parametrize("kind", ["file", "folder", "link to a stale socket", "broken link"])
def test_what_is_not_a_socket_stays(path: Path, kind: str) -> None:
    target = path.with_name("target")
    leave_stale(target)
    match kind:
        case "file":
            path.write_text("data")
        case "folder":
            path.mkdir()
        case _:
            path.symlink_to("missing" if kind == "broken link" else target)
    before = path.lstat()

    with pytest.raises(NodeError, match="not a socket has this name"):
        bind(path)

    assert (before.st_ino, before.st_mode) == (path.lstat().st_ino, path.lstat().st_mode)
    assert target.is_socket()


def test_stopping_server_leaves_the_socket_of_its_successor(path: Path) -> None:
    old = bind(path)
    old.bindings[0].socket.close()  # It has stopped to accept, and finishes its requests.

    with closing(bind(path)):
        old.close()
        assert is_listening(path)


def test_socket_that_another_peer_has_only_bound_stays(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.http.server.binding._LOCK_PAUSE_S", 0)
    lock = os.open(path.parent, os.O_RDONLY)
    fcntl.flock(lock, fcntl.LOCK_EX)
    with socket.socket(socket.AF_UNIX) as other:
        other.bind(str(path))
        with pytest.raises(NodeError, match="already in use"):
            bind(path)
        other.listen()
        os.close(lock)

        assert is_listening(path)


def test_failed_start_leaves_no_socket(path: Path) -> None:
    addresses = (f"/unix{path}", f"/unix{path.parent}/missing/api.sock")

    with pytest.raises(NodeError, match=r"missing/api\.sock: No such file or directory"):
        APIServer.bind(api_config(path.parent, listen_multiaddrs=addresses))

    assert not path.exists()


@pytest.mark.parametrize(("umask", "mode"), [(0o022, 0o755), (0o007, 0o770)])
def test_umask_decides_who_may_connect(path: Path, umask: int, mode: int) -> None:
    before = os.umask(umask)
    try:
        with closing(bind(path)):
            assert mode == stat.S_IMODE(path.stat().st_mode)
    finally:
        os.umask(before)


def test_address_that_asks_for_tls_needs_a_certificate(tmp_path: Path) -> None:
    config = api_config(tmp_path, listen_multiaddrs=("/ip4/127.0.0.1/tcp/0/https",))

    with pytest.raises(ConfigError, match="asks for TLS, but there is no certificate"):
        APIServer.bind(config)
    cert, key = self_signed(tmp_path)
    with (
        closing(APIServer.bind(replace(config, ssl_cert_file=cert, ssl_key_file=key))) as server,
        pytest.raises(ConfigError, match="asks for TLS"),
    ):
        server.prepare(config)  # A reload must not switch the encryption off.


# -- clients


@contextmanager
def failing_to_connect() -> Iterator[None]:
    """After a failed connection to a Unix socket, httpcore leaves its own to the garbage collector."""
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", "unclosed <socket.*family=1,", ResourceWarning)
        yield
        gc.collect()


@pytest.mark.slow
@pytest.mark.parametrize("has_tls", [False, True])
def test_client_fails_over_from_one_socket_to_another(path: Path, *, has_tls: bool) -> None:
    cert, key = self_signed(path.parent) if has_tls else (None, None)
    consensus, dead = FakeConsensus(), f"/unix{path.parent}/dead.sock"
    tls = {"ssl_cert_file": cert, "ssl_key_file": key}
    with (
        serving(consensus, path.parent, listen_multiaddrs=(f"/unix{path}",), **tls) as url,
        ClusterClient(dead, url, certificate=cert) as client,
        failing_to_connect(),
    ):
        client.pin(CID_V0)

    assert 1 == len(consensus.pins)


async def test_async_client_reaches_a_socket(path: Path) -> None:
    consensus = FakeConsensus()
    with serving(consensus, path.parent, listen_multiaddrs=(f"/unix{path}",)):
        async with AsyncClusterClient(f"/unix{path}") as client:
            await client.pin(CID_V0)

    assert 1 == len(consensus.pins)


@pytest.mark.slow
def test_commands_find_the_socket_in_service_json(run: Run, path: Path) -> None:
    with serving(FakeConsensus(), path.parent, listen_multiaddrs=(f"/unix{path}",)):
        service = ServiceJSON.default(path.parent / "service.json")
        service.set(("api", "restapi"), "http_listen_multiaddress", f"/unix{path}")
        service.write()
        make_folder_of(FakeConsensus(), path.parent)
        answered = run("-c", str(path.parent), "id")
    with failing_to_connect():
        unanswered = run("--host", f"/unix{path.parent}/other.sock", "id")

    assert (0, True) == (answered.code, A in answered.out), answered.err
    assert f"no daemon answers at unix://{path.parent}/other.sock" in unanswered.err


@pytest.mark.parametrize(("host", "status"), [("restapi", 200), ("evil.example", 403)])
def test_socket_answers_to_invented_names_but_not_to_public_ones(
    path: Path, host: str, status: int
) -> None:
    with (
        serving(FakeConsensus(), path.parent, listen_multiaddrs=(f"/unix{path}",)),
        httpx.Client(transport=httpx.HTTPTransport(uds=str(path), verify=False)) as client,
    ):
        assert status == client.get("http://localhost/id", headers={"host": host}).status_code
