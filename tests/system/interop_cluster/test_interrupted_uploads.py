"""No peer pins an upload that lacks its end. That is why ``add`` can say "not done" after Ctrl-C."""

import os
import signal
import socket
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from node.api.upload import Upload, part_of_bytes
from node.client.transport import BlockingTransport
from tests.support.node.cars import block, car
from tests.support.processes.cluster import PATIENCE_S, Cluster, open_cluster
from tests.support.processes.daemons import Daemon
from tests.support.processes.launcher import RAFT_NODE, launch

pytestmark = pytest.mark.ipfs_cluster


@pytest.fixture(scope="module")
def cluster(network: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with open_cluster(tmp_path_factory.mktemp("cut"), "python go", leader="python") as cluster:
        yield cluster


@pytest.fixture(params=[0, 1], ids=["python", "go"])
def member(cluster: Cluster, request: pytest.FixtureRequest) -> Daemon:
    return cluster.members[request.param]


def _pinset(cluster: Cluster) -> set[str]:
    """Return the leader's pins, which include each change that a member has finished."""
    return cluster.leader().pins()


def _post(member: Daemon, query: str, content_type: str, pieces: list[bytes]) -> None:
    """Send ``pieces`` as HTTP chunks, end the stream, and wait until the peer has handled that."""
    url = urlsplit(member.url)
    head = (
        f"POST /add?stream-channels=false&{query} HTTP/1.1\r\nHost: {url.netloc}\r\nConnection: close\r\n"
        f"Content-Type: {content_type}\r\nTransfer-Encoding: chunked\r\n\r\n"
    )
    with socket.create_connection((url.hostname, url.port), PATIENCE_S) as connection:
        chunks = (b"%x\r\n%s\r\n" % (len(piece), piece) for piece in pieces)
        connection.sendall(head.encode() + b"".join(chunks))
        if pieces[-1]:
            connection.shutdown(socket.SHUT_WR)
        while connection.recv(4096):
            pass


@pytest.mark.parametrize(
    ("query", "count"), [("", 1), ("wrap-with-directory=true", 2), ("format=car", 1)]
)
def test_upload_that_is_cut_after_any_piece_but_the_last_pins_nothing(
    cluster: Cluster, member: Daemon, query: str, count: int
) -> None:
    blocks = [block(os.urandom(1000)) for _ in range(count)]
    parts = [
        part_of_bytes(car(each.cid, each))._replace(name=str(n)) for n, each in enumerate(blocks)
    ]
    upload = Upload(parts, BlockingTransport(verify=False).run_blocking)
    pieces, before = list(upload), _pinset(cluster)

    for length in range(1, len(pieces)):
        _post(member, query, upload.content_type, pieces[:length])
    assert before == _pinset(cluster)

    _post(member, query, upload.content_type, [*pieces, b""])
    cluster.wait_until(lambda: len(_pinset(cluster) - before) == 1, "the whole upload is pinned")


def test_sigint_in_the_second_of_two_roots_is_not_done(
    cluster: Cluster, member: Daemon, tmp_path: Path
) -> None:
    (tmp_path / "file").write_bytes(os.urandom(1_000_000))
    os.mkfifo(tmp_path / "pipe")
    before = _pinset(cluster)

    with (tmp_path / "said").open("w") as said:
        process = launch(
            [*RAFT_NODE, "--host", member.url, "add", "file", "pipe"], said, cwd=tmp_path
        )
    with (tmp_path / "pipe").open("wb", buffering=0) as pipe:
        pipe.write(os.urandom(1_000_000))
        process.send_signal(signal.SIGINT)
        code = process.wait(PATIENCE_S)

    assert (1, before) == (code, _pinset(cluster))
    assert "nothing is pinned" in (tmp_path / "said").read_text()
