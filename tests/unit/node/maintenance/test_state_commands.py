"""``raft-node state`` on real folders: what it keeps, what it refuses, and what a crash leaves."""

import json
import shutil
from pathlib import Path

import pytest

from keys.peer_id import PeerID
from node.config import load_config
from node.consensus.history import history_of
from node.errors import FolderError
from node.maintenance.lost_state import check_for_loss
from node.swarm.addresses import Peerstore
from pinstate.log_op import LogOp
from pinstate.pin import NANOSECONDS_PER_S, PinMode, PinType
from pinstate.pin_json import pin_to_json
from raft_over_libp2p.raft.snapshots import write_snapshot
from raft_over_libp2p.storage.bootstrap import get_configuration
from raft_over_libp2p.types import Configuration
from tests.support.node.cli_runner import Run
from tests.support.raft import snapshots
from tests.unit.node.maintenance.stopped_peer import (
    OLD_CLUSTER,
    OTHER,
    StoppedPeer,
    crash_images,
    export_of,
    pin,
)
from tests.unit.node.migration.go_folder import CLUSTER

OLD, NEW = LogOp.pin(pin("old")), export_of(pin("new"))
HOLDER = PeerID.parse(OTHER).multihash


@pytest.fixture
def peer(run: Run, tmp_path: Path) -> StoppedPeer:
    assert 0 == run("init").code
    return StoppedPeer(run, tmp_path / "peer")


def would_found_a_cluster(peer: StoppedPeer) -> bool:
    """Tell whether the daemon would start as if the peer had never been a member."""
    try:
        check_for_loss(load_config(peer.folder, {}), peer.id, Peerstore.read(peer.folder.peerstore))
    except FolderError:
        return False
    return not (peer.folder.raft.exists() or peer.folder.member_file.exists())


# -- export


@pytest.mark.slow
@pytest.mark.parametrize("others", [(), (OTHER,)])
def test_export_applies_the_log_and_warns_unless_the_peer_is_the_only_voter(
    peer: StoppedPeer, others: tuple[str, ...]
) -> None:
    peer.was_member(others, OLD, LogOp.pin(pin("kept")), LogOp.unpin(pin("old")))

    ran = peer.state("export")

    assert ["kept"] == [json.loads(line)["name"] for line in ran.out.splitlines()]
    assert bool(others) == ("never committed" in ran.err)


def test_export_reads_the_log_of_a_go_peer(peer: StoppedPeer) -> None:
    shutil.copytree(CLUSTER / "raft-folder-log-only", peer.folder.raft)

    assert {"hello"} == peer.exported().keys()


@pytest.mark.slow
def test_export_of_a_lost_folder_keeps_the_earlier_file(peer: StoppedPeer, tmp_path: Path) -> None:
    file = tmp_path / "pins.json"
    peer.was_member((), OLD)
    assert 0 == peer.state("export", "-f", str(file)).code
    shutil.rmtree(peer.folder.raft)

    ran = peer.state("export", "-f", str(file))

    assert (2, "old") == (ran.code, json.loads(file.read_text())["name"])
    assert "Nothing was exported" in ran.err


@pytest.mark.slow
def test_export_writes_to_an_open_descriptor(peer: StoppedPeer, tmp_path: Path) -> None:
    peer.was_member((), OLD)
    with (tmp_path / "pins.json").open("w+") as file:
        assert 0 == peer.state("export", "-f", f"/dev/fd/{file.fileno()}").code

        assert "old" == json.load(file)["name"]


def test_export_names_a_file_that_cannot_be_written(peer: StoppedPeer, tmp_path: Path) -> None:
    ran = peer.state("export", "--file", str(tmp_path / "absent" / "pins.json"))

    assert (1, True) == (ran.code, "absent/pins.json: No such file" in ran.err)


# -- import


@pytest.mark.slow
def test_import_keeps_every_field_of_an_export(peer: StoppedPeer) -> None:
    held = {"replication_factor_min": 1, "replication_factor_max": 2, "allocations": [HOLDER]}
    pins = [
        pin("長" * 2000, metadata={"a": "b\n"}, timestamp=1600 * NANOSECONDS_PER_S, **held),
        pin("direct", mode=PinMode.DIRECT).replace(pin_update=pin("old").cid),
        pin("expired").replace(expire_at=NANOSECONDS_PER_S),
        pin("shard", **held).replace(type=PinType.SHARD, max_depth=1, shard_size=5),
        pin("root", **held).replace(type=PinType.META, allocations=(), reference=pin("dag").cid),
    ]

    ran = peer.state("import", "-f", stdin=export_of(*pins))

    assert {each.name: pin_to_json(each.replace(origins=())) for each in pins} == peer.exported()
    assert "1 pins have expired" in ran.err
    assert 1 == ran.err.count("warning")


