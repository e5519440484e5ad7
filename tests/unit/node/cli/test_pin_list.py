"""`raft-node pin import`, `pin add -` and `pin rm -` against a fake daemon."""

import io
import json
import time
from collections.abc import Callable, Mapping
from pathlib import Path

import pytest

from node import limits
from node.errors import NodeError
from node.pinlist.limits import MAX_LINE_CHARS
from node.pinlist.reader import seekable
from pinstate.pin_fields import time_text
from tests.support.node.cli_runner import Run
from tests.support.node.fake_daemon import Answer, FakeDaemon, Request, ndjson
from tests.support.node.fakes import CID_ABSENT, CID_V0, CID_V1, FakeConsensus
from tests.support.node.watched_pins import traced_peak

pytestmark = pytest.mark.slow

CIDS = [CID_V0, CID_V1, CID_ABSENT]
NOT_EXPIRED = {"expire_at": "2099-01-01T00:00:00Z"}


def pins_in(request: Request) -> list[dict[str, object]]:
    return [json.loads(line) for line in request.body.splitlines()]


def answering(errors: Mapping[str, tuple[str, str]]) -> Callable[[Request], Answer]:
    """Answer as the daemon does: ``errors`` maps a CID to an error and an outcome."""

    def respond(request: Request) -> Answer:
        found = [
            (pin["cid"], *errors.get(str(pin["cid"]), ("", "done"))) for pin in pins_in(request)
        ]
        return ndjson(*({"cid": cid, "error": e, "outcome": o} for cid, e, o in found))

    return respond


@pytest.fixture
def small_lists(monkeypatch: pytest.MonkeyPatch) -> None:
    """Send one pin in each request, and retry at once."""
    monkeypatch.setattr(limits, "MAX_CLIENT_LIST_PINS", 1)
    monkeypatch.setattr(limits, "CLIENT_RETRY_S", 0)


def test_import_sends_pins_in_json_and_plain_cids(
    run: Run, daemon: FakeDaemon, tmp_path: Path
) -> None:
    daemon.answers["POST /pins"] = answering({})
    exported = daemon.example("allocations") | NOT_EXPIRED
    file = tmp_path / "pins"
    file.write_text(f"{json.dumps(exported)}\n\n{CID_V1} first one\n{CID_ABSENT}")

    ran = run("--host", daemon.url, "pin", "import", str(file))

    assert (0, "3 added\n", "read as: pins in JSON, CIDs with optional names\n") == ran
    assert [exported, {"cid": CID_V1, "name": "first one"}, {"cid": CID_ABSENT}] == pins_in(
        daemon.requests[0]
    )


def test_long_list_is_checked_without_keeping_it(
    run: Run, daemon: FakeDaemon, tmp_path: Path
) -> None:
    def peak_bytes(count: int) -> int:
        file = tmp_path / "pins"
        file.write_text(f"{CID_V1} {'n' * 200}\n" * count + "damaged\n")
        with traced_peak() as peak:
            ran = run("--host", daemon.url, "pin", "import", str(file))
        assert f"line {count + 1}: " in ran.err
        return peak.size_bytes

    peak_bytes(1)  # The command imports its modules.
    assert peak_bytes(10) + 200_000 > peak_bytes(1000)
    assert [] == daemon.requests


def test_pipe_that_cannot_be_copied_is_an_error(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path / "missing"))

    class Pipe(io.BytesIO):
        def seekable(self) -> bool:
            return False

    with pytest.raises(NodeError, match=r"TMPDIR.*Nothing was changed"), seekable(Pipe(b"list")):
        pass


def test_peer_adds_the_lifetime_of_a_list_to_its_own_clock(run: Run, daemon: FakeDaemon) -> None:
    daemon.answers["POST /pins"] = answering({})
    own = {"cid": CID_V1, "expire_at": "2099-01-01T00:00:00Z"}
    stdin = f"{CID_V0}\n{json.dumps(own)}\n".encode()

    ran = run("--host", daemon.url, "pin", "add", "--expire-in", "1m", "-", stdin=stdin)

    sent = [(request.query.get("expire-in"), pins_in(request)) for request in daemon.requests]
    assert (0, [("60.000000s", [{"cid": CID_V0}]), (None, [own])]) == (ran.code, sent)


