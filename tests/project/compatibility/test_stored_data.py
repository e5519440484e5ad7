"""What a release stored opens whole. ``write_data.py`` describes the data."""

import json
import shutil
import sqlite3
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any

import pytest
import trio

from keys import Identity
from node import ClusterPeer, Consensus, open_host
from node.config import Folder, load_config
from node.errors import ExitCode
from node.peers.clones import CloneCheck
from node.peers.places import Places
from node.tracker.integrity.scrub_record import ScrubRecord
from node.tracker.ownership.pin_record import PinRecord
from pinstate import PinMode, cid_text, parse_cid, raw_sha256_cid
from raft_over_libp2p import DataFolder, Raft, RaftConfig, RequestID, ServerID, StateLost
from raft_over_libp2p.replicated import Add, Store
from raft_over_libp2p.storage.filesystem import RealFileSystem
from raft_over_libp2p.types import LogPosition
from tests.project.compatibility.write_data import (
    ADOPTED,
    ANY_PORT,
    COPY_TABLES,
    DAMAGED,
    EXPIRED_NAME,
    FILES,
    LATE_FILES,
    LATE_PINS,
    LOOSE_FILE,
    NAMES,
    REMOVED,
    STORAGE_MAX,
    SYNCED_FILE,
    UPKEEP_TABLES,
    Shelf,
    cid_of,
    found_by,
    hits_of,
    leftovers_of,
    listed_ipfs,
    pinset_of,
    rows_of,
    run_ipfs,
    sizes_of,
    start_until_led,
    start_until_ready,
    state_of,
    wait_for_content,
    with_kubo,
)
from tests.support.kubo.model import KuboPin
from tests.support.kubo.server import on_loopback
from tests.support.kubo.stocked import StockedKubo
from tests.support.node.tracker_rig import recorded
from tests.support.processes.daemons import Daemon, made_peers
from tests.support.processes.go_build import build_ipfs
from tests.support.processes.kubo import Kubo
from tests.support.processes.namespaces import missing_for_namespaces, open_namespace
from tests.support.releases import RELEASES, extract_fixture, extract_release, python_of
from tests.support.waiting import eventually, until

SOON = RaftConfig(heartbeat_timeout_s=0.05, election_timeout_s=0.05, leader_lease_timeout_s=0.05)