@pytest.mark.slow
def test_import_stores_no_pin_that_go_cannot_list(peer: StoppedPeer) -> None:
    odd = export_of(pin("odd", allocations=[b"\x11\x14" + bytes(20)]))
    assert "no peer ID" in peer.state("import", "-f", stdin=odd).err

    peer.state("import", "-f", stdin=export_of(pin("late", timestamp=10**21)))

    assert "9999-12-30T23:59:59Z" == peer.exported()["late"]["timestamp"]


@pytest.mark.slow
def test_import_completes_a_short_pin_and_takes_the_last_of_two(peer: StoppedPeer) -> None:
    short = json.dumps({"cid": pin("new").cid_text, "name": "short"}, indent=2).encode()

    assert "1 pins" in peer.state("import", "-f", stdin=NEW + short).out

    assert {"short": pin_to_json(pin("new").replace(name="short", origins=()))} == peer.exported()


@pytest.mark.slow
def test_import_has_the_flags_that_its_refusals_name(peer: StoppedPeer) -> None:
    sheet = f"cid;name;expire_at\n{pin('new').cid_text};Köln;01/02/2131 09:00\n".encode("cp1252")
    flags = ["-f", "--format", "csv", "--time-zone", "+09:00"]
    for flag in (["--encoding", "cp1252"], ["--date-order", "dmy"]):
        assert flag[0] in peer.state("import", *flags, stdin=sheet).err
        flags += flag

    assert 0 == peer.state("import", *flags, stdin=sheet).code

    assert "2131-02-01T00:00:00Z" == peer.exported()["Köln"]["expire_at"]


@pytest.mark.slow
def test_import_overrides_factors_and_allocations(peer: StoppedPeer) -> None:
    ran = peer.state("import", "-f", "--rmin", "2", "--rmax", "3", "--allocs", OTHER, stdin=NEW)

    keys = ("replication_factor_min", "replication_factor_max", "allocations")
    assert [2, 3, [OTHER]] == [peer.exported()["new"][key] for key in keys]
    assert "1 pins have too few allocations" in ran.err


@pytest.mark.slow
@pytest.mark.parametrize("flag", ["--rmin", "--rmax", "--replication"])
def test_import_takes_one_flag_for_both_factors(peer: StoppedPeer, flag: str) -> None:
    assert 0 == peer.state("import", "-f", flag, "2", stdin=NEW).code

    pin = peer.exported()["new"]
    assert (2, 2) == (pin["replication_factor_min"], pin["replication_factor_max"])


def test_import_says_why_it_takes_no_names_of_members(peer: StoppedPeer) -> None:
    assert "knows no names" in peer.state("import", "-f", "--allocs", "ann", stdin=NEW).err


@pytest.mark.slow
def test_import_begins_a_new_history_and_keeps_the_old_data(
    peer: StoppedPeer, monkeypatch: pytest.MonkeyPatch
) -> None:
    peer.was_member([OTHER], OLD)
    with peer.open() as stores:
        old = history_of(stores.cluster, 0)

    ran = peer.run("--force", "state", "import", stdin=NEW)

    assert "Do not import on them" in ran.err
    with peer.open() as stores:
        assert Configuration.of_voters(peer.id) == get_configuration(stores)
        new = history_of(stores.cluster, 0)
        assert OLD_CLUSTER != stores.cluster.member_of
    assert new.log_id != old.log_id
    assert new.cluster_id not in {"", old.cluster_id}
    assert (peer.folder.raft / "raft.db").is_dir()  # Go cannot start.
    monkeypatch.setenv("CLUSTER_RAFT_DATAFOLDER", str(*peer.backups()))
    assert {"old"} == peer.exported().keys()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("text", "options", "problem"),
    [
        (NEW + b"not exactly json\n", (), "line 2"),
        (NEW + NEW[:-9], (), "line 2: the JSON is damaged or cut"),
        (NEW + b"/ipns/example.org\n", (), "line 2: a stopped peer cannot resolve a path"),
        (NEW.replace(b"new", b"\\ud800"), (), "line 1"),
        (NEW.replace(b"new", b"n" * 2**21), (), "line 1: the pin takes more than"),
        (
            NEW,
            ("--rmin", "-1", "--rmax", "2"),
            "line 1: the pin would have the replication factors -1 and 2",
        ),
        (b'{"count": 9, "results": [{"pin": %b}]}' % NEW, (), "only 1 of the service's 9 pins"),
    ],
    ids=["text", "cut", "path", "surrogate", "large", "factors", "one page"],
)
def test_bad_input_changes_nothing(
    peer: StoppedPeer, text: bytes, options: tuple[str, ...], problem: str
) -> None:
    peer.was_member((), OLD)

    ran = peer.state("import", "-f", *options, stdin=text)

    assert 1 == ran.code
    assert problem in ran.err
    assert {"old"} == peer.exported().keys()
    assert ["raft", "raft.member"] == sorted(path.name for path in peer.folder.path.glob("raft*"))


