"""What `peers drain`, `peers rm` and `pin repair` make of the daemon's rounds."""

from __future__ import annotations

import json
from dataclasses import asdict

import pytest

from node import limits
from node.api import rounds
from node.content.replication.progress import Progress, Unfinished
from tests.node.cli_runner import Run
from tests.node.fake_daemon import Answer, FakeDaemon, ndjson
from tests.node.fakes import CID_V0, C


def round_with(*, is_complete: bool = True, **counts: object) -> Answer:
    progress = Progress(total=5, is_complete=is_complete, **counts)
    return ndjson(asdict(progress) | {"is_done": progress.is_done})


REASONS = {"a reason": Unfinished(2, {CID_V0: "node-a: pinning"})}
DONE = round_with()
WAITING = round_with(changed=2, unfinished=2, waiting=2, without_copy=1, reasons=REASONS)
STUCK = round_with(unfinished=2, stuck=2, reasons=REASONS)


@pytest.fixture(autouse=True)
def no_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rounds, "FIRST_PAUSE_S", 0)
    monkeypatch.setattr(limits, "CLIENT_RETRY_S", 0)


def test_drain_goes_on_through_an_election_until_it_is_done(run: Run, daemon: FakeDaemon) -> None:
    answers = [WAITING, ndjson({"error": "no leader", "outcome": "no-leader"}), DONE]
    daemon.answers[f"POST /raft/drain/{C}"] = lambda _: answers.pop(0)

    ran = run("--host", daemon.url, "peers", "drain", C)

    assert (0, "waiting for 2 of 5 pins\n") == (ran.code, ran.err)
    assert "may be removed" in ran.out
    rounds = [each for each in daemon.requests if each.name.startswith("POST")]
    assert [None, "false", "false"] == [each.query.get("retry") for each in rounds]


def test_drain_warns_of_leftovers(run: Run, daemon: FakeDaemon) -> None:
    daemon.answers[f"POST /raft/drain/{C}"] = DONE
    daemon.answers["GET /raft/overview"] = ndjson({"members": [{"id": C, "leftovers": 2}]})

    assert "has 2 leftovers" in run("--host", daemon.url, "peers", "drain", C).err


@pytest.mark.parametrize(
    ("answer", "said"),
    [
        (STUCK, f"2 pins: a reason\n  {CID_V0}  node-a: pinning"),
        (WAITING, "2 pins left: do not remove"),
        (round_with(is_complete=False), "incomplete"),
        (Answer(b'{"message": "not a member", "outcome": "not-done"}', 404), "not a member"),
        (Answer(b'{"message": "not found", "outcome": "not-done"}', 404), "earlier release"),
        (Answer(b'{"message": "not found"}', 404), "Go peer"),
    ],
)
def test_unfinished_drain_fails_with_its_reason(
    run: Run, daemon: FakeDaemon, answer: Answer, said: str
) -> None:
    daemon.answers[f"POST /raft/drain/{C}"] = answer

    ran = run("--host", daemon.url, "peers", "drain", C, "--stall-timeout", "1ms")

    assert (1, "") == (ran.code, ran.out)
    assert said in ran.err


@pytest.mark.parametrize(
    ("answer", "count", "said"),
    [
        (round_with(without_copy=2), 2, "warning: 2 pins left without a holder"),
        (round_with(without_copy=2, is_complete=False), None, "at least 2 pins"),
        (round_with(without_copy=2, allocated_elsewhere=2), 0, "2 pins of other holders"),
        (Answer(b"", 404), None, "could not count"),
    ],
)
def test_peers_rm_removes_and_says_what_it_leaves_without_a_holder(
    run: Run, daemon: FakeDaemon, answer: Answer, count: int | None, said: str
) -> None:
    daemon.answers |= {f"GET /raft/drain/{C}": answer, f"DELETE /peers/{C}": Answer(status=204)}

    ran = run("--host", daemon.url, "peers", "rm", C, "--json")

    assert (0, f"DELETE /peers/{C}") == (ran.code, daemon.requests[-1].name)
    assert count == json.loads(ran.out)["pins_without_holder"]
    assert said in ran.err


@pytest.mark.parametrize(
    ("flags", "answer", "code", "said"),
    [
        ([], WAITING, 0, "3 pins\ntoo few copies     1 pin\nno confirmed copy  1 pin"),
        (["--wait"], WAITING, 0, "reallocated        2 pins\nenough copies      5 pins"),
        (["--wait", "--stall-timeout", "0s"], WAITING, 1, "enough copies      3 pins"),
        ([], STUCK, 1, "too few copies     2 pins"),
        (["--dry-run"], WAITING, 0, "would reallocate   2 pins"),
    ],
)
def test_repair_reports_stored_copies(
    run: Run, daemon: FakeDaemon, flags: list[str], answer: Answer, code: int, said: str
) -> None:
    answers, method = [answer, DONE], "GET" if "--dry-run" in flags else "POST"
    daemon.answers[f"{method} /raft/repair"] = lambda _: answers.pop(0)

    ran = run("--host", daemon.url, "pin", "repair", *flags)

    assert code == ran.code
    assert said in ran.out
