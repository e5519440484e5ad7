"""The overview that `raft-node status` prints, against a fake peer."""

import json

import pytest

from node.cli.overview import print_overview
from node.monitoring.overview_body import LeaderView, MemberView, OverviewBody
from raft_over_libp2p.core.ready import Role
from tests.support.node.cli_runner import Run
from tests.support.node.fake_daemon import Answer, FakeDaemon, ndjson
from tests.support.node.fakes import A, FakeConsensus
from tests.support.paths import PROJECT

LONG = "x" * 200


def _member(name: str, **changes: object) -> MemberView:
    member = MemberView(
        id=A, name=name, role="voter", is_self=False, is_reachable=True,
        lag_entries=0, lag_s=0.0, disk="ok", ipfs="ok", problem="",
    )  # fmt: skip
    return member | changes  # type: ignore[return-value]


def _body(*members: MemberView, **changes: object) -> OverviewBody:
    body = OverviewBody(
        id=A, peername="node-1", time="2026-12-18T19:05:00Z",
        leader=LeaderView(
            id=A, name="node-1", term=3, since="2026-12-18T19:00:00Z",
            reason="elected because node-2 did not respond for 1.2 s",
        ),
        voters=3, quorum=2, may_fail=1, members=list(members),
        pins={"total": 12, "queued": 0, "failed": 0, "error": "", "pinning": []},
        writes={"committed": 0, "commit_p99_s": None, "fsync_p99_s": None},
        problems=[], events=[],
    )  # fmt: skip
    return body | changes  # type: ignore[return-value]


def test_status_tells_who_leads_why_and_how_many_may_fail(
    capsys: pytest.CaptureFixture[str],
) -> None:
    members = (
        _member("node-1", role="leader", implementation="python", version="0.4.0"),
        _member("node-2", is_reachable=False, lag_entries=7, lag_s=4.2, disk=None, ipfs=None),
    )
    body = _body(*members, problems=["node-2: does not respond: Connection refused"])

    print_overview(body, is_verbose=False)

    assert capsys.readouterr().out == (
        "leader  node-1 for 5 min, since 2026-12-18 19:00:00 UTC\n"
        "reason  elected because node-2 did not respond for 1.2 s\n"
        "quorum  2 of 3 voters must work; 1 more may fail\n"
        "pins    12\n"
        "\n"
        "MEMBER  ROLE    REACHED  LAG      DISK  IPFS  VERSION\n"
        "node-1  leader  yes      0        ok    ok    0.4.0\n"
        "node-2  voter   no       7 (4 s)  -     -     -\n"
        "\n"
        "! node-2: does not respond: Connection refused\n"
    )


