"""`raft-node check` against a fake daemon."""

import json
from typing import Any

import pytest

from node import limits
from tests.support.node.cli_runner import Run
from tests.support.node.fake_daemon import Answer, FakeDaemon, Request, ndjson
from tests.support.node.fakes import CID_V0, CID_V1, A, B, C

pytestmark = pytest.mark.slow

ALL = ["name", "expire_at", "metadata", "max_depth", "timestamp"]
OF_GO = ["name", "metadata", "timestamp"]


@pytest.fixture(autouse=True)
def no_pause(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "CLIENT_SETTLE_S", 0)


def member(peer: str, compared: list[str], error: str = "") -> dict[str, Any]:
    return {"peer": peer, "compared": compared, "count": 0, "error": error}


def pin(cid: str, **fields: object) -> dict[str, Any]:
    return {
        "cid": cid,
        "name": "own",
        "metadata": {},
        "mode": "recursive",
        "max_depth": -1,
    } | fields


def differing(peer: str, here: Any, there: Any) -> dict[str, Any]:
    fields = [name for name in here or {} if there and here[name] != there[name]]
    return {"peer": peer, "fields": fields, "here": here, "there": there}


def written(daemon: FakeDaemon) -> list[dict[str, Any]]:
    bodies = [r.body for r in daemon.requests if r.name == "POST /pins"]
    return [json.loads(line) for body in bodies for line in body.splitlines()]


def test_equal_pinsets_are_reported_with_what_go_peers_do_not_tell(
    run: Run, daemon: FakeDaemon
) -> None:
    daemon.answers["GET /raft/check"] = ndjson(member(B, ALL), member(C, OF_GO))

    ran = run("--host", daemon.url, "check")

    assert 0 == ran.code
    assert ran.out.splitlines()[1:] == [
        f"{B}  equal", f"{C}  equal (only name, metadata, timestamp known)"
    ]  # fmt: skip


def test_first_difference_is_shown_field_by_field(run: Run, daemon: FakeDaemon) -> None:
    change = differing(B, pin(CID_V0, name="x"), pin(CID_V0, name="y", metadata={"k": "v"}))
    daemon.answers["GET /raft/check"] = ndjson(member(B, ALL), change)

    ran = run("--host", daemon.url, "check")

    assert 1 == ran.code
    assert f"{B}  different pins: 1" in ran.out
    assert f"first difference: {CID_V0} at {B}" in ran.out
    assert 'name      "x"   "y"\nmetadata  {}    {"k": "v"}\n' in ran.out
    assert "--repair` can correct 1 of them" in ran.err


def test_difference_that_disappears_is_not_reported(run: Run, daemon: FakeDaemon) -> None:
    answers = [ndjson(member(B, ALL), differing(B, pin(CID_V0), None)), ndjson(member(B, ALL))]
    daemon.answers["GET /raft/check"] = lambda _: answers.pop(0)

    ran = run("--host", daemon.url, "check")

    assert 0 == ran.code
    assert f"{B}  equal" in ran.out


def test_difference_that_changes_or_appears_later_is_not_reported(
    run: Run, daemon: FakeDaemon
) -> None:
    lasting = differing(C, pin(CID_V0), None)
    first = [lasting, differing(B, pin(CID_V0), pin(CID_V0, name="1"))]
    second = [
        lasting,
        differing(B, pin(CID_V0), pin(CID_V0, name="2")),
        differing(B, pin(CID_V1), None),
    ]
    answers = [ndjson(member(B, ALL), member(C, ALL), *lines) for lines in (first, second)]
    daemon.answers["GET /raft/check"] = lambda _: answers.pop(0)

    ran = run("--host", daemon.url, "--json", "check")

    assert (1, [lasting]) == (ran.code, [json.loads(line) for line in ran.out.splitlines()[2:]])


def test_member_that_cannot_be_compared_makes_the_check_fail(run: Run, daemon: FakeDaemon) -> None:
    daemon.answers["GET /raft/check"] = ndjson(member(B, [], "connection refused"))

    ran = run("--host", daemon.url, "check")

    assert 1 == ran.code
    assert "not compared: connection refused" in ran.out


def repair(
    run: Run, daemon: FakeDaemon, *lines: object, leader: str = A, flag: str = "--repair"
) -> tuple[int, str]:
    def accept(request: Request) -> Answer:
        return ndjson(*({"cid": "", "error": ""} for _ in request.body.splitlines()))

    daemon.answers |= {
        "GET /raft/check": ndjson(*lines),
        "GET /raft/status": ndjson({"leader": leader}),
        "POST /pins": accept,
    }
    ran = run("--host", daemon.url, "check", flag)
    return ran.code, ran.err


def test_repair_removes_fields_about_which_members_disagree(run: Run, daemon: FakeDaemon) -> None:
    mine = pin(CID_V0, expire_at="2027", timestamp="1")
    code, _ = repair(
        run, daemon, member(B, ALL), differing(B, mine, mine | {"metadata": {"k": "v"}}),
        member(C, ALL), differing(C, mine, mine | {"expire_at": "2028"}),
    )  # fmt: skip

    (pin_written,) = written(daemon)
    assert 0 == code
    assert {"cid", "name", "mode", "max_depth", "timestamp", "expected"} == pin_written.keys()


