"""The examples that embed ``Consensus``: a small cluster on real Kubos, and a test beside Go."""

import os
import random
import shutil
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from itertools import combinations
from pathlib import Path

import pytest

from pinstate import cid_text, raw_sha256_cid
from tests.support.long_cases import first_in_ci
from tests.support.paths import PROJECT
from tests.support.processes.daemons import free_ports
from tests.support.processes.go_build import build_cluster_daemon, build_ipfs
from tests.support.processes.kubo import Kubo
from tests.support.processes.launcher import launch, run
from tests.support.releases import extract_release
from tests.support.waiting import PATIENCE_S, until

pytestmark = pytest.mark.ipfs_cluster

_SMALL_CLUSTER = (sys.executable, PROJECT / "examples/small_cluster.py")
_OUTCOMES = ("done", "not done", "unknown")
_UNFETCHABLE = cid_text(raw_sha256_cid(b"no Kubo has this block"))


class Peer:
    """A process of ``small_cluster.py``, and its Kubo."""

    def __init__(self, folder: Path, peer_id: str, kubo: Kubo) -> None:
        self.folder, self.peer_id, self.kubo = folder, peer_id, kubo
        self._answers, self._log = folder / "answers", folder / "log"
        self._running = ExitStack()

    def start(self) -> None:
        """Start the process with an empty log."""
        url = f"http://127.0.0.1:{self.kubo.api_multiaddr.rpartition('/')[2]}"
        reading, writing = os.pipe()
        self._commands = self._running.enter_context(os.fdopen(writing, "w"))
        with (
            os.fdopen(reading) as stdin,
            self._answers.open("w") as out,
            self._log.open("w") as log,
        ):
            process = launch([*_SMALL_CLUSTER, "run", self.folder, url], out, log, stdin=stdin)
        self._process = process
        self._running.callback(process.wait, PATIENCE_S)
        self._running.callback(process.kill)

    def stop(self) -> None:
        """End the input of the process, which then writes a snapshot and exits."""
        self._commands.close()
        assert 0 == self._process.wait(PATIENCE_S)
        self.kill()

    def kill(self) -> None:
        """End the process with SIGKILL if it runs."""
        self._running.close()

    def ask(self, command: str) -> list[str]:
        """Return the lines of the answer to ``command``. The last one is the outcome."""
        known = len(self._answers.read_text())
        print(command, file=self._commands, flush=True)
        return until(
            lambda: self._answers.read_text()[known:].split("\n")[:-1],
            lambda lines: lines and lines[-1].startswith(_OUTCOMES),
            explain=self._log.read_text,
        )

    def do(self, command: str) -> list[str]:
        *lines, outcome = self.ask(command)
        assert "done" == outcome, self._log.read_text()
        return lines

    def leader(self) -> str:
        return self.do("list")[0].removeprefix("leader ")

    def holders(self) -> dict[str, set[str]]:
        return {cid: set(holders) for cid, *holders in map(str.split, self.do("list")[1:])}

    def wait_for(self, text: str) -> None:
        until(self._log.read_text, lambda log: text in log, explain=lambda: f"expected: {text}")


class Files:
    """Files of several blocks each, so that a pin of the root alone would lose content."""

    def __init__(self) -> None:
        self._added: dict[str, tuple[str, str]] = {}

    def add(self, kubo: Kubo, name: str) -> str:
        text = random.Random(name).randbytes(300_000).hex()
        cid = kubo.add(text)
        self._added[cid] = name, text
        return cid

    def names(self, cids: set[str]) -> set[str]:
        return {self._added[cid][0] for cid in cids}

    def kept_by(self, kubo: Kubo) -> set[str]:
        """Collect the garbage of ``kubo``, and return the names of the files that it reads offline."""
        kubo.collect_garbage()
        return {name for cid, (name, text) in self._added.items() if text == kubo.read(cid)}


@pytest.fixture
def peers(network: None, tmp_path: Path) -> Iterator[list[Peer]]:
    addresses = [f"/ip4/127.0.0.1/tcp/{port}" for port in free_ports(3)]
    created = run([*_SMALL_CLUSTER, "init", tmp_path / "peers", *addresses])
    assert 0 == created.returncode, created.stderr
    with ExitStack() as running:
        peers = []
        for number, line in enumerate(created.stdout.splitlines()):
            folder, peer_id = line.rsplit(maxsplit=1)
            kubo = running.enter_context(Kubo(build_ipfs(), tmp_path / f"kubo-{number}"))
            peers.append(peer := Peer(Path(folder), peer_id, kubo))
            running.callback(peer.kill)
        for one, other in combinations(peers, 2):
            one.kubo.connect(other.kubo)
        for peer in peers:
            peer.start()
        yield peers


