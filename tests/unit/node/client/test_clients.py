"""The clients over real connections: to the HTTP API of a fake peer, and to recorded Go answers."""

import json
import os
import socket
import threading
from collections.abc import Iterator
from contextlib import aclosing, nullcontext
from pathlib import Path

import anyio
import pytest

from node import (
    AsyncClusterClient,
    ClusterClient,
    InvalidRequest,
    NotDone,
    NotFound,
    OutcomeUnknown,
    Unavailable,
    Unsupported,
    limits,
)
from node.http.errors import Failure
from raft_over_libp2p import ReadIndexUnsupported
from tests.support.node.certificates import REFUSALS, from_private_authority, self_signed
from tests.support.node.cli_runner import Run, serving
from tests.support.node.fake_daemon import Answer, FakeDaemon, ndjson
from tests.support.node.fakes import CID_V0, CID_V1, A, B, FakeConsensus
from tests.support.node.refusing_port import refusing_port
from tests.unit.node.client.connecting import Connect

PIN = json.dumps({"cid": CID_V0}).encode() + b"\n"


@pytest.fixture
def down() -> Iterator[str]:
    """An address that refuses connections."""
    with refusing_port() as port:
        yield f"127.0.0.1:{port}"


def test_client_changes_and_reads_pins_at_the_daemon_that_answers(
    connect: Connect, down: str, url: str
) -> None:
    client = connect(down, url)
    name = "a&b=c #\u2028ä"

    pin = client.pin(CID_V0, name=name, metadata={"k&": "v="})

    assert (name, {"k&": "v="}) == (pin.name, dict(pin.metadata))
    assert [name, name] == [client.get(CID_V0).name, *(each.name for each in client.pins())]
    assert CID_V0 == client.status(CID_V0).cid
    assert A in [peer.id for peer in client.peers()]
    assert CID_V0 == client.unpin(f"/ipfs/{CID_V0}").cid_text
    assert (None, []) == (client.get(CID_V0), list(client.pins()))
    with pytest.raises(NotFound):
        client.unpin(CID_V0)


@pytest.mark.slow
def test_client_sends_its_password_and_trusts_only_the_given_certificate(
    connect: Connect, consensus: FakeConsensus, tmp_path: Path
) -> None:
    (tmp_path / "other").mkdir()
    (certificate, key), (wrong, _) = self_signed(tmp_path), self_signed(tmp_path / "other")
    tls = {"ssl_cert_file": certificate, "ssl_key_file": key}
    with serving(consensus, tmp_path, basic_auth={"ann": "pä:ss"}, **tls) as url:
        address, login = url.removeprefix("https://"), ("ann", "pä:ss")

        assert connect(address, certificate=certificate, basic_auth=login).get(CID_V0) is None
        with pytest.raises(InvalidRequest, match="unauthorized"):
            connect(address, certificate=certificate).pin(CID_V0)
        with pytest.raises(Unavailable, match="certificate"):
            connect(address, certificate=wrong, basic_auth=login).pin(CID_V0)


@pytest.mark.parametrize("fault", ["", *REFUSALS])
def test_private_authority_is_accepted_and_its_certificates_are_checked(
    connect: Connect,
    consensus: FakeConsensus,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    fault: str,
) -> None:
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "authority.pem"))
    from_private_authority(tmp_path, fault)
    tls = {"ssl_cert_file": tmp_path / "cert.pem", "ssl_key_file": tmp_path / "key.pem"}

    with serving(consensus, tmp_path, **tls) as url:
        with pytest.raises(Unavailable, match=REFUSALS[fault]) if fault else nullcontext():
            connect(url).pin(CID_V0)
        if not fault:
            assert connect(url, certificate=tmp_path / "cert.pem").get(CID_V0)


def test_upload_is_sent_whole_to_the_next_daemon(
    connect: Connect, daemon: FakeDaemon, other: FakeDaemon, tmp_path: Path
) -> None:
    content = os.urandom(limits.CLIENT_UPLOAD_CHUNK_BYTES + 1)
    (tmp_path / "file").write_bytes(content)
    daemon.answers["POST /add"] = Answer(b'{"message": "no IPFS", "outcome": "not-done"}', 503)
    other.answers["POST /add"] = ndjson([{"cid": CID_V1}, {"cid": CID_V0}])
    other.answers[f"GET /allocations/{CID_V0}"] = Answer(PIN)

    assert CID_V0 == connect(daemon.url, other.url).add(tmp_path).cid_text
    assert content in other.requests[0].body


def test_calls_that_go_lacks_are_unsupported_or_go_to_a_python_daemon(
    connect: Connect, daemon: FakeDaemon, other: FakeDaemon
) -> None:
    daemon.answers["POST /peers"] = Answer(b'{"code":400,"message":"error decoding peer_id"}', 400)
    other.answers["POST /raft/leader/transfer"] = ndjson({"leader": B})
    go, address = connect(daemon.url), f"/ip4/127.0.0.1/tcp/1/p2p/{B}"

    for call in (go.transfer_leadership, lambda: go.add_peer(address), lambda: next(go.watch())):
        with pytest.raises(
            Unsupported, match=r"is a Go peer.*needs the address of a Python daemon"
        ):
            call()
    assert B == connect(daemon.url, other.url).transfer_leadership(B)


