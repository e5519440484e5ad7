"""``raft-node migrate from-crdt`` on real folders. Real CRDT peers are in ``interop_cluster``."""

import json
from pathlib import Path

import pytest

from keys.peer_id import PeerID
from node.config import load_config
from node.config.folder import PINNED_BY_GO
from node.errors import ConfigError
from pinstate.pin import NANOSECONDS_PER_S, Pin
from tests.support.node.cli_runner import Ran, Run
from tests.unit.node.maintenance.crdt_folder import crdt_peer
from tests.unit.node.maintenance.stopped_peer import (
    OTHER,
    StoppedPeer,
    crash_images,
    export_of,
    pin,
)

MEMBER = f"/ip4/127.0.0.1/tcp/9096/p2p/{OTHER}"


def migrate(peer: StoppedPeer, exports: list[list[Pin]], *options: str) -> Ran:
    files = [peer.folder.path.with_name(f"{number}.json") for number in range(len(exports))]
    for file, pins in zip(files, exports, strict=True):
        file.write_bytes(export_of(*pins))
    return peer.run("migrate", "from-crdt", str(peer.folder.path), *map(str, files), *options)


def files_of(peer: StoppedPeer) -> dict[str, bytes]:
    paths = [path for path in peer.folder.path.iterdir() if path.name != "cluster.lock"]
    return {path.name: path.read_bytes() for path in paths}


@pytest.mark.slow
def test_first_peer_gets_the_pins_of_all_exports_in_their_latest_version(
    run: Run, tmp_path: Path
) -> None:
    peer = crdt_peer(run, tmp_path, disable_repinning=False)
    before = files_of(peer)
    early, late = (
        [pin(name, timestamp=s * NANOSECONDS_PER_S, metadata={"s": str(s)}) for name in "ab"]
        for s in (1, 2)
    )
    exports = [[early[0], late[1], pin("first")], [late[0], early[1], pin("second")]]

    rehearsed = json.loads(migrate(peer, exports, "--dry-run", "--json").out)
    assert before == files_of(peer)
    ran = migrate(peer, exports)

    assert (4, 2) == (rehearsed["pins"], rehearsed["conflicts"])
    assert "3 pins; lacks 1 that others have" in ran.out
    assert "the exports differ" in ran.err
    assert "disable_repinning becomes true" in ran.err
    versions = {name: each["metadata"] for name, each in peer.exported().items()}
    assert {"a": {"s": "2"}, "b": {"s": "2"}, "first": None, "second": None} == versions
    config = load_config(peer.folder, {})
    assert (True, ()) == (config.cluster.disable_repinning, config.without_effect)
    assert before["service.json"] == (peer.folder.path / "service.json.crdt").read_bytes()
    assert "converted already" in migrate(peer, exports).err


@pytest.mark.slow
def test_a_peer_that_may_found_a_second_cluster_or_leaves_at_each_stop_is_warned(
    run: Run, tmp_path: Path
) -> None:
    peer = crdt_peer(run, tmp_path, leave_on_shutdown=True)
    peer.folder.peerstore.write_text(MEMBER)

    alone, first, joining = (
        migrate(peer, [[pin("a")]] * exports, "--dry-run", *options).err
        for exports, options in ((1, ()), (2, ()), (1, ("--join", MEMBER)))
    )

    assert [True, False, False] == ["on only one peer" in err for err in (alone, first, joining)]
    assert "Go erases its CRDT store" in joining
    assert "the exports have no pins" in migrate(peer, [[]], "--dry-run").err


@pytest.mark.slow
def test_other_peer_joins_and_takes_over_only_what_go_held_there(run: Run, tmp_path: Path) -> None:
    peer = crdt_peer(run, tmp_path)
    once = {"replication_factor_min": 1, "replication_factor_max": 1}
    here, there = (
        pin(holder, allocations=[PeerID.parse(holder).multihash], **once)
        for holder in (peer.id, OTHER)
    )

    assert 0 == migrate(peer, [[here, there, pin("all")]], "--join", MEMBER, "--non-voter").code

    taken = (peer.folder.path / PINNED_BY_GO).read_text().split()
    assert {here.cid_text, pin("all").cid_text} == set(taken)
    config = load_config(peer.folder, {})
    assert (False, (MEMBER,)) == (config.is_bootstrapped, config.join_multiaddrs)
    assert config.is_non_voter
    assert {} == peer.exported()
    assert (peer.folder.raft / "raft.db").is_dir()  # Go cannot start.


@pytest.mark.parametrize(
    ("changes", "options", "problem"),
    [
        ({"trusted": OTHER}, (), "repeat this with --trust-all"),
        ({"replication_factor_min": "x"}, (), "cluster.replication_factor_min"),
        ({}, ("--join", "/ip4/127.0.0.1/tcp/1"), "--join"),
        ({}, ("--non-voter",), "needs --join"),
        ({}, ("-c", "elsewhere"), "in place"),
    ],
)
def test_refusal_changes_nothing(
    run: Run, tmp_path: Path, changes: dict[str, str], options: tuple[str, ...], problem: str
) -> None:
    peer = crdt_peer(run, tmp_path, **changes)
    before = files_of(peer)

    ran = migrate(peer, [[pin("a")]], *options)

    assert (2, before) == (ran.code, files_of(peer))
    assert problem in ran.err


@pytest.mark.slow
def test_after_a_crash_at_any_step_only_go_starts_and_the_command_can_be_repeated(
    run: Run, tmp_path: Path
) -> None:
    peer = crdt_peer(run, tmp_path, trusted=OTHER)
    of_go = peer.folder.service_json.read_bytes()
    with crash_images(peer.folder.path) as images:
        assert 0 == migrate(peer, [[pin("a")]], "--trust-all").code

    assert len(images) >= 5
    for crashed in (StoppedPeer(run, image) for image in images):
        assert of_go == crashed.folder.service_json.read_bytes()
        with pytest.raises(ConfigError, match="crdt"):
            load_config(crashed.folder, {})
        assert 0 == migrate(crashed, [[pin("a")]], "--trust-all").code
        assert {"a"} == crashed.exported().keys()
