"""What `peers drain`, `peers rm`, `pin repair` and `pin rebalance` make of the daemon's rounds."""

import json
from collections.abc import AsyncGenerator
from dataclasses import asdict

import pytest
import trio

from node import limits
from node.api import rounds
from node.content.replication.progress import Progress, Unfinished
from tests.support.node.cli_runner import Run
from tests.support.node.fake_daemon import Answer, FakeDaemon, ndjson
from tests.support.node.fakes import CID_V0, C
from tests.unit.node.cli.round_lines import line_of, shares

pytestmark = pytest.mark.slow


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
        (round_with(without_copy=1), 1, "add the peer again with `raft-node peers add`"),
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


def test_rebalance_adds_up_its_rounds_and_shows_each_member_before_the_first(
    run: Run, daemon: FakeDaemon
) -> None:
    moved = {"changed": 1, "changed_bytes": 10**7}
    waiting = moved | {"unfinished": 2, "waiting": 2}
    answers = [
        ndjson(line_of(**waiting, shares=shares(90, 80))),
        ndjson(line_of(**waiting, is_complete=False), {"error": "none", "outcome": "no-leader"}),
        ndjson(line_of(**moved, unsized=2, shares=shares(70, 60))),
    ]
    daemon.answers["POST /raft/rebalance"] = lambda _: answers.pop(0)

    ran = run("--host", daemon.url, "pin", "rebalance")

    _, row, _, total, unsized, note = ran.out.splitlines()
    assert (0, r"a\x1b[2J 100.0 MB 90.0 MB 90% 60.0 MB 60%") == (ran.code, " ".join(row.split()))
    assert "moved         3 pins, 30.0 MB" == total
    assert "unknown size  2 pins, left in place" == unsized
    assert "`raft-node ipfs gc`" in note


async def test_rebalance_outlasts_elections_while_it_begins_moves(autojump_clock) -> None:
    moving = line_of(changed=1, changed_bytes=1, waiting=1, is_complete=False)
    broken = [moving, {"error": "none", "outcome": "no-leader"}]
    answers = [broken, broken, broken, [line_of()]]

    async def read(_: object) -> AsyncGenerator[rounds.Line]:
        await trio.sleep(1000)
        for line in answers.pop(0):
            yield line

    *_, last = [step async for step in rounds.Rounds(read, 1, trio.current_time, trio.sleep).run(0)]

    assert (True, 3) == (last.line["is_done"], last.line["changed"])


@pytest.mark.parametrize(("waiting", "said"), [(0, "moved  nothing"), (2, "already on their way")])
def test_repeated_rebalance_says_whether_it_finished_earlier_moves(
    run: Run, daemon: FakeDaemon, waiting: int, said: str
) -> None:
    lines = line_of(waiting=waiting, is_complete=False), line_of()
    daemon.answers["POST /raft/rebalance"] = ndjson(*lines)

    ran = run("--host", daemon.url, "pin", "rebalance")

    assert said in ran.out
    assert bool(waiting) == ("ipfs gc" in ran.out)


def test_dry_run_of_a_rebalance_is_one_round(run: Run, daemon: FakeDaemon) -> None:
    planned = line_of(changed=2, changed_bytes=2000, unfinished=2, waiting=2)
    broken = ndjson(planned | {"is_complete": False}, {"error": "none", "outcome": "no-leader"})
    answers = [broken, ndjson(planned)]
    daemon.answers["GET /raft/rebalance"] = lambda _: answers.pop(0)

    ran = run("--host", daemon.url, "pin", "rebalance", "--dry-run")

    assert (0, "would move  2 pins, 2.0 kB\n") == (ran.code, ran.out)


def test_rebalance_prints_its_progress_without_a_terminal(
    run: Run, daemon: FakeDaemon, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.cli.rounds.LOG_EVERY_S", 0)
    moving = line_of(waiting=2, is_complete=False)
    lines = line_of(checked=1, is_complete=False), moving, moving, line_of()
    daemon.answers["POST /raft/rebalance"] = ndjson(*lines)

    ran = run("--host", daemon.url, "pin", "rebalance", "--json")

    assert "checked the sizes of 1 of 5 pins\nwaiting for 2 moves\n" == ran.err
    assert json.loads(ran.out)["is_done"]


@pytest.mark.parametrize(
    ("route", "command"),
    [
        (f"POST /raft/drain/{C}", f"peers drain {C}"),
        ("POST /raft/repair", "pin repair"),
        ("POST /raft/rebalance", "pin rebalance"),
        ("GET /raft/rebalance", "pin rebalance --dry-run"),
    ],
)
def test_stuck_command_says_how_much_room_is_missing(
    run: Run, daemon: FakeDaemon, route: str, command: str
) -> None:
    daemon.answers[route] = ndjson(line_of(unfinished=2, stuck=2, missing_bytes=14 * 10**6))

    ran = run("--host", daemon.url, *command.split())

    assert 1 == ran.code
    assert "14.0 MB of room is missing" in ran.err


def test_rebalance_without_room_fails_after_its_moves(run: Run, daemon: FakeDaemon) -> None:
    line = line_of(changed=1, changed_bytes=10, missing_bytes=2000) | {"is_done": False}
    daemon.answers["POST /raft/rebalance"] = ndjson(line)

    ran = run("--host", daemon.url, "pin", "rebalance")

    assert 1 == ran.code
    assert "moved" in ran.out
    assert "a member cannot get its share" in ran.err


def test_repair_works_with_the_lines_of_release_0_4(run: Run, daemon: FakeDaemon) -> None:
    new = {"changed_bytes", "missing_bytes", "unsized", "shares"}
    line = line_of(unfinished=2, stuck=2)
    daemon.answers["POST /raft/repair"] = ndjson({name: line[name] for name in line.keys() - new})

    ran = run("--host", daemon.url, "pin", "repair")

    assert ran.err.endswith("2 pins cannot be fully repaired now, for the reasons above\n")


@pytest.mark.parametrize(
    ("body", "status", "said"),
    [
        (b'{"message": "not found", "outcome": "not-done"}', 404, "earlier release"),
        (b'{"message": "not found"}', 404, "Go peer"),
        (b'{"message": "a holder is down", "outcome": "not-done"}', 503, "a holder is down"),
    ],
)
def test_refused_rebalance_fails_at_once(
    run: Run, daemon: FakeDaemon, body: bytes, status: int, said: str
) -> None:
    daemon.answers["POST /raft/rebalance"] = Answer(body, status)

    ran = run("--host", daemon.url, "pin", "rebalance")

    assert (1, "") == (ran.code, ran.out)
    assert said in ran.err
    assert 1 == sum(each.name.startswith("POST") for each in daemon.requests)