def test_no_line_of_status_is_longer_than_the_terminal(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("COLUMNS", "80")
    monkeypatch.setattr("sys.stdout.isatty", lambda: True)
    monkeypatch.setenv("TERM", "dumb")  # No colours.
    member = _member(LONG, role="nonvoter", lag_entries=10**9, lag_s=10**6, version="0.3 or older")
    leader = LeaderView(id=A, name=LONG, term=3, since=None, reason=LONG)

    print_overview(_body(member, leader=leader, peername=LONG, problems=[LONG]), is_verbose=False)

    assert max(map(len, capsys.readouterr().out.splitlines())) <= 80


def test_status_in_a_pipe_is_neither_cut_nor_wrapped(capsys: pytest.CaptureFixture[str]) -> None:
    text = " ".join(["word"] * 200)
    leader = LeaderView(id=A, name="a", term=3, since=None, reason=text)

    print_overview(_body(_member(text), leader=leader, problems=[text]), is_verbose=False)

    assert 3 == capsys.readouterr().out.count(text)


def test_status_without_a_quorum_tells_how_many_voters_work(
    capsys: pytest.CaptureFixture[str],
) -> None:
    members = (_member("node-1"), _member("node-2", is_reachable=False))

    print_overview(_body(*members, leader=None, may_fail=-1), is_verbose=False)

    assert "2 of 3 voters must work, but only 1 does: no writes" in capsys.readouterr().out


def test_status_names_the_unreachable_member_and_the_cause(run: Run, url: str) -> None:
    ran = run("--host", url, "status")

    assert ran.code == 0
    assert "! node-c: does not respond for 12 s: connection refused" in ran.out.splitlines()
    assert A not in ran.out


def test_status_without_a_leader_exits_with_code_4(
    run: Run, url: str, consensus: FakeConsensus
) -> None:
    consensus.role, consensus.leader = Role.FOLLOWER, None

    ran = run("--host", url, "status")

    assert ran.code == 4
    assert ran.out.startswith("leader  none\n")


@pytest.mark.parametrize("reason", ["loading", "no-contact"])
def test_status_shows_why_a_member_is_not_ready_instead_of_its_lag(
    reason: str, capsys: pytest.CaptureFixture[str]
) -> None:
    print_overview(_body(_member("node-2", not_ready=reason, lag_entries=None)), is_verbose=False)

    rows = [line.split()[:4] for line in capsys.readouterr().out.splitlines()]
    assert ["node-2", "voter", "yes", reason] in rows


def _compared(name: str, verdict: str) -> MemberView:
    return _member(name, pinset={"verdict": verdict, "differs_from": [], "age_s": 40.0})


def test_status_shows_versions_low_disks_and_members_that_are_not_compared(
    capsys: pytest.CaptureFixture[str],
) -> None:
    members = (
        _compared("node-1", "equal") | {"is_disk_low": True, "version": "0.4.0"},
        _compared("node-2", "equal"),
        _member("node-3", pinset=None, implementation="go", version="1.1.6"),
    )

    print_overview(_body(*members), is_verbose=False)

    lines = capsys.readouterr().out.splitlines()
    assert "pinset  equal on 2 members 40 s ago; not compared: node-3" in lines
    assert "node-1  voter  yes      0    low   ok    0.4.0" in lines
    assert "node-3  voter  yes      0    ok    ok    Go 1.1.6" in lines


@pytest.mark.parametrize("flags", [(), ("--json",)])
def test_status_with_pinsets_that_differ_exits_with_code_1(
    run: Run, daemon: FakeDaemon, flags: tuple[str, ...]
) -> None:
    body = _body(_compared("node-1", "equal"), _compared("node-2", "differs"))
    daemon.answers["GET /raft/overview"] = ndjson(body)

    ran = run("--host", daemon.url, "status", *flags)

    assert ran.code == 1
    assert flags or "pinset  error: differs on node-2" in ran.out.splitlines()


def test_json_status_has_the_documented_fields(run: Run, url: str) -> None:
    """The README lists the fields. Scripts depend on them, so they are only added to."""
    documented = (PROJECT / "node/monitoring/README.md").read_text()
    example = json.loads(documented.partition("```json\n")[2].partition("```")[0])

    answer = json.loads(run("--host", url, "status", "--json").out)

    assert example.keys() == answer.keys()
    for name in ("leader", "pins", "writes"):
        assert example[name].keys() == answer[name].keys()
    assert example["members"][0].keys() == answer["members"][0].keys()


def test_json_status_with_digest_includes_the_raft_server(run: Run, url: str) -> None:
    answer = json.loads(run("--host", url, "status", "--json", "--digest").out)

    assert answer["raft"]["digest"]


def test_watch_refreshes_until_ctrl_c_even_if_the_daemon_restarts(
    run: Run, daemon: FakeDaemon, monkeypatch: pytest.MonkeyPatch
) -> None:
    answers = [ndjson(_body()), Answer(b'{"code":500,"message":"stopping"}', 500), ndjson(_body())]
    daemon.answers["GET /raft/overview"] = lambda _request: answers.pop(0)

    def sleep(_seconds: float) -> None:
        if not answers:
            raise KeyboardInterrupt

    monkeypatch.setattr("node.cli.status.time.sleep", sleep)
    ran = run("--host", daemon.url, "status", "--watch")

    assert ran.code == 0
    assert ran.out.count("leader  node-1") == 2
    assert "stopping" in ran.err


def test_status_shows_the_copies_with_their_age_and_a_draining_member(
    capsys: pytest.CaptureFixture[str],
) -> None:
    copies = {
        "verdict": "missing", "reason": "1 pin has no copy", "age_s": 4.2,
        "complete": 6, "too_few": 2, "none": 1, "unknown": 0, "new": 3,
    }  # fmt: skip

    print_overview(_body(_member("node-1", is_draining=True), copies=copies), is_verbose=False)

    shown = capsys.readouterr().out
    assert "copies  missing: 1 pin has no copy\n" in shown
    assert "        4 s ago: 6 complete, 2 too few, 1 none, 0 unknown, 3 new\n" in shown
    assert "node-1  voter, draining" in shown
