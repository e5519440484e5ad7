"""A Go peer with unusual settings is migrated and can start, or is refused before anything changes."""

import json
import socket
import socketserver
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from threading import Thread
from typing import Any

import pytest

from node.config import Folder, load_config
from node.daemon.preflight import check_start
from node.embedding.stored_peer import StoredPeer
from node.http.services import bind_servers
from tests.support.node.certificates import self_signed
from tests.support.node.cli_runner import Run
from tests.support.node.go_service import go_service, patched
from tests.unit.node.migration.go_folder import CLUSTER, GO_ID, LEADER_ID, look, make_go_peer

_FREE = {"http_listen_multiaddress": "/ip4/127.0.0.1/tcp/0"}
_NO_ANSWER = "/ip4/127.0.0.1/tcp/1"
_ALONE = {
    "cluster": {"listen_multiaddress": "/ip4/127.0.0.1/tcp/0"},
    "api": {"restapi": _FREE, "pinsvcapi": _FREE, "ipfsproxy": None},
    "ipfs_connector": {"ipfshttp": {"node_multiaddress": ""}},
}


def _go_peer(tmp_path: Path, patch: dict[str, Any]) -> Path:
    folder = make_go_peer(tmp_path / "go", CLUSTER / "raft-folder-log-only")
    (folder / "service.json").write_text(json.dumps(patched(go_service(_ALONE), patch)))
    return folder


def _migrate(run: Run, folder: Path, target: Path | None = None) -> tuple[str, StoredPeer]:
    """Return what the command said, and what the daemon reads at its start."""
    ran = run("migrate", "from-go", str(folder), "-c", str(target or folder))
    assert 0 == ran.code, ran.err
    return ran.out + ran.err, StoredPeer.read(load_config(Folder(target or folder), {}), {})


def _kubo_at(address: str) -> dict[str, Any]:
    return {"ipfs_connector": {"ipfshttp": {"node_multiaddress": address}}}