def test_import_refuses_one_of_several_founders(run: Run) -> None:
    assert 0 == run("init", "--peers", f"/ip4/127.0.0.1/tcp/1/p2p/{OTHER}").code

    ran = run("state", "import", "-f", stdin=NEW)

    assert (2, True) == (ran.code, f"starts a cluster with {OTHER}" in ran.err)


@pytest.mark.slow
def test_import_survives_a_crash_at_each_step(peer: StoppedPeer) -> None:
    peer.was_member([OTHER], OLD)
    peer.folder.member_file.unlink()  # An earlier release wrote neither sign of a member.
    peer.folder.peerstore.unlink()
    with crash_images(peer.folder.path) as images:
        peer.state("import", "-f", stdin=NEW)

    assert 3 == len(images)
    for crashed in (StoppedPeer(peer.run, image) for image in images):
        assert not would_found_a_cluster(crashed)
        assert 0 == crashed.state("import", "-f", stdin=NEW).code
        assert ({"new"}, 1) == (crashed.exported().keys(), len(crashed.backups()))


# -- cleanup


@pytest.mark.slow
@pytest.mark.parametrize(
    ("others", "options", "is_first_start"),
    [((), (), True), ((OTHER,), (), False), ((OTHER,), ("--forget-cluster",), True)],
)
def test_cleanup_allows_a_new_cluster_only_if_the_old_one_is_gone_also_after_a_crash(
    peer: StoppedPeer, others: tuple[str, ...], options: tuple[str, ...], *, is_first_start: bool
) -> None:
    peer.was_member(others, OLD)
    if not is_first_start:  # An earlier release wrote neither sign of a member.
        peer.folder.member_file.unlink()
        peer.folder.peerstore.unlink()
    with crash_images(peer.folder.path) as images:
        ran = peer.state("cleanup", "-f", *options)

    assert is_first_start == ("--bootstrap" not in ran.out)
    assert not any(would_found_a_cluster(StoppedPeer(peer.run, image)) for image in images)
    for again in (StoppedPeer(peer.run, path) for path in (*images, peer.folder.path)):
        assert 0 == again.state("cleanup", "-f", *options).code
        assert (is_first_start, 1) == (would_found_a_cluster(again), len(again.backups()))


def test_cleanup_sets_damaged_data_aside_and_assumes_other_members(peer: StoppedPeer) -> None:
    peer.was_member((), OLD)
    (peer.folder.raft / "vote").unlink()

    told = json.loads(peer.state("cleanup", "-f", "--json").out)

    assert {"id": peer.id, "backup": str(*peer.backups()), "must_join": True} == told
    assert not would_found_a_cluster(peer)


@pytest.mark.slow
def test_cleanup_sets_a_malformed_snapshot_aside(peer: StoppedPeer) -> None:
    peer.was_member((), OLD)
    with peer.open() as stores:
        write_snapshot(stores.snapshots, snapshots.meta(5), [b"\x82"], 1)

    assert 0 == peer.state("cleanup", "-f").code
    assert 1 == len(peer.backups())


@pytest.mark.slow
def test_no_backup_replaces_another(peer: StoppedPeer, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.maintenance.raft_folder.time.strftime", lambda *_: "now")
    for _ in range(3):
        assert 0 == peer.state("import", "-f", stdin=NEW).code

    assert ["raft.old-now", "raft.old-now-2"] == [path.name for path in peer.backups()]


# -- all commands


@pytest.mark.slow
@pytest.mark.parametrize("command", [("export",), ("import", "-f"), ("cleanup", "-f")])
def test_running_peer_is_refused(peer: StoppedPeer, command: tuple[str, ...]) -> None:
    peer.was_member((), OLD)
    with peer.open():
        ran = peer.state(*command, stdin=NEW)

    assert (2, []) == (ran.code, peer.backups())
    assert "is running on this folder" in ran.err


@pytest.mark.slow
def test_nothing_is_changed_without_confirmation(peer: StoppedPeer, tmp_path: Path) -> None:
    peer.was_member((), OLD)
    (file := tmp_path / "pins.json").write_bytes(NEW)

    assert 1 == peer.state("cleanup", stdin=b"n\n").code
    assert 1 == peer.state("import", str(file)).code
    assert "confirm with --force" in peer.state("import", stdin=NEW).err
    assert [] == peer.backups()
    assert 0 == peer.state("import", str(file), stdin=b"y\n").code


def test_crdt_commands_are_refused_with_advice(run: Run) -> None:
    ran = run("state", "crdt", "dot", "--file", "x")

    assert (2, True) == (ran.code, "migrate from-crdt" in ran.err)