@pytest.fixture(
    params=RELEASES[1:]
)  # tests/unit/node/consensus/test_old_data_folder.py covers the first release.
def data(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    return extract_fixture(f"data-of-{request.param}", tmp_path / "data")


@pytest.fixture(params=RELEASES[2:])
def data_since_0_3(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    return extract_fixture(f"data-of-{request.param}", tmp_path / "data")


@pytest.fixture(params=RELEASES[3:])
def data_since_0_4(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    return extract_fixture(f"data-of-{request.param}", tmp_path / "data")


@pytest.fixture(params=RELEASES[4:])
def data_since_0_5(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    return extract_fixture(f"data-of-{request.param}", tmp_path / "data")


@pytest.fixture(params=RELEASES[5:])
def data_since_0_6(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    return extract_fixture(f"data-of-{request.param}", tmp_path / "data")


@pytest.fixture(params=RELEASES[6:])
def data_since_0_7(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    return extract_fixture(f"data-of-{request.param}", tmp_path / "data")


@pytest.fixture(params=RELEASES[7:])
def data_since_0_8(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    return extract_fixture(f"data-of-{request.param}", tmp_path / "data")


@contextmanager
def _daemon_in(folder: Path, tmp_path: Path, ipfs: str = "") -> Iterator[Daemon]:
    """Yield a daemon that runs in ``folder``, on free ports."""
    (folder / "last-addresses").unlink(
        missing_ok=True
    )  # Other programs may use these ports by now.
    with made_peers(tmp_path) as [daemon]:
        [api] = load_config(Folder(daemon.folder), {}).api.listen_multiaddrs
        daemon.folder = folder
        daemon.environment = {
            "CLUSTER_LISTENMULTIADDRESS": ANY_PORT,
            "CLUSTER_RESTAPI_HTTPLISTENMULTIADDRESS": api,
            "CLUSTER_IPFSHTTP_NODEMULTIADDRESS": ipfs,
        }
        yield daemon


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


def test_daemon_continues_from_the_folder_of_a_release(data: Path, tmp_path: Path) -> None:
    with _daemon_in(data / "daemon", tmp_path) as daemon:
        pins = _pins_at_start(daemon)

    assert (25, _expected(data, "daemon")) == (len(pins), pins)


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
    host = open_host(data / "library/key", ANY_PORT)

    async with Raft.serve(host, data / "library/raft", store, config=SOON) as raft:
        assert expected["state"] == await raft.read(lambda: state_of(store))
        repeated = await raft.apply_once(Add("visits"), RequestID.parse(expected["request"]))
        assert not repeated.is_new
        assert 2**60 + 2 == await raft.propose(Add("visits"))


def test_data_of_0_3_has_all_that_the_release_added(tmp_path: Path) -> None:
    data = extract_fixture("data-of-aa3958b", tmp_path)
    raft = data / "recovered/raft"
    [database] = raft.glob("pinset/*.sqlite")
    snapshot_index = max(int(path.name.split("-")[1]) for path in raft.glob("snapshots/*"))

    def value(path: Path, query: str) -> Any:
        with closing(sqlite3.connect(path)) as connection:
            return connection.execute(query).fetchone()[0]

    for name in ("raft/CLUSTER", "raft/HISTORY", "raft.member"):
        assert json.loads((raft.parent / name).read_text())
    assert 27 == value(database, "SELECT count(*) FROM pins")
    assert 2 <= value(database, "SELECT count(*) FROM replaced")
    assert (
        snapshot_index < json.loads(value(database, "SELECT json FROM head"))["position"]["index"]
    )
    assert 2 == value(raft.parent / "ipfs-pins.sqlite", "SELECT count(DISTINCT history) FROM pins")
    assert 4 == value(data / "embedded/store/pins.sqlite", "SELECT count(*) FROM pins")


def _ipfs_with(pins: dict[str, Any]) -> StockedKubo:
    """Return an IPFS daemon with ``pins``, which has a mode and a name for each CID."""
    ipfs = StockedKubo()
    for cid, (mode, name) in pins.items():
        ipfs.pins[parse_cid(cid)] = KuboPin(PinMode(mode).name.lower(), name)
    return ipfs


def _check_recovered(daemon: Daemon, ipfs: StockedKubo, expected: dict[str, Any]) -> None:
    pins, leftovers = expected["pins"], set(map(cid_of, range(20, 30)))
    daemon.start()
    assert (
        expected["cluster_id"] == daemon.wait_until(lambda status: status["leader"])["cluster_id"]
    )
    assert (27, pins) == (len(pins), pinset_of(daemon))
    # A database that is built again from the snapshot has other values of ``created``.
    assert expected["hits"] == hits_of(daemon)
    # In another history, the three unfinished unpins would become leftovers.
    wait_for_content(ipfs, {*pins, *leftovers})
    assert leftovers == set(leftovers_of(daemon))

    with daemon.http() as http:  # Replace and remove rows that the release wrote.
        changed = http.post(f"/pins/{cid_of(3)}?name=again").raise_for_status().json()
        earlier = {"name": pins[cid_of(3)]["name"]}
        http.delete(f"/raft/keep-names/pins/{cid_of(3)}", params=earlier).raise_for_status()
        http.delete(f"/pins/{cid_of(36)}").raise_for_status()
    assert 0 == daemon.stop(), daemon.said()
    daemon.start()
    daemon.wait_until(lambda status: status["leader"])
    names = {cid: pin["name"] for cid, pin in pins.items() if cid != cid_of(36)}
    assert names | {changed["cid"]: "again"} == {c: p["name"] for c, p in pinset_of(daemon).items()}
    assert [] == hits_of(daemon)["name=renamed"]


@pytest.mark.timeout(120)
async def test_recovered_daemon_of_a_release_keeps_its_cluster_database_and_history(
    data_since_0_3: Path, tmp_path: Path, nursery: trio.Nursery
) -> None:
    expected = _expected(data_since_0_3, "recovered")
    ipfs = _ipfs_with(expected["ipfs"])

    with _daemon_in(
        data_since_0_3 / "recovered", tmp_path, await on_loopback(ipfs, nursery)
    ) as daemon:
        await trio.to_thread.run_sync(_check_recovered, daemon, ipfs, expected)


async def test_embedded_peer_of_a_release_unpins_only_its_own_content_in_the_store(
    data_since_0_3: Path,
) -> None:
    expected = _expected(data_since_0_3, "embedded")
    shelf = Shelf([*expected["store"], cid_of(99)])
    # Other programs may use these ports by now.
    (data_since_0_3 / "embedded/last-addresses").unlink(missing_ok=True)

    async with ClusterPeer.open(data_since_0_3 / "embedded", store=shelf) as peer:
        assert expected["names"] == {pin.cid_text: pin.name async for pin in peer.pins()}
        await peer.unpin(cid_of(1))
        await eventually(shelf.cids.copy, {cid_of(0), cid_of(1)}.isdisjoint)

    assert set(map(cid_of, (2, 3, 99))) == shelf.cids


async def test_member_file_of_a_release_reveals_a_lost_folder(data_since_0_3: Path) -> None:
    folder = data_since_0_3 / "library"
    shutil.rmtree(folder / "raft")

    with pytest.raises(StateLost, match=r"raft\.member says"):
        async with Raft.serve(open_host(folder / "key", ANY_PORT), folder / "raft", Store()):
            pass


async def test_damage_adoption_removals_and_scrub_of_a_release_are_read(
    data_since_0_4: Path, tmp_path: Path
) -> None:
    path = Folder(data_since_0_4 / "listed").ipfs_pins
    untouched = shutil.copytree(path.parent, tmp_path / "copy") / path.name
    written = {table: rows_of(untouched, table) for table in UPKEEP_TABLES}
    [(cursor, *_)], ranges = written["scrub"], dict(written["scrub_ranges"])
    assert all(written.values())
    assert cursor

    with PinRecord.open(path) as record:
        scrub = ScrubRecord(record, time.time_ns)
        assert written == {table: rows_of(path, table) for table in UPKEEP_TABLES}
        assert "of the operator" == record.get(parse_cid(cid_of(ADOPTED))).adopted_name
        assert (cursor, ranges[cursor]) == (scrub.cursor, scrub.latest_range_at)
        assert {row[0] for row in written["scrub_due"]} == set(scrub.due(100))


def test_founders_of_a_release_are_read(data_since_0_4: Path) -> None:
    founders = _expected(data_since_0_4, "listed")["founders"]

    places = Places(RealFileSystem(), data_since_0_4 / "listed/raft", tuple(sorted(founders)))

    assert founders == {entry: holder.peer for entry, holder in places.holders.items()}
    assert [founders[entry] for entry in places.entries] == [s.server_id for s in places.seats]


def _digest_in(folder: Path) -> str:
    [database] = folder.glob("raft/pinset/*.sqlite")
    [(head, _)] = rows_of(database, "head")
    return json.loads(head)["digest"]


def _check_listed(daemon: Daemon, ipfs: StockedKubo, expected: dict[str, Any]) -> None:
    # The stored entries have ports that other programs may use by now.
    (daemon.folder / "peerstore").unlink()
    own = daemon.multiaddr.partition("/p2p/")[0]
    daemon.environment |= {
        "CLUSTER_LISTENMULTIADDRESS": own,
        "CLUSTER_RAFTNODE_FOUNDERS": f"{own},{own.replace('/ip4/127.0.0.1', '/dns4/localhost')}",
        "CLUSTER_RAFTNODE_SCRUBINTERVAL": "0s",  # So only the record knows of the damage.
    }
    daemon.start()
    status = daemon.wait_until(lambda status: status["leader"])
    assert expected["cluster_id"] == status["cluster_id"]
    assert (11, expected["pins"]) == (len(expected["pins"]), pinset_of(daemon))
    # A database that does not match its digest is built again, with other values of ``created``.
    assert expected["hits"] == hits_of(daemon)

    with daemon.http() as http:
        http.delete(f"/pins/{cid_of(ADOPTED)}").raise_for_status()
        wait_for_content(ipfs, {*expected["pins"], cid_of(REMOVED)} - {cid_of(ADOPTED)})
        [copy] = http.get(f"/pins/{cid_of(DAMAGED)}").json()["peer_map"].values()
    assert ("pin_error", True) == (copy["status"], "damaged" in copy["error"])
    daemon.wait_until(lambda _: {cid_of(REMOVED)} == set(leftovers_of(daemon)))


@pytest.mark.timeout(120)
async def test_daemon_of_a_release_remembers_damaged_adopted_and_removed_copies(
    data_since_0_4: Path, tmp_path: Path, nursery: trio.Nursery
) -> None:
    expected, ipfs = _expected(data_since_0_4, "listed"), listed_ipfs()
    ipfs.torn.add(parse_cid(cid_of(DAMAGED)))
    # The removed pin is back, as after a restore of the IPFS repository.
    for cid, name in (expected["ipfs"] | expected["removed"]).items():
        ipfs.pins[parse_cid(cid)] = KuboPin("recursive", name)
    assert _digest_in(shutil.copytree(data_since_0_4 / "listed", tmp_path / "copy"))

    with _daemon_in(
        data_since_0_4 / "listed", tmp_path, await on_loopback(ipfs, nursery)
    ) as daemon:
        await trio.to_thread.run_sync(_check_listed, daemon, ipfs, expected)


@pytest.fixture
def ipfs_program() -> Path:
    """Build Kubo before the time limit of a test begins."""
    return build_ipfs()


@contextmanager
def _running_with_managed_kubo(folder: Path, tmp_path: Path) -> Iterator[Daemon]:
    (folder / "peerstore").unlink()  # Other programs may use its ports by now.
    with _daemon_in(folder, tmp_path) as daemon:
        del daemon.environment["CLUSTER_IPFSHTTP_NODEMULTIADDRESS"]  # The stored setting applies.
        daemon.environment |= with_kubo()
        start_until_ready(daemon)
        yield daemon
        assert 0 == daemon.stop(), daemon.said()


@pytest.mark.go
@pytest.mark.timeout(120, func_only=True)
@pytest.mark.usefixtures("ipfs_program")
def test_daemon_of_a_release_keeps_its_content_sizes_and_borrowed_and_moved_pins(
    data_since_0_5: Path, tmp_path: Path
) -> None:
    expected, folder = _expected(data_since_0_5, "managed"), data_since_0_5 / "managed"
    cids, record = expected["cids"], Folder(folder).ipfs_pins
    untouched = shutil.copytree(folder, tmp_path / "copy") / record.name
    written = {table: rows_of(untouched, table) for table in COPY_TABLES}
    assert all(written.values())
    with PinRecord.open(
        record
    ):  # A daemon would hide a loss, because it measures its copies again.
        assert written == {table: rows_of(record, table) for table in COPY_TABLES}

    with _running_with_managed_kubo(folder, tmp_path) as daemon, daemon.http() as http:
        assert expected["pins"] == pinset_of(daemon)
        assert FILES == {name: http.get(f"/ipfs/{cid}").content for name, cid in cids.items()}
        assert expected["sizes"] == sizes_of(daemon)

        for name in ("borrowed", "uploaded"):
            http.delete(f"/pins/{cids[name]}").raise_for_status()
        until(lambda: sizes_of(daemon)["total"], lambda total: total == expected["sizes"]["moved"])
        pinned = run_ipfs(daemon, "pin", "ls", "--quiet", "--type=recursive").split()

    # The borrowed pin is the operator's, and the new holder of the moved pin is still down.
    assert {"borrowed", "moved"} == {name for name, cid in cids.items() if cid in pinned}
    assert written["ceded"] == rows_of(record, "ceded")


@pytest.mark.go
@pytest.mark.timeout(120, func_only=True)
def test_managed_kubo_of_a_release_keeps_its_identity_and_its_private_network(
    data_since_0_5: Path, tmp_path: Path, ipfs_program: Path, request: pytest.FixtureRequest
) -> None:
    expected, folder = _expected(data_since_0_5, "managed"), data_since_0_5 / "managed"
    released_key = (folder / "kubo/repo/swarm.key").read_text()
    other = Kubo(ipfs_program, tmp_path / "other", has_swarm_key=False)
    request.addfinalizer(other.stop)
    other.start()

    with _running_with_managed_kubo(folder, tmp_path) as daemon:
        kubo_id, address = run_ipfs(daemon, "id", "-f", "<id> <addrs>").split()
        assert expected["kubo_id"] == kubo_id
        assert "Message" in other.post("swarm/connect", arg=address)

        other.stop()
        (other.folder / "swarm.key").write_text(
            released_key
        )  # As at a member that is not upgraded.
        other.start()
        other.run("swarm", "connect", address)
        assert FILES["moved"].decode() == other.run("cat", expected["cids"]["moved"])


@pytest.mark.go
@pytest.mark.timeout(120, func_only=True)
@pytest.mark.usefixtures("ipfs_program")
def test_managed_kubo_of_a_release_keeps_its_limit_when_its_configuration_is_lost(
    data_since_0_6: Path, tmp_path: Path
) -> None:
    cids, folder = _expected(data_since_0_6, "managed")["cids"], data_since_0_6 / "managed"
    (folder / "kubo/repo/config").unlink()

    with _running_with_managed_kubo(folder, tmp_path) as daemon, daemon.http() as http:
        assert STORAGE_MAX == run_ipfs(daemon, "config", "Datastore.StorageMax")
        assert FILES == {name: http.get(f"/ipfs/{cid}").content for name, cid in cids.items()}


def test_data_of_0_7_has_all_that_the_release_added(tmp_path: Path) -> None:
    data = extract_fixture("data-of-0b93c5c", tmp_path)
    folder, expected = data / "unsynced", _expected(data, "unsynced")

    assert [(parse_cid(expected["direct"]),)] == rows_of(Folder(folder).ipfs_pins, "root_only")
    assert "" == (folder / "kubo/repo/raft-node.unsynced").read_text()
    assert parse_cid((folder / "kubo/repo/raft-node.files-root").read_text())
    assert all(expected["blocks"][name] for name in LATE_FILES)


def _after_power_failure(data: Path, name: str) -> Path:
    """Return ``unsynced/``, after the blocks of one of ``LATE_FILES`` have lost their bytes."""
    folder = data / "unsynced"
    for block in _expected(data, "unsynced")["blocks"][name]:
        (folder / block).write_bytes(bytes((folder / block).stat().st_size))
    return folder


@pytest.mark.go
@pytest.mark.timeout(120, func_only=True)
@pytest.mark.usefixtures("ipfs_program")
def test_upload_is_whole_although_a_release_has_left_torn_files_of_its_blocks(
    data_since_0_7: Path, tmp_path: Path
) -> None:
    folder, content = _after_power_failure(data_since_0_7, "unpinned"), LATE_FILES["unpinned"]

    # Without `raft-node.unsynced`, the torn files stay, and Kubo skips the writes of their blocks.
    with _running_with_managed_kubo(folder, tmp_path) as daemon, daemon.http() as http:
        cid = http.post("/add", files={"file": content}).raise_for_status().json()["cid"]

        assert content == http.get(f"/ipfs/{cid}").content


@pytest.mark.go
@pytest.mark.timeout(120, func_only=True)
@pytest.mark.usefixtures("ipfs_program")
def test_direct_pin_of_a_release_counts_as_recursive_only_when_its_blocks_are_whole(
    data_since_0_7: Path, tmp_path: Path
) -> None:
    folder, content = _after_power_failure(data_since_0_7, "outgrown"), LATE_FILES["outgrown"]
    cid = _expected(data_since_0_7, "unsynced")["direct"]

    with _running_with_managed_kubo(folder, tmp_path) as daemon, daemon.http() as http:

        def status() -> str:
            [copy] = http.get(f"/pins/{cid}").json()["peer_map"].values()
            return copy["status"]

        until(status, "pinned".__eq__, explain=daemon.said)
        assert cid in run_ipfs(daemon, "pin", "ls", "--quiet", "--type=recursive")

        # Without its row in `root_only`, Kubo's recursive pin counts at once.
        http.post(f"/pins/{cid}?mode=recursive").raise_for_status()
        assert "pin_error" == until(status, {"pinned", "pin_error"}.__contains__)

        assert cid == http.post("/add", files={"file": content}).raise_for_status().json()["cid"]
        until(status, "pinned".__eq__, explain=daemon.said)
        assert content == http.get(f"/ipfs/{cid}").content


@pytest.mark.go
@pytest.mark.timeout(120, func_only=True)
@pytest.mark.usefixtures("ipfs_program")
def test_managed_kubo_of_a_release_returns_to_its_last_synced_files(
    data_since_0_7: Path, tmp_path: Path
) -> None:
    folder = _after_power_failure(data_since_0_7, "written")

    # Without `raft-node.files-root`, Kubo never starts again.
    with _running_with_managed_kubo(folder, tmp_path) as daemon:
        assert SYNCED_FILE == run_ipfs(daemon, "files", "ls")
        assert SYNCED_FILE == run_ipfs(daemon, "files", "read", f"/{SYNCED_FILE}")

    assert "`ipfs files` has lost its last changes" in daemon.said()


def test_data_of_0_8_has_all_that_the_release_added(tmp_path: Path) -> None:
    data = extract_fixture("data-of-6f1cf11", tmp_path)
    expected = _expected(data, "named")
    pins = map(json.loads, (data / "named.jsonl").read_text().splitlines())
    records = [json.loads(pin["metadata"]["raft-node-names"])["names"] for pin in pins]
    shards = json.loads((data / "named/kubo/repo/raft-node.synced-shards").read_text())

    assert [
        ["for ever", EXPIRED_NAME],
        ["single"],
        ["yearly", "Zürich daily", "monthly"],
    ] == sorted([name for name, _, _ in record] for record in records)
    assert len(NAMES) == len({pin["timestamp"] for [pin] in expected["found"].values()})
    assert {name: expiry or "0001-01-01T00:00:00Z" for name, (_, expiry) in NAMES.items()} == {
        pin["name"]: pin["expire_at"] for [pin] in expected["found"].values()
    }
    assert Path(expected["loose_block"]).parent.name in shards
    assert ["1"] == [path.name.split("-")[1] for path in data.glob("founded/raft/snapshots/*")]


def _found_by_each_name(daemon: Daemon) -> dict[str, Any]:
    return {name: found for name in (*NAMES, EXPIRED_NAME) if (found := found_by(daemon, name))}


@pytest.mark.go
@pytest.mark.timeout(120, func_only=True)
@pytest.mark.usefixtures("ipfs_program")
def test_each_name_of_a_release_has_its_date_and_expiry_and_keeps_its_content(
    data_since_0_8: Path, tmp_path: Path
) -> None:
    found = _expected(data_since_0_8, "named")["found"]
    cids = {name: pin["cid"] for name, [pin] in found.items()}

    with (
        _running_with_managed_kubo(data_since_0_8 / "named", tmp_path) as daemon,
        daemon.http() as http,
    ):
        assert found == _found_by_each_name(daemon)
        for name, (content, _) in NAMES.items():
            assert content == http.get(f"/ipfs/{cids[name]}").content

        # A write without a flag joins a record of the release, and a removal takes only its name.
        http.post(f"/pins/{cids['single']}?name=second").raise_for_status()
        for name in ("yearly", "monthly"):
            removed = daemon.command("--host", daemon.url, "pin", "rm", "--name", name, cids[name])
            assert 0 == removed.returncode, removed.stderr
            del found[name]

        assert found == _found_by_each_name(daemon)
        assert [cids["single"]] == [pin["cid"] for pin in found_by(daemon, "second")]
        assert NAMES["yearly"][0] == http.get(f"/ipfs/{cids['yearly']}").content


def test_names_of_a_release_return_from_its_snapshot_and_log(
    data_since_0_8: Path, tmp_path: Path
) -> None:
    folder = data_since_0_8 / "named"
    shutil.rmtree(folder / "raft/pinset")
    (folder / "peerstore").unlink()  # Other programs may use its ports by now.

    with _daemon_in(folder, tmp_path) as daemon:
        _pins_at_start(daemon)

        assert _expected(data_since_0_8, "named")["found"] == _found_by_each_name(daemon)


def test_names_of_a_release_return_from_its_backup_and_its_export(
    data_since_0_8: Path, tmp_path: Path
) -> None:
    data = data_since_0_8
    found = _expected(data, "named")["found"]

    with made_peers(tmp_path) as [daemon]:
        daemon.command("snapshot", "restore", str(data / "named.tar")).check_returncode()
        _pins_at_start(daemon)
        # The backup is older than the name "monthly".
        assert found == _found_by_each_name(daemon) | {"monthly": found["monthly"]}
        assert [] == found_by(daemon, "monthly")

        daemon.command("pin", "import", str(data / "named.jsonl")).check_returncode()

        assert found == _found_by_each_name(daemon)


@pytest.mark.go
@pytest.mark.timeout(120, func_only=True)
@pytest.mark.usefixtures("ipfs_program")
def test_synced_folders_of_a_release_hide_no_torn_block_in_a_copy_of_the_repository(
    data_since_0_8: Path, tmp_path: Path
) -> None:
    folder = data_since_0_8 / "named"
    block = folder / _expected(data_since_0_8, "named")["loose_block"]
    block.write_bytes(bytes(block.stat().st_size))

    # `raft-node.synced-shards` lists the block's folder, but the extracted one has another inode and ctime.
    with _running_with_managed_kubo(folder, tmp_path) as daemon, daemon.http() as http:
        cid = http.post("/add", files={"file": LOOSE_FILE}).raise_for_status().json()["cid"]

        assert LOOSE_FILE == http.get(f"/ipfs/{cid}").content
    assert LOOSE_FILE in block.read_bytes()


async def test_first_pinset_of_a_release_is_in_the_folder_and_reaches_a_new_member(
    data_since_0_8: Path, tmp_path: Path
) -> None:
    folder, names = data_since_0_8 / "founded", _expected(data_since_0_8, "founded")
    secret = "5e" * 32

    async with (
        open_host(folder / "key", ANY_PORT, secret=secret) as first_host,
        Consensus.open([], first_host, folder / "raft") as founder,
        open_host(tmp_path / "key", ANY_PORT, secret=secret) as host,
        Consensus.open(None, host, tmp_path / "raft") as new,
    ):
        await founder.ready()
        await founder.log_add_peer(host.get_addrs()[0])
        await new.ready()

        for member in (founder, new):
            await member.wait_for_sync()
            assert (4, names) == (len(names), {pin.cid_text: pin.name for pin in member.state()})


def test_forked_peer_of_a_release_refuses_to_start_and_exports_its_pins(
    data_since_0_6: Path, tmp_path: Path
) -> None:
    folder, pins = data_since_0_6 / "forked", _expected(data_since_0_6, "forked")["pins"]
    proof = json.loads((folder / "raft/CLUSTER").read_text())["fork"]
    (folder / "peerstore").unlink()  # Other programs may use its ports by now.

    with _daemon_in(folder, tmp_path) as daemon:
        daemon.start()
        assert ExitCode.USAGE == daemon.wait(), daemon.said()
        exported = daemon.command("state", "export")

    assert f"log has forked: {proof}" in daemon.said()
    assert 0 == exported.returncode, exported.stderr
    assert set(map(cid_of, range(LATE_PINS.stop))) == set(pins)
    assert {cid: pin["name"] for cid, pin in pins.items()} == {
        pin["cid"]: pin["name"] for pin in map(json.loads, exported.stdout.splitlines())
    }


def _check_return(forked: Daemon, voter: Daemon, ipfs: StockedKubo, pins: dict[str, Any]) -> None:
    # The model of Kubo has the block of each CID that `cid_of` has returned.
    late, content = set(map(cid_of, LATE_PINS)), set(map(cid_of, range(LATE_PINS.stop + 10)))
    assert content - late == set(pins)
    address = voter.multiaddr.partition("/p2p/")[0]
    voter.environment["CLUSTER_LISTENMULTIADDRESS"] = address
    start_until_led(voter)
    forked.command("state", "cleanup", "--force").check_returncode()
    with forked.settings() as service:
        joined = f"{address}/p2p/{voter.status()['leader']}"
        service["consensus"]["raft_node"]["join_multiaddresses"] = [joined]

    start_until_led(forked)

    assert pins == pinset_of(forked)
    with forked.http() as http:  # The peer lists no leftovers before it has compared its pins.
        forked.wait_until(lambda _: http.get("/raft/leftovers").is_success)
    # Without `raft.fork`, the peer takes the late pins for removed, and unpins them.
    assert late == set(leftovers_of(forked))
    wait_for_content(ipfs, content)


@pytest.mark.timeout(120)
async def test_forked_peer_of_a_release_keeps_its_content_when_it_returns_after_a_reset(
    data_since_0_6: Path, tmp_path: Path, nursery: trio.Nursery
) -> None:
    data = data_since_0_6
    ipfs = _ipfs_with(_expected(data, "forked")["ipfs"])
    for name in ("forked", "restored"):
        (data / name / "peerstore").unlink()  # Other programs may use its ports by now.

    with (
        _daemon_in(data / "forked", tmp_path / "a", await on_loopback(ipfs, nursery)) as forked,
        _daemon_in(data / "restored", tmp_path / "b") as voter,
    ):
        pins = _expected(data, "restored")
        await trio.to_thread.run_sync(_check_return, forked, voter, ipfs, pins)


def test_clone_of_a_release_is_refused_until_its_mark_is_deleted(
    data_since_0_6: Path, tmp_path: Path
) -> None:
    folder = data_since_0_6 / "clone"
    [mark] = folder.glob("clone-of-*")
    (folder / "peerstore").unlink()  # Other programs may use its ports by now.

    with _daemon_in(folder, tmp_path) as daemon:
        daemon.start()
        assert ExitCode.USAGE == daemon.wait(), daemon.said()
        assert "at an earlier start. This folder seems to be a copy" in daemon.said()

        mark.unlink()
        assert _expected(data_since_0_6, "clone") == _pins_at_start(daemon)


def test_peer_of_a_release_looks_for_its_original_only_if_its_addresses_have_changed(
    data_since_0_6: Path,
) -> None:
    folder = Folder(data_since_0_6 / "restored")
    own = Identity.load(folder.identity_json).peer_id
    stored = load_config(folder, {}).cluster.listen_multiaddrs

    assert not CloneCheck(RealFileSystem(), folder, own, stored).is_search_due()
    assert CloneCheck(RealFileSystem(), folder, own, [ANY_PORT]).is_search_due()


@pytest.fixture
def own_network() -> Iterator[None]:
    """Run the test in a network namespace, where the stored ports of a release are free."""
    if missing := missing_for_namespaces():
        pytest.skip(missing)
    with closing(open_namespace("10.0.0.1")) as namespace, namespace.entered():
        yield


@pytest.mark.root
@pytest.mark.usefixtures("own_network")
def test_copy_of_a_folder_of_a_release_finds_its_original_at_the_last_address(
    data_since_0_6: Path, tmp_path: Path
) -> None:
    folder = data_since_0_6 / "restored"
    config = load_config(Folder(folder), {})
    [address], [api] = config.cluster.listen_multiaddrs, config.api.listen_multiaddrs
    original = Daemon(folder, f"http://127.0.0.1:{api.rpartition('/')[2]}", "")
    ports = dict.fromkeys(
        ("CLUSTER_LISTENMULTIADDRESS", "CLUSTER_RESTAPI_HTTPLISTENMULTIADDRESS"), ANY_PORT
    )
    copy = Daemon(shutil.copytree(folder, tmp_path / "copy"), "", "", environment=ports)
    (copy.folder / "peerstore").unlink()  # So only `last-addresses` leads to the original.

    with ExitStack() as stack:
        stack.callback(original.kill)
        stack.callback(copy.kill)
        assert _expected(data_since_0_6, "restored") == _pins_at_start(original)
        copy.start()
        assert ExitCode.USAGE == copy.wait(), copy.said()

    assert f"at {address}. This folder seems to be a copy" in copy.said()


@pytest.mark.parametrize("release", RELEASES)
def test_folder_from_init_of_a_release_keeps_its_apis(tmp_path: Path, release: str) -> None:
    python, folder = python_of(extract_release(release, tmp_path / "release")), tmp_path / "peer"
    subprocess.run([*python, "-m", "node.cli.main", "init", "-c", str(folder)], check=True)

    config = load_config(Folder(folder), {})

    assert ("/ip4/127.0.0.1/tcp/9094",) == config.api.listen_multiaddrs
    assert (release != "1bc56ef") == config.pinning_service.is_enabled  # That release had none.