def test_reads_under_a_go_leader_use_the_copy_of_the_same_daemon(
    daemon: FakeDaemon, other: FakeDaemon
) -> None:
    refusal = ndjson(Failure.of(ReadIndexUnsupported(B)).to_json())._replace(status=503)
    for route in ("GET /allocations", f"GET /allocations/{CID_V0}"):
        daemon.answers[route] = lambda asked: (
            refusal if "consistency" in asked.query else Answer(PIN)
        )

    with ClusterClient(daemon.url, other.url) as client:
        assert [CID_V0, CID_V0] == [pin.cid_text for pin in (client.get(CID_V0), *client.pins())]

    assert [] == other.requests


def test_list_that_breaks_off_raises_after_its_pins(connect: Connect, daemon: FakeDaemon) -> None:
    def cut() -> Iterator[bytes]:
        yield PIN
        raise ConnectionAbortedError

    daemon.answers["GET /allocations"] = lambda _: Answer(cut())
    pins = connect(daemon.url).pins()

    assert CID_V0 == next(pins).cid_text
    with pytest.raises(Unavailable, match="is incomplete"):
        next(pins)


@pytest.mark.parametrize(
    "answer",
    [
        Answer(b"<html>", 404),
        Answer(b"", 302),
        Answer(b"<html>"),
        Answer(b"{}"),
        Answer(b"[" * 10**5),
    ],
    ids=["404", "redirect", "page", "no pin", "nested"],
)
def test_answer_of_another_server_is_no_result(daemon: FakeDaemon, answer: Answer) -> None:
    daemon.answers |= {f"GET /allocations/{CID_V0}": answer, "GET /allocations": answer}

    with ClusterClient(daemon.url) as client:
        for read in (lambda: client.get(CID_V0), lambda: list(client.pins())):
            with pytest.raises(Unavailable):
                read()


def test_answer_above_the_size_limit_is_not_read(daemon: FakeDaemon, monkeypatch) -> None:
    monkeypatch.setattr(limits, "MAX_CLIENT_ANSWER_BYTES", 10)

    with ClusterClient(daemon.url) as client, pytest.raises(OutcomeUnknown, match="larger than"):
        client.pin(CID_V0)


def test_read_gives_up_on_a_silent_daemon(connect: Connect) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent, pytest.raises(Unavailable):
        connect(f"127.0.0.1:{silent.getsockname()[1]}").status(CID_V0, timeout_s=0.05)


def test_change_whose_answer_is_lost_is_unknown_and_not_sent_again(
    connect: Connect, daemon: FakeDaemon, other: FakeDaemon
) -> None:
    def hang_up(_: object) -> Answer:
        raise ConnectionAbortedError

    daemon.answers[f"POST /pins/{CID_V0}"] = hang_up

    with pytest.raises(OutcomeUnknown):
        connect(daemon.url, other.url).pin(CID_V0)

    assert (1, 0) == (len(daemon.requests), len(other.requests))


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
def test_cancelled_list_frees_its_connection(daemon: FakeDaemon, backend: str, caplog) -> None:
    is_over = threading.Event()

    def endless() -> Iterator[bytes]:
        yield PIN
        is_over.wait(10)

    async def main() -> None:
        async with AsyncClusterClient(daemon.url) as client:
            with anyio.CancelScope() as scope:
                async with aclosing(client.pins()) as pins:
                    async for _ in pins:
                        scope.cancel()
                        await anyio.sleep_forever()
            [used] = client._daemons.transport._connections.all()
            assert [] == used._pool.connections

    daemon.answers["GET /allocations"] = lambda _: Answer(endless())
    anyio.run(main, backend=backend)
    is_over.set()

    assert [] == caplog.messages


def test_closed_client_sends_nothing(daemon: FakeDaemon) -> None:
    with ClusterClient(daemon.url) as client:
        pass

    with pytest.raises(NotDone, match="closed"):
        client.pin(CID_V0)


@pytest.mark.parametrize(
    ("address", "options"),
    [
        *((each, {}) for each in ("", "a..b", "a:99999", "http://a?b", "a,b", "ann:pass@a", ["a"])),
        ("a", {"basic_auth": "ann:pass"}),
        ("a", {"certificate": os.devnull}),
        ("a", {"timeout_s": 0}),
    ],
)
def test_client_refuses_a_wrong_argument(address: str, options: dict) -> None:
    with pytest.raises(InvalidRequest):
        ClusterClient(address, **options)


def test_command_tries_each_address_of_host(
    run: Run, down: str, daemon: FakeDaemon, url: str
) -> None:
    ran = run("--host", f"{down},{daemon.url}, {url}", "status", "--json")

    assert (0, A) == (ran.code, json.loads(ran.out)["leader"]["id"])


@pytest.mark.parametrize("command", ["pin leftovers --remove --force", "ipfs gc --local"])
def test_command_that_changes_only_the_contacted_peer_takes_one_address(
    run: Run, down: str, daemon: FakeDaemon, command: str
) -> None:
    ran = run("--host", f"{down},{daemon.url}", *command.split())

    assert (2, []) == (ran.code, daemon.requests)