class _Kubo(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        body = json.dumps({"ID": LEADER_ID, "Addresses": []}).encode()
        self.send_response_only(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


@contextmanager
def _serving(server: socketserver.TCPServer) -> Iterator[socketserver.TCPServer]:
    with server:
        thread = Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield server
        finally:
            server.shutdown()
            thread.join()


@pytest.fixture
def sockets() -> Iterator[str]:
    """A folder whose path is short enough for sockets."""
    with tempfile.TemporaryDirectory() as folder:
        yield folder


@pytest.mark.slow
def test_absent_pinning_service_stays_off(run: Run, tmp_path: Path) -> None:
    patch = {
        "api": {"pinsvcapi": None, "restapi": {"basic_auth_credentials": {"admin": "example"}}}
    }

    _, peer = _migrate(run, _go_peer(tmp_path, patch))

    assert () == peer.config.pinning_service.listen_multiaddrs


@pytest.mark.slow
@pytest.mark.parametrize("usable", [["/ip4/127.0.0.1/tcp/9096"], []])
def test_address_that_the_machine_lacks_is_skipped_unless_it_is_the_only_one(
    run: Run, tmp_path: Path, usable: list[str]
) -> None:
    lacking = "/ip4/192.0.2.1/tcp/9096"
    folder = Folder(_go_peer(tmp_path, {"cluster": {"listen_multiaddress": [lacking, *usable]}}))

    said, _ = _migrate(run, folder.path)

    config, _ = check_start(folder, {}, partial(load_config, folder, {}))
    assert (usable or [lacking]) == list(config.cluster.listen_multiaddrs)
    assert f"{lacking} in cluster.listen_multiaddress" in said
    assert (not usable) == ("would not start now" in said)


@pytest.mark.slow
def test_absent_allocator_uses_free_space(run: Run, tmp_path: Path) -> None:
    patch = {"allocator": None, "informer": {"tags": None, "pinqueue": None}}

    assert ("freespace",) == _migrate(run, _go_peer(tmp_path, patch))[1].config.metrics.allocate_by


@pytest.mark.slow
def test_retired_keys_are_named_in_one_warning(run: Run, tmp_path: Path) -> None:
    patch = {
        "cluster": {"ipfs_sync_interval": "2m10s"},
        "monitor": {"pubsubmon": {"failure_threshold": 3}},
    }

    said, peer = _migrate(run, _go_peer(tmp_path, patch))

    assert 1 == said.count("no effect")
    for name in ("cluster.ipfs_sync_interval", "monitor.pubsubmon.failure_threshold"):
        assert (True, True) == (name in said, name in peer.config.without_effect)


@pytest.mark.slow
def test_unpin_disable_and_follower_mode_are_obeyed(run: Run, tmp_path: Path) -> None:
    patch = {
        "ipfs_connector": {"ipfshttp": {"unpin_disable": True}},
        "cluster": {"follower_mode": True},
    }

    config = _migrate(run, _go_peer(tmp_path, patch))[1].config

    assert (True, True) == (config.ipfs.unpin_disable, config.cluster.follower_mode)


@pytest.mark.slow
def test_kubo_is_asked_at_its_socket(run: Run, tmp_path: Path, sockets: str) -> None:
    with _serving(socketserver.UnixStreamServer(f"{sockets}/kubo.sock", _Kubo)):
        said, _ = _migrate(run, _go_peer(tmp_path, _kubo_at(f"/unix{sockets}/kubo.sock")))

    assert "kubo.sock, as before" in said


@pytest.mark.slow
def test_kubo_is_asked_at_an_address_that_ends_in_http(run: Run, tmp_path: Path) -> None:
    with _serving(socketserver.TCPServer(("127.0.0.1", 0), _Kubo)) as kubo:
        address = f"/ip4/127.0.0.1/tcp/{kubo.server_address[1]}/http"
        said, _ = _migrate(run, _go_peer(tmp_path, _kubo_at(address)))

    assert f"pinned on the IPFS daemon at {address}, as before" in said


@pytest.mark.slow
def test_kubo_that_does_not_answer_is_a_warning(run: Run, tmp_path: Path, sockets: str) -> None:
    said, _ = _migrate(run, _go_peer(tmp_path, _kubo_at(f"/unix{sockets}/kubo.sock")))

    assert "stores no content until its IPFS daemon answers" in said
    assert "as before" not in said


@pytest.mark.slow
def test_api_on_a_socket_can_listen(run: Run, tmp_path: Path, sockets: str) -> None:
    patch = {"api": {"restapi": {"http_listen_multiaddress": f"/unix{sockets}/cluster.sock"}}}

    said, peer = _migrate(run, _go_peer(tmp_path, patch))

    assert "would not start" not in said
    with bind_servers(peer.config), socket.socket(socket.AF_UNIX) as client:
        assert 0 == client.connect_ex(f"{sockets}/cluster.sock")


@pytest.mark.slow
def test_missing_folder_of_a_socket_is_a_warning(run: Run, tmp_path: Path, sockets: str) -> None:
    patch = {"api": {"restapi": {"http_listen_multiaddress": f"/unix{sockets}/run/cluster.sock"}}}

    assert "the daemon would not start now" in _migrate(run, _go_peer(tmp_path, patch))[0]


@pytest.mark.slow
def test_peerstore_with_a_bom_and_a_line_without_id_is_read(run: Run, tmp_path: Path) -> None:
    folder = _go_peer(tmp_path, {})
    lines = f"\ufeff/ip4/127.0.0.1/tcp/21001/p2p/{LEADER_ID}\n/ip4/127.0.0.1/tcp/9196\n"
    (folder / "peerstore").write_text(lines)

    said, peer = _migrate(run, folder)

    assert {LEADER_ID: ("/ip4/127.0.0.1/tcp/21001",)} == peer.peerstore.addresses
    assert "line 2 of peerstore" in said
    assert "line 2 of peerstore" in peer.config.without_effect


@pytest.mark.slow
@pytest.mark.parametrize("is_relay", [True, False])
def test_relay_is_warned_that_traffic_passes_through_it(
    run: Run, tmp_path: Path, is_relay: bool
) -> None:
    said, _ = _migrate(run, _go_peer(tmp_path, {"cluster": {"enable_relay_hop": is_relay}}))

    assert is_relay == ("behind NAT" in said)


@pytest.mark.slow
@pytest.mark.parametrize("target", ["go", "ours"])
def test_api_without_an_address_keeps_the_default_port(
    run: Run, tmp_path: Path, target: str
) -> None:
    folder = _go_peer(tmp_path, {"api": {"restapi": {"http_listen_multiaddress": ""}}})

    _, peer = _migrate(run, folder, tmp_path / target)

    assert ("/ip4/127.0.0.1/tcp/9094",) == peer.config.api.listen_multiaddrs


@pytest.mark.slow
def test_moved_peer_keeps_its_certificate_and_its_peerstore(run: Run, tmp_path: Path) -> None:
    (tmp_path / "tls").mkdir()
    cert, key = (f"../tls/{path.name}" for path in self_signed(tmp_path / "tls"))
    api = {"restapi": {"ssl_cert_file": cert, "ssl_key_file": key}}
    folder = _go_peer(tmp_path, {"api": api, "cluster": {"peerstore_file": "net/peers"}})
    (folder / "net").mkdir()
    (folder / "peerstore").rename(folder / "net/peers")
    (tmp_path / "deeper").mkdir()

    _, peer = _migrate(run, folder, tmp_path / "deeper/ours")

    assert LEADER_ID in peer.peerstore.addresses
    assert peer.config.api.ssl_cert_file.is_file()


def test_all_reasons_are_listed_and_nothing_is_changed(run: Run, tmp_path: Path) -> None:
    restapi = {"http_listen_multiaddress": "/ip4/0.0.0.0/tcp/9094", "basic_auth_creds": {"a": "b"}}
    pinning = {"ssl_cert_file": "missing.pem", "ssl_key_file": "missing.key", "id": GO_ID}
    folder = _go_peer(tmp_path, {"api": {"restapi": restapi, "pinsvcapi": pinning}})
    (folder / "identity.json").chmod(0o644)
    before = look(tmp_path)

    ran = run("migrate", "from-go", str(folder))

    reasons = (
        "Nothing was changed", "did you mean basic_auth_credentials", "a libp2p host of its own",
        "identity.json: has secrets", "/ip4/0.0.0.0/tcp/9094: other machines", "missing.pem",
    )  # fmt: skip
    assert (2, before) == (ran.code, look(tmp_path))
    assert all(r in line for r, line in zip(reasons, ran.err.splitlines(), strict=True)), ran.err


@pytest.mark.slow
def test_linked_files_are_migrated_and_never_written_through(run: Run, tmp_path: Path) -> None:
    patch = {"api": {"restapi": {"http_listen_multiaddress": ""}}, **_kubo_at(_NO_ANSWER)}
    folder = _go_peer(tmp_path, patch)
    links = [folder / name for name in ("identity.json", "service.json", "peerstore")]
    mounted = {link.rename(tmp_path / link.name): link for link in links}
    for file, link in mounted.items():
        link.symlink_to(file)
    before = [file.read_bytes() for file in mounted]

    assert GO_ID == str(_migrate(run, folder)[1].identity.peer_id)
    assert 0 == run("migrate", "to-go", "-c", str(folder)).code

    assert before == [file.read_bytes() for file in mounted]
    assert [True, False, True] == [link.is_symlink() for link in links]


@pytest.mark.slow
def test_files_with_a_bom_are_migrated_and_go_gets_none_back(run: Run, tmp_path: Path) -> None:
    folder = _go_peer(tmp_path, _kubo_at(_NO_ANSWER))
    encodings = {"service.json": "utf-16", "identity.json": "utf-8-sig", "peerstore": "utf-8-sig"}
    plain = {name: (folder / name).read_bytes() for name in encodings}
    for name, encoding in encodings.items():
        (folder / name).write_bytes(plain[name].decode().encode(encoding))

    assert GO_ID == str(_migrate(run, folder)[1].identity.peer_id)
    assert 0 == run("migrate", "to-go", "-c", str(folder)).code
    assert plain == {name: (folder / name).read_bytes() for name in encodings}