@pytest.mark.parametrize(
    ("offsets_s", "count"),
    [((-9000,), 3), ((9000,), 1), ((-9000, 0, -9000), 3), ((0, 9000), 2), ((9000, None), 2)],
    ids=["is ahead", "is behind", "shares a wrong clock", "tie", "lone wrong member"],
)
def test_clocks_of_the_members_decide_which_pins_have_expired(
    run: Run, daemon: FakeDaemon, offsets_s: tuple[int | None, ...], count: int
) -> None:
    daemon.answers["POST /pins"], daemon.clock_offsets_s = answering({}), offsets_s
    pins = [
        {"cid": cid, "expire_at": time_text(time.time_ns() + hours * 3600 * 10**9)}
        for cid, hours in ((CID_V0, 9), (CID_V1, 1), (CID_ABSENT, -1))
    ]

    ran = run("--host", daemon.url, "pin", "import", "-", stdin=ndjson(*pins).body)

    assert (0, pins[:count]) == (ran.code, pins_in(daemon.requests[0]))


def test_options_of_pin_add_apply_to_the_whole_list(run: Run, daemon: FakeDaemon) -> None:
    daemon.answers["POST /pins"] = answering({})
    stdin = f"{CID_V0} own\n{CID_V1}\n".encode()

    run("--host", daemon.url, "pin", "add", "-", "--name", "all", "-r", "2", stdin=stdin)

    both = {"replication_factor_min": 2, "replication_factor_max": 2}
    assert [
        {"cid": CID_V0, "name": "own"} | both,
        {"cid": CID_V1, "name": "all"} | both,
    ] == pins_in(daemon.requests[0])


@pytest.mark.parametrize(
    ("line", "problem"),
    [
        (b'{"cid": "' + CID_V1.encode(), "Unterminated string"),
        (b"{}", "the pin has no cid"),
        (b'{"cid": "zzz"}', "'zzz' is not a CID"),
        (b"zzz", "'zzz' is not a CID"),
        (b"\xff\xfe", "it is not UTF-8"),
        (b"x" * (MAX_LINE_CHARS + 1), "it is longer than"),
        (b'{"a":' * 10_000, "nested too deeply"),
    ],
)
def test_nothing_is_sent_if_a_line_is_damaged(
    run: Run, daemon: FakeDaemon, line: bytes, problem: str
) -> None:
    stdin = f"{CID_V0}\n\n".encode() + line

    ran = run("--host", daemon.url, "pin", "import", "-", stdin=stdin)

    assert 2 == ran.code
    assert "line 3: " in ran.err
    assert problem in ran.err
    assert [] == daemon.requests


@pytest.mark.usefixtures("small_lists")
def test_import_sends_a_pin_again_after_a_change_of_the_leader(
    run: Run, daemon: FakeDaemon
) -> None:
    errors = [{CID_V0: ("leadership lost", "unknown")}, {}, {}]

    def lose_leadership_once(request: Request) -> Answer:
        return answering(errors.pop(0))(request)

    daemon.answers["POST /pins"] = lose_leadership_once

    ran = run("--host", daemon.url, "pin", "add", "-", stdin="\n".join(CIDS[:2]).encode())

    assert (0, "2 added\n") == (ran.code, ran.out)
    assert [CID_V0, CID_V0, CID_V1] == [pins_in(r)[0]["cid"] for r in daemon.requests]


@pytest.mark.usefixtures("small_lists")
def test_import_says_how_to_continue_when_it_stops(
    run: Run, daemon: FakeDaemon, tmp_path: Path
) -> None:
    daemon.answers["POST /pins"] = answering({CID_ABSENT: ("nobody leads", "no-leader")})
    file = tmp_path / "my pins"
    file.write_text("\n".join(CIDS))
    arguments = ("--timeout", "1ms", "--basic-auth", "ann:hunter2", "--host", daemon.url)

    ran = run(*arguments, "pin", "import", str(file), "--skip", "1")

    command = (
        f"raft-node --timeout 1ms --basic-auth USER:PASS --host {daemon.url} pin import '{file}'"
    )
    assert 4 == ran.code
    assert f"stopped after line 2; to continue: {command} --skip 2\n" in ran.err
    assert "nobody leads" in ran.err
    assert "hunter2" not in ran.err


