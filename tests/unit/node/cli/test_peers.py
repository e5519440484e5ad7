"""Members and leadership as a person changes them, against a fake peer."""

import json
from pathlib import Path

import pytest

from raft_over_libp2p.errors import NoLeader, OutcomeUnknown, ProposalRefused, RaftError
from raft_over_libp2p.types import Suffrage
from tests.support.node.cli_runner import Run, serving
from tests.support.node.fakes import A, B, C, FakeConsensus, FakeDirectory

WHERE = f"/ip4/10.0.0.3/tcp/9096/p2p/{C}"


def test_the_members_are_listed_with_role_lag_and_reason(
    run: Run, url: str, consensus: FakeConsensus
) -> None:
    consensus.suffrages[B] = Suffrage.STAGING

    ran = run("--host", url, "peers", "ls")

    assert ran.code == 0
    assert ran.out == (
        "ID                                                    NAME    ROLE\n"
        f"{A}  node-a  leader\n"
        f"{B}  node-b  learner\n"
        f"{C}  node-c  voter\n"
    )


def test_peers_ls_json_prints_each_members_own_description(run: Run, url: str) -> None:
    ran = run("--host", url, "peers", "ls", "--json")

    peers = [json.loads(line) for line in ran.out.splitlines()]
    assert [A, B, C] == [peer["id"] for peer in peers]
    assert peers[2]["error"] == "connection refused"


@pytest.mark.parametrize(
    ("named", "change"), [(WHERE, ("log_add_peer", WHERE)), (C, ("add_peer", C))]
)
def test_a_peer_is_added_by_multiaddr_or_id(
    run: Run, url: str, consensus: FakeConsensus, named: str, change: tuple[str, str]
) -> None:
    ran = run("--host", url, "peers", "add", named)

    assert (0, f"{C} node-x is a voter\n") == (ran.code, ran.out)
    assert [change] == consensus.changes


def test_a_peer_is_removed(run: Run, url: str, consensus: FakeConsensus) -> None:
    ran = run("--host", url, "peers", "rm", C)

    assert (0, f"{C} is removed\n") == (ran.code, ran.out)
    assert [("log_rm_peer", C)] == consensus.changes


def test_a_peer_is_removed_by_its_name(run: Run, url: str, consensus: FakeConsensus) -> None:
    ran = run("--host", url, "peers", "rm", "node-b")

    assert (0, f"{B} is removed\n") == (ran.code, ran.out)
    assert [("log_rm_peer", B)] == consensus.changes


def test_peers_rm_refuses_a_name_that_several_members_have(
    run: Run, consensus: FakeConsensus, tmp_path: Path
) -> None:
    with serving(consensus, tmp_path, FakeDirectory(peername="node-b")) as url:
        ran = run("--host", url, "peers", "rm", "node-b")

    assert ran.code == 2
    assert "'node-b' is the name of 2 members" in ran.err
    assert [] == consensus.changes


@pytest.mark.parametrize(("arguments", "target"), [([], ""), ([B], B), (["node-b"], B)])
def test_leadership_is_handed_over(
    run: Run, url: str, consensus: FakeConsensus, arguments: list[str], target: str
) -> None:
    ran = run("--host", url, "leader", "transfer", *arguments)

    assert (0, f"{B} is the leader\n") == (ran.code, ran.out)
    assert [("transfer", target)] == consensus.changes


@pytest.mark.parametrize(
    "command", [("peers", "add", WHERE), ("peers", "rm", C), ("leader", "transfer", C)]
)
@pytest.mark.parametrize(
    ("error", "code"),
    [
        (ProposalRefused(f"{C} is not a member of this cluster"), 1),
        (ProposalRefused("another membership change is open (entry 7): try again"), 1),
        (ProposalRefused(f"{C} was not added: it is not reached: connection refused"), 1),
        (OutcomeUnknown("no majority agreed on entry 9 within 1 s"), 3),
        (NoLeader("nobody leads"), 4),
    ],
)
def test_exit_code_tells_the_outcome_of_a_failed_membership_change(
    run: Run,
    url: str,
    consensus: FakeConsensus,
    command: tuple[str, ...],
    error: RaftError,
    code: int,
) -> None:
    consensus.error = error

    ran = run("--host", url, *command)

    assert code == ran.code
    assert str(error) in ran.err


@pytest.mark.parametrize(
    "arguments",
    [
        ("peers", "add", "/ip4/10.0.0.3/tcp/9096"),
        ("peers", "add", "node-3"),
        ("peers", "rm", "node-3"),
        ("peers", "rm", ""),
        ("peers", "rm", "../pins"),
        ("leader", "transfer", "node-3"),
    ],
)
def test_a_malformed_peer_is_refused_and_changes_nothing(
    run: Run, url: str, consensus: FakeConsensus, arguments: tuple[str, ...]
) -> None:
    ran = run("--host", url, *arguments)

    assert ran.code == 2
    assert [] == consensus.changes


@pytest.mark.parametrize(
    ("suffrages", "known"),
    [
        ({}, "it is a voter now"),
        (
            {C: Suffrage.STAGING},
            "it has no vote. It gets one only if it catches up, and is removed",
        ),
    ],
)
def test_peers_add_with_an_unknown_outcome_reports_the_current_membership(
    run: Run, url: str, consensus: FakeConsensus, suffrages: dict[str, Suffrage], known: str
) -> None:
    consensus.error = OutcomeUnknown("not over in time")
    consensus.suffrages = suffrages

    ran = run("--host", url, "peers", "add", WHERE)

    assert ran.code == 3
    assert known in ran.err


@pytest.mark.parametrize(
    ("suffrage", "role"),
    [(Suffrage.VOTER, "a voter"), (Suffrage.NONVOTER, "a non-voter"), (Suffrage.STAGING, "added")],
)
def test_peers_add_calls_a_peer_a_voter_only_if_it_has_the_vote(
    run: Run, url: str, consensus: FakeConsensus, suffrage: Suffrage, role: str
) -> None:
    consensus.suffrages = {C: suffrage}

    ran = run("--host", url, "peers", "add", WHERE)

    assert ran.out.endswith(f" is {role}\n")


def test_status_of_a_removed_peer_says_what_to_do(
    run: Run, url: str, consensus: FakeConsensus
) -> None:
    consensus.is_removed = True

    ran = run("--host", url, "status")

    assert "this peer was removed" in ran.out
    assert "raft-node peers add" in ran.out