def test_repair_restores_a_direct_pin(run: Run, daemon: FakeDaemon) -> None:
    mine = pin(CID_V0)
    repair(run, daemon, member(B, ALL), differing(B, mine, mine | {"max_depth": 0}))

    assert ["direct"] == [found["mode"] for found in written(daemon)]


def test_repair_leaves_pins_from_different_log_entries_alone(run: Run, daemon: FakeDaemon) -> None:
    mine = pin(CID_V0, timestamp="1")
    code, _ = repair(
        run, daemon, member(B, ALL), differing(B, mine, mine | {"timestamp": "2", "name": "z"}),
        differing(B, pin(CID_V1), None),
    )  # fmt: skip

    assert 1 == code
    assert [] == written(daemon)


def test_repair_is_refused_under_a_go_leader(run: Run, daemon: FakeDaemon) -> None:
    change = differing(C, pin(CID_V0), pin(CID_V0, name="other"))
    code, error = repair(run, daemon, member(C, OF_GO), change, leader=C)

    assert 1 == code
    assert "the leader is a Go peer" in error
    assert [] == written(daemon)


@pytest.mark.parametrize(("leader", "name"), [(A, "own"), (B, "other")])
def test_repair_expects_the_pin_as_the_leader_has_it(
    run: Run, daemon: FakeDaemon, leader: str, name: str
) -> None:
    change = differing(B, pin(CID_V0), pin(CID_V0, name="other"))
    repair(run, daemon, member(B, ALL), change, leader=leader)

    assert [pin(CID_V0, name=name)] == [found["expected"] for found in written(daemon)]


NEVER = "0001-01-01T00:00:00Z"
OLD, NEW = (pin(CID_V0, timestamp=f"{y}-01-01T00:00:00Z", expire_at=NEVER) for y in (2025, 2026))


@pytest.mark.parametrize(
    ("here", "there", "kept"),
    [
        (OLD, None, OLD),
        (None, OLD, OLD),
        (OLD, NEW, NEW),
        (NEW, OLD, NEW),
        (OLD, NEW | {"max_depth": 0}, OLD),
        (OLD | {"max_depth": 0}, OLD, OLD),
        (
            OLD | {"max_depth": 0},
            NEW | {"expire_at": "2026-01-02T00:00:00Z"},
            OLD | {"max_depth": 0},
        ),
    ],
)
@pytest.mark.parametrize("leader", [A, B])
def test_merge_writes_the_version_that_loses_no_content(
    run: Run, daemon: FakeDaemon, here: Any, there: Any, kept: Any, leader: str
) -> None:
    lines = member(B, ALL), differing(B, here, there)
    code, _ = repair(run, daemon, *lines, leader=leader, flag="--merge")

    expected = here if leader == A else there
    assert (0, [kept | {"expected": expected, "is_exact": True}]) == (code, written(daemon))


MIXED_UP, DIRECT = OLD | {"metadata": {"owner": "ann"}}, OLD | {"max_depth": 0}
EXPIRING, EXPIRED = (OLD | {"expire_at": f"{year}-01-02T00:00:00Z"} for year in (2200, 2025))
ONE_COPY, TWO_COPIES = (
    OLD | {"replication_factor_min": 1, "replication_factor_max": n} for n in (1, 2)
)


@pytest.mark.parametrize(
    ("copies", "kept"),
    [
        ((MIXED_UP, OLD, OLD), OLD),
        ((OLD, MIXED_UP, MIXED_UP), MIXED_UP),
        ((OLD, DIRECT, DIRECT), DIRECT),
        ((OLD, EXPIRING, EXPIRING), EXPIRING),
        ((OLD, EXPIRED, EXPIRED), OLD),
        ((NEW, OLD, OLD), NEW),
        ((TWO_COPIES, ONE_COPY, ONE_COPY), TWO_COPIES),
        ((OLD, None, None), OLD),
        ((MIXED_UP, OLD, None), OLD),
        ((MIXED_UP, DIRECT, EXPIRING), MIXED_UP),
        ((OLD, OLD, DIRECT, DIRECT), OLD),
        ((MIXED_UP, MIXED_UP, OLD, DIRECT), MIXED_UP),
    ],
)
def test_merge_breaks_ties_of_timestamps_by_the_majority_at_any_contacted_peer(
    run: Run, daemon: FakeDaemon, copies: tuple[Any, ...], kept: Any
) -> None:
    for place, here in enumerate(copies):
        others = {f"peer-{n}": there for n, there in enumerate(copies) if n != place}
        lines = [member(peer, ALL) for peer in others]
        lines += [differing(peer, here, there) for peer, there in others.items() if there != here]
        # These two have no differences either, but they do not confirm the contacted peer's version.
        repair(run, daemon, *lines, member(B, OF_GO), member(C, [], "it lags"), flag="--merge")

        assert kept | {"expected": here, "is_exact": True} == written(daemon)[place]


def test_repair_takes_no_new_factor_for_a_mix_up(run: Run, daemon: FakeDaemon) -> None:
    code, _ = repair(run, daemon, member(B, ALL), differing(B, TWO_COPIES, ONE_COPY))

    assert (1, []) == (code, written(daemon))


def test_merge_writes_no_pin_of_a_go_member(run: Run, daemon: FakeDaemon) -> None:
    code, _ = repair(run, daemon, member(C, OF_GO), differing(C, None, OLD), flag="--merge")

    assert (1, []) == (code, written(daemon))
