"""The commands that create, change, recover and migrate a non-voter."""

import json
from pathlib import Path

import pytest

from node.config import Folder, load_config
from raft_over_libp2p.errors import ChangeConflict
from raft_over_libp2p.storage.bootstrap import bootstrap_cluster
from raft_over_libp2p.storage.data_folder import DataFolder
from raft_over_libp2p.types import Configuration, Server, ServerID, Suffrage
from tests.support.node.cli_runner import Run
from tests.support.node.fakes import B, C, FakeConsensus

WHERE = f"/ip4/127.0.0.1/tcp/9096/p2p/{C}"


@pytest.mark.parametrize("flags", [(), ("--non-voter",)])
def test_init_writes_the_setting_only_for_a_non_voter(
    run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, flags: tuple[str, ...]
) -> None:
    monkeypatch.setenv("CLUSTER_SECRET", "ab" * 32)
    folder = Folder(tmp_path / "peer")

    ran = run("init", "--join", WHERE, *flags)

    assert bool(flags) == ("as a non-voter" in ran.out) == load_config(folder, {}).is_non_voter
    # An earlier release refuses the key, and so does not join as a voter.
    assert bool(flags) == ("non_voter" in folder.service_json.read_text())


@pytest.mark.parametrize("flags", [(), ("--wait",)])
def test_non_voter_needs_join(run: Run, tmp_path: Path, flags: tuple[str, ...]) -> None:
    ran = run("init", "--non-voter", *flags)

    assert (2, False) == (ran.code, (tmp_path / "peer").exists())
    assert "--non-voter needs --join" in ran.err


@pytest.mark.parametrize(("verb", "role"), [("promote", "a voter"), ("demote", "a non-voter")])
def test_vote_is_changed_by_name_or_refused_with_the_reason(
    run: Run, url: str, consensus: FakeConsensus, verb: str, role: str
) -> None:
    done = run("--host", url, "peers", verb, "node-b")
    assert (0, f"node-b is {role}\n") == (done.code, done.out)
    assert [(f"{verb}_peer", B)] == consensus.changes

    consensus.error = ChangeConflict("the reason")
    refused = run("--host", url, "peers", verb, B)
    assert (1, "") == (refused.code, refused.out)
    assert "the reason" in refused.err


def test_peers_add_says_that_a_non_voter_stayed_one(
    run: Run, url: str, consensus: FakeConsensus
) -> None:
    consensus.suffrages[C] = Suffrage.NONVOTER

    assert f"{C} node-x is a non-voter\n" == run("--host", url, "peers", "add", WHERE).out


@pytest.fixture
def non_voter(run: Run, tmp_path: Path) -> ServerID:
    """The stopped peer in the default folder, whose cluster has the voter B."""
    run("init", "--consensus", "raft")
    folder = Folder(tmp_path / "peer")
    own = ServerID(str(folder.load_identity().peer_id))
    members = (Server(ServerID(B), B), Server(own, own, Suffrage.NONVOTER))
    with DataFolder.open(folder.raft, own) as stores:
        bootstrap_cluster(stores, Configuration(members))
    return own


@pytest.mark.parametrize("flags", [(), ("--dry-run",)])
def test_non_voter_is_not_migrated_to_go(
    run: Run, non_voter: ServerID, tmp_path: Path, flags: tuple[str, ...]
) -> None:
    ran = run("migrate", "to-go", *flags)

    assert 2 == ran.code
    assert f"{non_voter} is a non-voter" in ran.err
    assert (tmp_path / "peer/raft/FORMAT").is_file()


@pytest.mark.parametrize(
    ("keys", "code", "said"),
    [({}, 0, "had no vote and gets one"), ({"non_voter": True}, 2, "Recover only the voters")],
)
def test_non_voter_is_recovered_only_as_a_voter_and_with_a_warning(
    run: Run, non_voter: ServerID, tmp_path: Path, *, keys: dict[str, bool], code: int, said: str
) -> None:
    file = tmp_path / "peers.json"
    own = {"id": non_voter, "address": non_voter} | keys
    file.write_text(json.dumps([{"id": B, "address": B}, own]))

    ran = run("recover-cluster", str(file))

    assert code == ran.code
    assert said in ran.err