def wait_for_copies(peers: list[Peer]) -> dict[Peer, set[str]]:
    """Wait until each of ``peers`` holds the fetchable CIDs that are allocated to it, and return those."""
    holders = peers[0].holders()
    del holders[_UNFETCHABLE]
    shares = {peer: {cid for cid in holders if peer.peer_id in holders[cid]} for peer in peers}
    for peer, share in shares.items():
        for cid in share:
            peer.wait_for(f"holds {cid}")
    return shares


def test_small_cluster_loses_nothing_when_one_peer_and_then_all_are_killed(
    peers: list[Peer],
) -> None:
    for peer in peers:
        peer.wait_for("runs as")
    leader_id = peers[0].leader()
    (victim,) = (peer for peer in peers if peer.peer_id == leader_id)
    first, second = (peer for peer in peers if peer is not victim)

    files = Files()
    own, own_direct = files.add(victim.kubo, "own"), files.add(victim.kubo, "own direct")
    victim.kubo.post("pin/add", arg=own)
    victim.kubo.post("pin/add", arg=own_direct, recursive="false")
    kept, dropped, pair = (files.add(first.kubo, name) for name in ("kept", "dropped", "pair"))
    for cid in (_UNFETCHABLE, own, own_direct, kept, dropped):
        first.do(f"pin {cid} 3")
    second.do(f"pin {pair} 2")
    wait_for_copies(peers)

    victim.kill()
    victim.kubo.stop()
    assert leader_id != first.leader()
    late = files.add(second.kubo, "late")
    first.do(f"pin {late} 3")
    for cid in (own, own_direct, dropped):
        second.do(f"unpin {cid}")

    # The peer applies the missed unpins while its Kubo is down, and dies before it can carry them out.
    # changes() does not report them again, so only the names of Kubo's pins reveal the content.
    victim.start()
    assert dropped not in victim.holders()
    victim.kill()
    victim.start()
    victim.wait_for(f"{late} failed")
    victim.kubo.start()
    victim.kubo.connect(second.kubo)
    shares = wait_for_copies(peers)
    expected = {peer: files.names(share) for peer, share in shares.items()}
    assert [{"kept", "late"}, *2 * [{"kept", "late", "pair"}]] == sorted(expected.values(), key=len)
    expected[victim] |= {"own", "own direct"}
    for peer in peers:
        until(partial(files.kept_by, peer.kubo), expected[peer].__eq__)

    # A peer without a majority cannot replay its log. The command's timeout gives it time to do harm.
    for peer in peers:
        peer.kill()
    first.start()
    assert first.ask("list")[-1].startswith("not done")
    assert expected[first] == files.kept_by(first.kubo)

    second.start()
    victim.start()
    assert shares == wait_for_copies(peers)
    for peer in peers:
        assert expected[peer] == files.kept_by(peer.kubo)


def test_small_cluster_keeps_its_content_when_a_folder_is_outdated_or_lost(
    peers: list[Peer],
) -> None:
    peer, files = peers[0], Files()
    folder, backup = peer.folder / "raft", peer.folder / "backup"
    peer.do(f"pin {(old := files.add(peer.kubo, 'old'))} 3")
    peer.wait_for(f"holds {old}")
    # A leader's log may grow after its last snapshot, and then waits for a leader. A follower's does not.
    peer.stop()
    peers[1].do("list")
    peer.start()
    peer.do("list")
    peer.stop()
    shutil.copytree(folder, backup)
    peer.start()
    peer.do(f"pin {(new := files.add(peer.kubo, 'new'))} 3")
    peer.wait_for(f"holds {new}")
    for each in peers:
        each.kill()

    for damage in (partial(backup.rename, folder), (peer.folder / "raft.member").unlink):
        shutil.rmtree(folder)
        damage()
        peer.start()
        assert peer.ask("list")[-1].startswith("not done")
        assert {"old", "new"} == files.kept_by(peer.kubo)
        peer.kill()


@pytest.mark.parametrize("release", first_in_ci(1, ["main", "6f1cf11"]))
def test_copy_of_the_test_with_go_passes_in_an_empty_folder(
    network: None, tmp_path: Path, release: str
) -> None:
    source = PROJECT if release == "main" else extract_release(release, tmp_path / "release")
    folder = tmp_path / "empty"
    folder.mkdir()
    shutil.copy(source / "examples/test_with_go.py", folder)
    path = f"{build_cluster_daemon().parent}{os.pathsep}{os.environ['PATH']}"
    done = run(
        [sys.executable, "-m", "pytest", "-W", "error", "--basetemp", tmp_path / "runs"],
        joins_output=True,
        cwd=folder,
        environment=os.environ | {"PATH": path, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
    )
    assert 0 == done.returncode, done.stdout
    assert "2 passed" in done.stdout
