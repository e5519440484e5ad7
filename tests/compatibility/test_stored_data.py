"""What a release stored opens whole. ``write_data.py`` describes the data."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path
from typing import Any

import pytest

from keys import Identity
from node import open_host
from node.config import Folder, load_config
from node.tracker.record import PinRecord
from pinstate import cid_text, raw_sha256_cid
from raft_over_libp2p import DataFolder, Raft, RaftConfig, RequestID, ServerID
from raft_over_libp2p.replicated import Add, Store
from raft_over_libp2p.types import LogPosition
from tests.compatibility.releases import RELEASES, extract_fixture, extract_release, python_of
from tests.compatibility.write_data import pinset_of, state_of
from tests.node.tracker_rig import recorded
from tests.system.daemons import Daemon, made_peers

SOON = RaftConfig(heartbeat_timeout_s=0.05, election_timeout_s=0.05, leader_lease_timeout_s=0.05)


@pytest.fixture(
    params=RELEASES[1:]
)  # tests/node/consensus/test_old_data_folder.py covers the first release.
def data(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    return extract_fixture(f"data-of-{request.param}", tmp_path / "data")


def _expected(data: Path, name: str) -> Any:
    return json.loads((data / f"{name}.json").read_text())


def _pins_at_start(daemon: Daemon) -> dict[str, Any]:
    """Start ``daemon``, return its pins, and check that it accepts a write."""
    daemon.start()
    daemon.wait_until(lambda status: status["leader"])
    pins = pinset_of(daemon)
    with daemon.http() as http:
        assert 200 == http.post(f"/pins/{cid_text(raw_sha256_cid(b'new'))}").status_code
    return pins


@pytest.mark.slow
def test_daemon_continues_from_the_folder_of_a_release(data: Path, tmp_path: Path) -> None:
    with made_peers(tmp_path) as [daemon]:
        [api] = load_config(Folder(daemon.folder), {}).api.listen_multiaddrs
        daemon.folder = data / "daemon"
        daemon.environment = {
            "CLUSTER_LISTENMULTIADDRESS": "/ip4/127.0.0.1/tcp/0",
            "CLUSTER_RESTAPI_HTTPLISTENMULTIADDRESS": api,
            "CLUSTER_IPFSHTTP_NODEMULTIADDRESS": "",
        }
        pins = _pins_at_start(daemon)

    assert (25, _expected(data, "daemon")) == (len(pins), pins)


@pytest.mark.slow
def test_backup_of_a_release_is_restored(data: Path, tmp_path: Path) -> None:
    with made_peers(tmp_path) as [daemon]:
        restored = daemon.command("snapshot", "restore", str(data / "backup.tar"))
        assert 0 == restored.returncode, restored.stderr
        pins = _pins_at_start(daemon)

    assert (20, _expected(data, "backup")) == (len(pins), pins)


def test_record_of_ipfs_pins_of_a_release_is_read(data: Path) -> None:
    with PinRecord.open(Folder(data / "daemon").ipfs_pins) as record:
        assert set(_expected(data, "daemon")) == set(map(cid_text, recorded(record)))


def test_term_vote_and_catch_up_position_of_0725d88_are_read(tmp_path: Path) -> None:
    folder = Folder(extract_fixture("data-of-0725d88", tmp_path) / "daemon")
    own = ServerID(str(Identity.load(folder.identity_json).peer_id))

    with DataFolder.open(folder.raft, own) as stores:
        state = stores.stable.load()

    assert (3, own, LogPosition(2, 24)) == (state.term, state.vote, state.catch_up_to)


async def test_library_continues_from_the_folder_of_a_release(data: Path) -> None:
    expected, store = _expected(data, "library"), Store()
    host = open_host(data / "library/key", "/ip4/127.0.0.1/tcp/0")

    async with Raft.serve(host, data / "library/raft", store, config=SOON) as raft:
        assert expected["state"] == await raft.read(lambda: state_of(store))
        repeated = await raft.apply_once(Add("visits"), RequestID.parse(expected["request"]))
        assert not repeated.is_new
        assert 2**60 + 2 == await raft.propose(Add("visits"))


@pytest.mark.slow
@pytest.mark.parametrize("release", RELEASES)
def test_folder_from_init_of_a_release_keeps_its_apis(tmp_path: Path, release: str) -> None:
    python, folder = python_of(extract_release(release, tmp_path / "release")), tmp_path / "peer"
    subprocess.run([*python, "-m", "node.cli.main", "init", "-c", str(folder)], check=True)

    config = load_config(Folder(folder), {})

    assert ("/ip4/127.0.0.1/tcp/9094",) == config.api.listen_multiaddrs
    assert (release != "1bc56ef") == config.pinning_service.is_enabled  # That release had none.
