"""Arm and macOS download Kubo's own archive. A server on loopback takes the place of GitHub."""

import hashlib
import io
import os
import tarfile
import threading
from contextlib import nullcontext, suppress
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
import trio

from node import ClusterPeer
from node.errors import NodeError
from node.kubo.builds import BUILDS
from node.kubo.repository import set_up
from tests.support.kubo.stand_in import config_of, script
from tests.support.node.certificates import REFUSALS, from_private_authority
from tests.support.waiting import until

pytestmark = pytest.mark.slow

PROGRAM = script(version="0.43.1").encode()


def archive_of(members):
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w:gz") as archive:
        for name, data in members.items():
            member = tarfile.TarInfo(name)
            member.size = len(data)
            archive.addfile(member, io.BytesIO(data))
    return packed.getvalue()


ARCHIVE = archive_of({"kubo/install.sh": b"exit 1", "kubo/ipfs": PROGRAM})


class Releases(BaseHTTPRequestHandler):
    """Redirects each request, as GitHub does, and then calls the server's ``answer``."""

    def do_GET(self):
        if self.path == "/asset":
            with suppress(ConnectionError):
                self.server.answer(self)
        else:
            self.server.paths.append(self.path)
            self.send(302, Location="/asset")

    def send(self, status, body=b"", **headers):
        self.send_response(status)
        for name, value in headers.items():
            self.send_header(name.replace("_", "-"), value)
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


def pretend(monkeypatch, system):
    monkeypatch.setattr("platform.system", lambda: system.split()[0])
    monkeypatch.setattr("platform.machine", lambda: system.split()[1])


@pytest.fixture
def server(tools, monkeypatch):
    """The server of an Arm Mac's download. The peer expects the hash of ``ARCHIVE``."""
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("no_proxy", "*")
    pretend(monkeypatch, "Darwin arm64")
    build = replace(BUILDS["Darwin arm64"], sha512=hashlib.sha512(ARCHIVE).hexdigest())
    monkeypatch.setattr("node.kubo.program.BUILDS", {"Darwin arm64": build})
    with ThreadingHTTPServer(("127.0.0.1", 0), Releases) as server:
        server.paths, server.answer = [], lambda request: request.send(200, ARCHIVE)
        url = f"http://127.0.0.1:{server.server_port}"
        monkeypatch.setattr("node.kubo.builds.RELEASES_URL", url)
        thread = threading.Thread(target=server.serve_forever, args=[0.01])
        thread.start()
        yield server
        server.shutdown()
        thread.join()


def test_only_the_program_of_the_archive_is_installed(tmp_path, server):
    config, told = config_of(tmp_path / "peer"), []

    program = set_up(config, told.append)

    assert (config.folder.kubo / "ipfs", PROGRAM) == (program, program.read_bytes())
    assert ["ipfs", "repo"] == sorted(path.name for path in config.folder.kubo.iterdir())
    assert program == set_up(config, pytest.fail)
    assert "installing Kubo 0.43.1 from GitHub" in told[0]


@pytest.mark.parametrize(
    ("system", "name"),
    [
        ("Linux aarch64", "linux-arm64"),
        ("Darwin arm64", "darwin-arm64"),
        ("Darwin x86_64", "darwin-amd64"),
    ],
)
def test_each_platform_asks_for_its_archive_and_unpacks_no_other(
    tmp_path, server, monkeypatch, system, name
):
    pretend(monkeypatch, system)
    monkeypatch.setattr("node.kubo.program.BUILDS", BUILDS)
    monkeypatch.setattr("tarfile.open", lambda *_: pytest.fail("the archive was opened"))

    with pytest.raises(NodeError, match="wrong SHA-512"):
        set_up(config_of(tmp_path / "peer"), str)
    assert [f"/v0.43.1/kubo_v0.43.1_{name}.tar.gz"] == server.paths
    assert [] == list((tmp_path / "peer").iterdir())


def send_without_end(request):
    request.send(200)
    while True:
        request.wfile.write(bytes(1 << 20))


@pytest.mark.parametrize(
    ("answer", "cause"),
    [
        (lambda request: request.send(404), "404: Not Found"),
        (lambda request: request.send(200, b"<html>Log in first</html>"), "wrong SHA-512"),
        (
            lambda request: request.send(200, b"cut", Content_Length="9"),
            "ended 6 bytes before the end",
        ),
        (lambda request: request.send(302, Location="/asset"), "infinite loop"),
        (send_without_end, "has more than 200000000 bytes"),
    ],
)
def test_failed_download_names_its_cause_and_can_be_repeated(tmp_path, server, answer, cause):
    config, working = config_of(tmp_path / "peer"), server.answer
    server.answer = answer

    with pytest.raises(NodeError, match=f"from GitHub. Check the network.*The cause: .*{cause}"):
        set_up(config, str)
    assert [] == list((tmp_path / "peer").iterdir())
    server.answer = working
    assert PROGRAM == set_up(config, str).read_bytes()


def test_variables_that_do_not_apply_do_not_stop_the_download(tmp_path, server, monkeypatch):
    monkeypatch.setenv("no_proxy", "127.0.0.1,fd00::/8,[::1]")
    monkeypatch.setenv("all_proxy", "socks://127.0.0.1:1")
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "missing"))

    assert PROGRAM == set_up(config_of(tmp_path / "peer"), str).read_bytes()


@pytest.mark.parametrize("fault", ["", *REFUSALS])
def test_private_authority_is_accepted_and_its_certificates_are_checked(
    tmp_path, server, monkeypatch, fault
):
    def accept_with_tls():
        connection, address = server.socket.accept()
        return tls.wrap_socket(connection, server_side=True), address

    tls, server.get_request = from_private_authority(tmp_path, fault), accept_with_tls
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "authority.pem"))
    monkeypatch.setattr("node.kubo.builds.RELEASES_URL", f"https://127.0.0.1:{server.server_port}")

    with pytest.raises(NodeError, match=REFUSALS[fault]) if fault else nullcontext():
        assert PROGRAM == set_up(config_of(tmp_path / "peer"), str).read_bytes()


def test_download_uses_the_proxy_that_the_error_advises(tmp_path, server, monkeypatch):
    monkeypatch.setattr("node.kubo.builds.RELEASES_URL", "https://127.0.0.1:1")
    monkeypatch.setenv("HTTPS_PROXY", f"http://127.0.0.1:{server.server_port}")
    monkeypatch.delenv("no_proxy")

    # The test's server answers 501 to CONNECT, so that status shows that it was used as the proxy.
    with pytest.raises(NodeError, match=r"HTTPS_PROXY.*Tunnel connection failed: 501"):
        set_up(config_of(tmp_path / "peer"), str)


async def test_cancelled_open_ends_a_stalled_download(tmp_path, server):
    async def open_peer():
        async with ClusterPeer.open(tmp_path / "peer", ipfs="managed"):
            pytest.fail("the download never ends")

    def stall(request):
        request.send(200, ARCHIVE[:10])
        events.append("stalled")
        with suppress(ConnectionError):
            request.rfile.read()
        events.append("closed")

    events, server.answer = [], stall
    async with trio.open_nursery() as nursery:
        nursery.start_soon(open_peer)
        await trio.to_thread.run_sync(until, lambda: events)
        nursery.cancel_scope.cancel()

    assert not (tmp_path / "peer").exists()
    await trio.to_thread.run_sync(until, lambda: "closed" in events)
