"""What a daemon refuses before it opens anything, and how it ends when its disk fails."""

import json
import os
import signal
import time
from collections.abc import AsyncIterator, Callable
from contextlib import ExitStack, asynccontextmanager
from pathlib import Path

import pytest
import trio

from node.cli.main import main
from node.config import Folder
from node.maintenance.folder_setup import NewPeer, create_folder
from node.peers.returning import HistoryUnproven
from node.pinset.database import DatabaseDamaged
from raft_over_libp2p.errors import DurabilityLost, StorageError, TooManyOpenFiles
from raft_over_libp2p.raft.single_error import single_error
from tests.support.node.fakes import FakeConsensus


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    create_folder(
        Folder(tmp_path / "peer"), NewPeer(pinning_listen_multiaddrs=(), ipfs_multiaddr="")
    )
    return tmp_path / "peer"


def _refusal(folder: Path, capsys: pytest.CaptureFixture[str], *arguments: str) -> str:
    before = {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}
    with pytest.raises(SystemExit) as ended:
        main(["-c", str(folder), "daemon", *arguments])
    said = capsys.readouterr().err
    after = {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}

    assert ended.value.code == 2
    assert len(said.splitlines()) == 1, said
    assert before == {
        path: content for path, content in after.items() if path.name != "cluster.lock"
    }
    return said