@pytest.mark.usefixtures("small_lists")
def test_import_says_how_to_continue_after_ctrl_c(
    run: Run, daemon: FakeDaemon, monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupt(*_: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr("node.client.pin_lists.failure_in_list", interrupt)
    daemon.answers["POST /pins"] = answering({})

    ran = run("--host", daemon.url, "pin", "add", "-", stdin=CID_V0.encode())

    assert 3 == ran.code
    assert "pin add - --skip 0\n" in ran.err


def test_import_reports_refused_pins_and_adds_the_others(run: Run, daemon: FakeDaemon) -> None:
    daemon.answers["POST /pins"] = answering({CID_V1: ("not enough peers", "not-done")})

    ran = run("--host", daemon.url, "pin", "import", "-", stdin="\n".join(CIDS).encode())

    assert 1 == ran.code
    assert f"{CID_V1}: not enough peers\n" in ran.err
    assert "1 of 3 pins were not added" in ran.err


@pytest.mark.usefixtures("small_lists")
def test_import_stops_if_everything_is_refused(run: Run, daemon: FakeDaemon) -> None:
    daemon.answers["POST /pins"] = answering({CID_V0: ("the disk is full", "not-done")})

    ran = run("--host", daemon.url, "pin", "import", "-", stdin="\n".join(CIDS).encode())

    assert 1 == ran.code
    assert 1 == len(daemon.requests)
    assert "--skip 0\n" in ran.err
    assert "stopped at the start of the list;" in ran.err
    assert "the last pin was refused" in ran.err


def test_import_counts_the_pins_of_a_refused_request(run: Run, daemon: FakeDaemon) -> None:
    daemon.answers["POST /pins"] = answering(dict.fromkeys(CIDS, ("the disk is full", "not-done")))

    ran = run("--host", daemon.url, "pin", "import", "-", stdin="\n".join(CIDS).encode())

    assert 1 == ran.code
    assert "the last 3 pins were all refused" in ran.err


def test_import_fails_if_the_daemon_does_not_answer_for_every_pin(
    run: Run, daemon: FakeDaemon
) -> None:
    daemon.answers["POST /pins"] = ndjson({"cid": CID_V0, "error": "", "outcome": "done"})

    ran = run("--host", daemon.url, "pin", "import", "-", stdin="\n".join(CIDS).encode())

    assert 3 == ran.code
    assert "answered 1 of 3 pins" in ran.err


def test_pin_rm_removes_a_list_and_ignores_cids_that_are_not_pinned(
    run: Run, daemon: FakeDaemon
) -> None:
    absent = "pin is not part of the pinset"
    daemon.answers["DELETE /pins"] = answering({CID_V0: (absent, "not-done")})

    ran = run("--host", daemon.url, "pin", "rm", "-", stdin="\n".join(CIDS).encode())

    assert (0, "3 removed\n", "read as: CIDs with optional names\n") == ran


def test_a_go_peer_gets_one_request_for_each_pin(run: Run, daemon: FakeDaemon) -> None:
    exported = json.dumps(daemon.example("allocations") | NOT_EXPIRED).encode()

    ran = run("--host", daemon.url, "pin", "import", "-", stdin=exported)

    assert (0, "1 added\n") == (ran.code, ran.out)
    names = {"name": "hello", "replication-min": "2", "replication-max": "2", "meta-k": "v"}
    assert f"POST /pins/{CID_V0}" == daemon.requests[-1].name
    assert names.items() <= daemon.requests[-1].query.items()


def test_exported_pins_are_imported_through_the_http_api(
    run: Run, url: str, consensus: FakeConsensus
) -> None:
    exported = run("--host", url, "pin", "add", CID_V0, CID_V1, "--name", "n", "--json").out

    removed = run("--host", url, "pin", "rm", "-", stdin=f"{CID_V0}\n{CID_V1}".encode())
    imported = run("--host", url, "pin", "import", "-", stdin=exported.encode())

    assert ((0, "2 removed\n"), (0, "2 added\n")) == (removed[:2], imported[:2])
    assert ["n", "n"] == [pin.name for pin in consensus.pins.list()]


@pytest.mark.parametrize(
    ("line", "code", "sent"),
    [
        (CID_V0, 0, []),
        (f"{CID_V0} new", 0, [("new", "2")]),
        (json.dumps({"cid": CID_V1, "type": "shard-pin"}), 2, []),
    ],
)
def test_import_at_a_go_peer_keeps_options_and_refuses_shards(
    run: Run, daemon: FakeDaemon, line: str, code: int, sent: list[tuple[str, str]]
) -> None:
    daemon.answers[f"GET /allocations/{CID_V0}"] = ndjson(daemon.example("allocations"))

    ran = run("--host", daemon.url, "pin", "import", "-", stdin=line.encode())

    queries = [each.query for each in daemon.requests if each.name.startswith("POST /pins/")]
    assert (code, sent) == (ran.code, [(q.get("name"), q.get("replication-max")) for q in queries])


def test_lifetime_replaces_the_stored_expiry_at_a_go_peer(run: Run, daemon: FakeDaemon) -> None:
    stored = daemon.example("allocations") | {"expire_at": "2099-01-01T00:00:00Z"}
    daemon.answers[f"GET /allocations/{CID_V0}"] = ndjson(stored)

    ran = run("--host", daemon.url, "pin", "add", "--expire-in", "1m", "-", stdin=CID_V0.encode())

    query = daemon.requests[-1].query  # Go ignores expire-in if the query has expire-at.
    assert (0, "60.000000s", None) == (ran.code, query["expire-in"], query.get("expire-at"))
