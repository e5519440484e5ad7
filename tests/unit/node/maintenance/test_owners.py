"""Every command that opens a peer's folder: as root, on a read-only mount, and without rights."""

import ctypes
import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from node import BlockingClusterPeer
from node.cli import folder_owner
from node.config import Folder, load_config
from node.embedding.peer_folder import PeerArguments, open_folder
from node.errors import FolderError
from node.maintenance.own_files import make_private
from pinstate.log_op import LogOp
from raft_over_libp2p import limits
from tests.support.node.cli_runner import Run
from tests.support.node.folder_owners import (
    USER,
    add_group_rights,
    give_away,
    needs_root,
    of_root,
    tree,
)
from tests.unit.node.maintenance.crdt_folder import crdt_peer
from tests.unit.node.maintenance.restored_peer import GO_SNAPSHOT
from tests.unit.node.maintenance.stopped_peer import StoppedPeer, export_of, pin
from tests.unit.node.migration.go_folder import CLUSTER, change_settings, make_go_peer

READERS = [
    ("member", "state export -f {out}/export.json"),
    ("member", "recover-cluster {out}/peers.json --dry-run"),
    ("member", "migrate to-go --dry-run"),
    ("go", "state export"),
    ("go", "migrate from-go {peer} --dry-run"),
    ("go", "snapshot inspect {peer}/raft/snapshots/2-7-1795391913818"),
    ("crdt", "migrate from-crdt {peer} {out}/pins.json --dry-run"),
]
WRITERS = [
    ("empty", "init"),
    ("new", "init --force"),
    ("new", f"snapshot restore {GO_SNAPSHOT}"),
    ("member", "state import -f {out}/pins.json"),
    ("member", "state cleanup -f"),
    ("member", "recover-cluster {out}/peers.json"),
    ("member", "migrate to-go"),
    ("go", "migrate from-go {peer}"),
    ("crdt", "migrate from-crdt {peer} {out}/pins.json"),
]
CLIENTS = ["id", "reload", "status", "check", "pin ls", "snapshot save {out}/saved"]

pytestmark = pytest.mark.slow


def prepare(run: Run, out: Path, kind: str, command: str) -> list[str]:
    """Create a peer of ``kind`` in ``out``, and return the arguments of ``command`` for it."""
    peer = out / "peer"
    (out / "pins.json").write_bytes(export_of(pin("imported")))
    (out / "pins.json").chmod(0o600)
    if kind == "empty":
        peer.mkdir()
        peer.chmod(0o775)
    elif kind == "go":
        make_go_peer(peer, CLUSTER / "raft-folder-removed-peer")
        (peer / "cluster.lock").unlink()
        change_settings(peer, "ipfs_connector", ipfshttp={"node_multiaddress": ""})
    elif kind == "crdt":
        crdt_peer(lambda *arguments: run("-c", str(peer), *arguments), out)
    else:
        # Go needs the address of an IPFS daemon. No daemon answers at this one.
        assert 0 == run("-c", str(peer), "init", "--ipfs", "/ip4/127.0.0.1/tcp/1").code
    if kind == "member":
        stopped = StoppedPeer(run, peer)
        stopped.was_member([], LogOp.pin(pin("stored")))
        (out / "peers.json").write_text(json.dumps([{"id": stopped.id, "address": stopped.id}]))
        # A start would remove these remains of a crash, and create the lock file.
        (peer / "raft/log/0000000000000009.log.tmp").touch()
        (peer / "raft/snapshots/1-1-1.tmp").mkdir()
        (peer / "cluster.lock").unlink()
    return ["-c", str(peer), *(word.format(out=out, peer=peer) for word in command.split())]


def look(folder: Path) -> dict[Path, object]:
    """Return each name with its mode and owner. Any change of a file also changes its ctime."""
    found = {path: path.lstat() for path in tree(folder)}
    return {
        path: (each.st_mode, each.st_uid, each.st_ino, path.is_file() and each.st_ctime_ns)
        for path, each in found.items()
    }


@contextmanager
def without_capabilities() -> Iterator[None]:
    """Let modes apply to this thread, also if it is root."""
    if os.geteuid() != 0:
        yield
        return
    libc = ctypes.CDLL(None)
    header, held = (ctypes.c_uint32 * 2)(0x20080522, 0), (ctypes.c_uint32 * 6)()
    assert 0 == libc.capget(header, held)
    assert 0 == libc.capset(header, (ctypes.c_uint32 * 6)(0, *held[1:3], 0, *held[4:]))
    try:
        yield
    finally:
        assert 0 == libc.capset(header, held)


@pytest.fixture(autouse=True)
def _pinsets_are_on_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "SMALL_SNAPSHOT_BYTES", 0)