def test_an_identity_that_others_can_read_is_refused(
    folder: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (folder / "identity.json").chmod(0o644)

    assert str(folder / "identity.json") in _refusal(folder, capsys)


def test_the_raft_log_of_a_go_peer_is_refused_naming_the_take_over(
    folder: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (folder / "raft").mkdir(mode=0o700)
    (folder / "raft/raft.db").write_bytes(b"bolt")

    assert "migrate from-go" in _refusal(folder, capsys)


@pytest.mark.parametrize("flag", ["--listen", "--api-listen"])
def test_an_address_that_is_no_multiaddr_is_refused_with_an_example(
    folder: Path, capsys: pytest.CaptureFixture[str], flag: str
) -> None:
    said = _refusal(folder, capsys, flag, "0.0.0.0:9096")

    assert f"{flag}: '0.0.0.0:9096' is not a multiaddr" in said
    assert "write, for example, /ip4/127.0.0.1/tcp/909" in said


def test_a_founder_whose_raft_data_is_gone_does_not_found_a_second_cluster(
    folder: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    own = json.loads((folder / "identity.json").read_text())["id"]
    (folder / "peerstore").write_text(f"/ip4/10.0.0.1/tcp/9096/p2p/{own}\n")
    (folder / "ipfs-pins.sqlite").touch()  # It has run.

    assert "raft-node init --force --wait" in _refusal(folder, capsys)


def test_a_folder_that_was_never_initialised_says_what_to_run(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert "raft-node init" in _refusal(tmp_path / "nothing", capsys)


@pytest.mark.parametrize(
    ("file", "text", "named"),
    [
        ("service.json", "{", "service.json: is not JSON"),
        ("service.json", '{"consensus": {"raft": {"heartbeat_timeout": 1}}}', "heartbeat_timeout: 1"),
        ("service.json", '{"cluster": {"peer_addresses": ["/ip4/1.2.3"]}}', "/ip4/1.2.3"),
        ("service.json", '{"consensus": {"raft": {"init_peerset": [12]}}}', "init_peerset: [12]"),
        ("identity.json", "{}", "identity.json"),
        ("identity.json", "no json", "identity.json"),
    ],
)  # fmt: skip
def test_a_malformed_file_is_named(
    folder: Path, capsys: pytest.CaptureFixture[str], file: str, text: str, named: str
) -> None:
    (folder / file).write_text(text)

    assert named in _refusal(folder, capsys)


def test_faults_of_all_files_are_named_at_once(
    folder: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    api = {"restapi": {"http_listen_multiaddress": "/ip4/0.0.0.0/tcp/9094"}}
    (folder / "service.json").write_text(json.dumps({"cluster": {"secrte": ""}, "api": api}))
    (folder / "identity.json").write_text("{}")

    with pytest.raises(SystemExit, match="2"):
        main(["-c", str(folder), "daemon"])

    named = [
        line.removeprefix("error: ").split(": ")[1] for line in capsys.readouterr().err.splitlines()
    ]
    assert ["cluster.secrte", str(folder / "identity.json"), "/ip4/0.0.0.0/tcp/9094"] == named


class _DiskFails(FakeConsensus):
    """A consensus whose disk fails while it runs."""

    error: StorageError
    database = None

    @classmethod
    @asynccontextmanager
    async def open(cls, *_: object, **__: object) -> AsyncIterator[_DiskFails]:
        async def fail() -> None:
            raise cls.error

        with single_error():
            async with trio.open_nursery() as nursery:
                nursery.start_soon(fail)
                yield cls()

    @property
    def _event_log(self) -> trio.CancelScope:
        return trio.CancelScope()

    def take_folder_lock(self) -> ExitStack:
        return ExitStack()

    def set_relay_report(self, report: object) -> None:
        pass

    def set_go_turns(self, turns: object) -> None:
        """Nothing is written."""

    def set_client(self, client: object) -> None:
        """Nothing is forwarded."""

    async def rm_peer(self, peer: object, **_: object) -> None:
        """No peer is removed."""

    async def add_non_voter(self, multiaddr: object, **_: object) -> None:
        """No peer is added."""


@pytest.mark.parametrize(
    ("error", "code", "told"),
    [
        (DurabilityLost("fdatasync failed"), 74, "error: the disk failed: fdatasync failed"),
        (TooManyOpenFiles("cannot open log/1"), 1, "error: cannot open log/1"),
    ],
)
def test_the_exit_code_tells_a_supervisor_whether_to_start_the_daemon_again(
    folder: Path,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
    error: StorageError,
    code: int,
    told: str,
) -> None:
    monkeypatch.setattr(_DiskFails, "error", error, raising=False)
    monkeypatch.setattr("node.embedding.running_peer.Consensus", _DiskFails)
    any_port = "/ip4/127.0.0.1/tcp/0"

    with pytest.raises(SystemExit) as ended:
        main(["-c", str(folder), "daemon", "--listen", any_port, "--api-listen", any_port])

    assert ended.value.code == code
    assert capsys.readouterr().err.splitlines()[-1] == told


@pytest.mark.parametrize("step", [1, -1])
def test_the_daemon_starts_again_once_for_each_cause(
    folder: Path, monkeypatch: pytest.MonkeyPatch, step: int
) -> None:
    own = Folder(folder).load_identity({}).peer_id
    errors = [DatabaseDamaged("damaged"), HistoryUnproven(own, "a member")][::step] * 2

    async def fail(*_arguments: object) -> None:
        raise errors.pop(0)

    monkeypatch.setattr("node.daemon.run._run_once", fail)

    with pytest.raises(SystemExit, match="1"):
        main(["-c", str(folder), "daemon"])

    assert 1 == len(errors)


def test_sigterm_ends_a_start_that_builds_the_database(
    folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def load_for_ever(_folder: Path, _pins: object, check: Callable[[], None]) -> None:
        os.kill(os.getpid(), signal.SIGTERM)
        while True:
            check()
            time.sleep(0.001)

    monkeypatch.setattr("node.pinset.machine.load", load_for_ever)
    monkeypatch.setattr("node.daemon.run._USUAL_START_S", 0)
    monkeypatch.setattr("node.daemon.run._exit_after", lambda _: None)
    loopback = "/ip4/127.0.0.1/tcp/0"

    with pytest.raises(SystemExit) as ended:
        main(["-c", str(folder), "daemon", "--listen", loopback, "--api-listen", loopback])

    assert not ended.value.code