@pytest.mark.parametrize(("kind", "command"), READERS)
def test_command_that_only_reads_changes_nothing(
    run: Run, tmp_path: Path, kind: str, command: str
) -> None:
    arguments = prepare(run, tmp_path, kind, command)
    add_group_rights(tmp_path / "peer")
    before = look(tmp_path / "peer")

    ran = run(*arguments)

    assert 0 == ran.code, ran.err
    assert before == look(tmp_path / "peer")


def test_init_that_refuses_a_member_changes_nothing(run: Run, tmp_path: Path) -> None:
    arguments = prepare(run, tmp_path, "member", "init --force")
    before = look(tmp_path / "peer")
    assert "holds the log of a cluster" in run(*arguments).err
    assert before == look(tmp_path / "peer")


_RUN_ALL = """
import json, sys
from node.cli.main import main
from raft_over_libp2p import limits
limits.SMALL_SNAPSHOT_BYTES = 0
for arguments in json.loads(sys.argv[1]):
    try:
        main(arguments)
    except SystemExit as ended:
        assert not ended.code, arguments
"""


@pytest.mark.root
@needs_root
def test_commands_that_only_read_work_on_a_read_only_mount(run: Run, tmp_path: Path) -> None:
    for name in ("member", "go", "crdt", "temporary"):
        (tmp_path / name).mkdir()
    for kind in ("member", "go", "crdt"):
        prepare(run, tmp_path / kind, kind, "")
    commands = [
        f"-c {{peer}} {command}".format(out=tmp_path / kind, peer=tmp_path / kind / "peer").split()
        for kind, command in READERS
    ]
    mount = 'for peer in "$0"/*/peer; do mount --bind -o ro "$peer" "$peer"; done; exec "$@"'
    program = [sys.executable, "-c", _RUN_ALL, json.dumps(commands)]

    ran = subprocess.run(
        ["unshare", "--mount", "sh", "-ec", mount, str(tmp_path), *program],
        env=os.environ | {"TMPDIR": str(tmp_path / "temporary")},
        capture_output=True,
        text=True,
    )

    assert 0 == ran.returncode, ran.stderr
    assert "stored" in (tmp_path / "member/export.json").read_text()
    assert [] == list((tmp_path / "temporary").iterdir())


@pytest.mark.root
@needs_root
@pytest.mark.parametrize(("kind", "command"), [READERS[0], *WRITERS])
def test_root_leaves_no_file_of_its_own_at_any_step_of_a_command(
    run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kind: str, command: str
) -> None:
    arguments, peer = prepare(run, tmp_path, kind, command), tmp_path / "peer"
    give_away(peer)
    steps: list[list[Path]] = []
    fsync = os.fsync

    def look_and_sync(descriptor: int) -> None:
        steps.append(of_root(peer))  # A kill could come now.
        fsync(descriptor)

    monkeypatch.setattr(os, "fsync", look_and_sync)
    ran = run(*arguments)

    assert 0 == ran.code, ran.err
    assert steps
    assert not any([*steps, of_root(peer)])
    (tmp_path / "later").touch()
    assert {0} == {path.stat().st_uid for path in tmp_path.iterdir() if path != peer}


@pytest.mark.root
@needs_root
def test_root_that_cannot_create_files_for_the_owner_only_reads(
    run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    arguments, peer = prepare(run, tmp_path, "member", "state cleanup -f"), tmp_path / "peer"
    give_away(peer)
    before = look(peer)
    monkeypatch.setattr(folder_owner, "_create_files_as", lambda *_: False)

    refused, exported = run(*arguments), run("state", "export")

    assert (2, 0) == (refused.code, exported.code)
    assert "Run this command as that user" in refused.err
    assert before == look(peer)


@pytest.mark.root
@needs_root
def test_root_that_cannot_create_files_for_the_owner_still_creates_and_runs_a_peer(
    run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    arguments, peer = prepare(run, tmp_path, "empty", "init --ipfs none"), tmp_path / "peer"
    os.chown(peer, USER, 0)
    started: list[object] = []
    monkeypatch.setattr("node.daemon.run.run_daemon", started.append)

    with without_capabilities():
        assert (0, 0) == (run(*arguments).code, run("-c", str(peer), "daemon").code)

    assert started
    assert "files that root creates" in caplog.text


@pytest.mark.root
@needs_root
def test_embedded_peer_of_root_runs_on_a_users_folder_and_keeps_the_settings_readable(
    run: Run, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    prepare(run, tmp_path, "member", "")
    folder = Folder(tmp_path / "peer")
    give_away(folder.path)
    os.chown(folder.service_json, 0, USER)
    folder.service_json.chmod(0o640)

    open_embedded(folder.path)

    assert 0o640 == folder.service_json.stat().st_mode & 0o777
    assert "files that root creates" in caplog.text


def test_import_that_cannot_rename_the_raft_folder_changes_nothing(
    run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    arguments = prepare(run, tmp_path, "member", "state import -f {out}/pins.json")
    peer = tmp_path / "peer"
    (peer / "cluster.lock").touch()
    peer.chmod(0o500)
    # access(2) counts the capabilities that root can take back.
    monkeypatch.setattr("node.migration.scratch.is_read_only", lambda path: path == str(peer))
    before = look(peer)

    with without_capabilities():
        ran = run(*arguments)

    assert 2 == ran.code, ran.err
    assert "raft.importing.tmp" in ran.err
    assert before == look(peer)


def open_embedded(folder: Path) -> None:
    with BlockingClusterPeer.open(
        folder, listen="/ip4/127.0.0.1/tcp/0", settings={"cluster.mdns_interval": "0s"}
    ):
        pass


@pytest.mark.parametrize("mode", [0o000, 0o600])
@pytest.mark.parametrize("closed", [".", "peer", "peer/raft"])
def test_folder_that_cannot_be_entered_gives_an_error(
    run: Run, tmp_path: Path, closed: str, mode: int
) -> None:
    out = tmp_path / "out"
    out.mkdir()
    prepare(run, out, "member", "")
    commands = [command for _, command in READERS + WRITERS] + ["daemon", *CLIENTS]
    if closed == "peer/raft":  # The others do not open this folder, or only rename it.
        commands = ["daemon", "init --force", "state export", "state cleanup -f", "migrate to-go"]
    for name in ("pins.json", "peers.json"):
        (out / name).rename(tmp_path / name)
    (out / closed).chmod(mode)
    try:
        with without_capabilities():
            for command in commands:
                words = command.format(out=tmp_path, peer=out / "peer").split()
                ran = run("-c", str(out / "peer"), *words)
                assert 2 == ran.code, (command, ran.err)
                assert "Permission denied" in ran.err or "not readable" in ran.err, command
    finally:
        (out / closed).chmod(0o700)


def test_embedded_peer_reports_a_folder_that_cannot_be_entered(tmp_path: Path) -> None:
    (tmp_path / "peer").mkdir(mode=0o600)
    unset = dict.fromkeys(("secret", "ipfs", "name", "api", "pinning_api"))
    arguments = PeerArguments(listen=(), join=(), settings={}, has_store=False, **unset)
    with without_capabilities(), pytest.raises(FolderError, match=r"peer belongs to user .*0600"):
        open_folder(Folder(tmp_path / "peer"), arguments)  # Another thread would have capabilities.


def test_embedded_peer_takes_the_rights_of_the_group_off_and_deletes_what_a_kill_left(
    run: Run, tmp_path: Path
) -> None:
    peer = tmp_path / "peer"
    prepare(run, tmp_path, "member", "")
    left = ["scratch-a1b2c3d4", ".service.json.7.tmp", ".peerstore.7.tmp"]
    left += [".init-a1b2c3d4/identity.json", "raft.importing.tmp/file", "raft/scratch.tmp/file"]
    for name in (*left, "ipfs-pins.sqlite", "raft.old-20260101T000000Z/vote"):
        (peer / name).parent.mkdir(mode=0o700, exist_ok=True)
        (peer / name).touch(mode=0o600)
    (peer / "scratch-operator").write_text("notes")
    for path in tree(peer):
        path.chmod(0o700 if path.is_dir() else 0o600)
    add_group_rights(peer)

    open_embedded(peer)

    assert [] == [name for name in left if (peer / name).exists()]
    assert (peer / "raft.old-20260101T000000Z/vote").exists()
    shared = [path for path in tree(peer) if path.stat().st_mode & 0o020]
    assert [peer, peer / "scratch-operator"] == shared


@pytest.mark.root
@needs_root
def test_linked_identity_that_a_foreign_group_can_read_is_refused(run: Run, tmp_path: Path) -> None:
    assert 0 == run("init").code
    folder, secret = Folder(tmp_path / "peer"), tmp_path / "secret"
    folder.identity_json.rename(secret)
    folder.identity_json.symlink_to(secret)
    secret.chmod(0o440)
    make_private(load_config(folder, {}))

    os.chown(secret, 0, USER)
    with pytest.raises(FolderError, match=f"group {USER} can access .*0440.*chmod 600"):
        make_private(load_config(folder, {}))


@pytest.mark.root
@needs_root
def test_foreign_group_may_read_linked_settings_without_secrets(run: Run, tmp_path: Path) -> None:
    assert 0 == run("init", "--ipfs", "none").code
    folder, settings = Folder(tmp_path / "peer"), tmp_path / "settings"
    folder.service_json.rename(settings)
    folder.service_json.symlink_to(settings)
    os.chown(settings, 0, USER)
    settings.chmod(0o640)
    with pytest.raises(FolderError, match=f"group {USER} can access"):
        make_private(load_config(folder, {}))

    document = json.loads(settings.read_text())
    document["cluster"]["secret"] = ""
    settings.write_text(json.dumps(document))
    make_private(load_config(folder, {}))
