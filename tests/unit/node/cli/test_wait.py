"""`--wait` ends, and claims no success that the members did not report."""

from types import SimpleNamespace

import pytest

from node import limits
from node.client.daemons import pin_path
from node.client.json_client import JSONClient
from node.tracker.pinning.unpin_evidence import FOR_UPLOAD
from tests.support.node.cli_runner import Run
from tests.support.node.fake_daemon import Answer, FakeDaemon, ndjson
from tests.support.node.fakes import CID_V0

STATUS = f"GET /pins/{CID_V0}"


@pytest.fixture(autouse=True)
def _removable_without_pauses(monkeypatch: pytest.MonkeyPatch, daemon: FakeDaemon) -> None:
    pauses: list[float] = []
    clock = SimpleNamespace(monotonic=lambda: 10 * sum(pauses), sleep=pauses.append)
    monkeypatch.setattr("node.cli.waiting.time", clock)
    daemon.answers[f"DELETE /pins/{CID_V0}"] = ndjson(daemon.example("pin"))
    daemon.answers["GET /pins"] = ndjson()


def _status(status: str, error: str = "") -> Answer:
    peer = {"peername": "node-b", "status": status, "error": error}
    return ndjson({"cid": CID_V0, "peer_map": {"B": peer}})


@pytest.mark.parametrize(
    ("command", "status", "error", "said"),
    [
        ("rm", "unpinned", "unpin_disable", "not removed on node-b: unpin_disable"),
        ("rm", "cluster_error", "refused", "may still be pinned on node-b: refused"),
        ("rm", "unpin_queued", "IPFS is down", "may still be pinned on node-b: IPFS is down"),
        ("rm", "pinned", "", "it lags, or the CID was pinned again"),
        ("add", "pin_error", "no provider", "pinned on 0 of 1 peers; node-b: no provider"),
        ("add", "unexpectedly_unpinned", "gone", "gone; run `raft-node pin recover`"),
        ("add", "unpinned", "", "pinned on 0 of 1 peers"),
    ],
)
def test_wait_fails_with_the_reason(
    run: Run, daemon: FakeDaemon, command: str, status: str, error: str, said: str
) -> None:
    daemon.answers[STATUS] = _status(status, error)

    ran = run("--host", daemon.url, "pin", command, CID_V0, "--wait")

    assert 1 == ran.code
    assert said in ran.err


def test_pin_add_gives_no_advice_about_removal_for_a_member_that_lags(
    run: Run, daemon: FakeDaemon
) -> None:
    daemon.answers[STATUS] = _status("unpinned", "it stays pinned on the IPFS daemon")

    ran = run("--host", daemon.url, "pin", "add", CID_V0)

    assert (0, f"added  {CID_V0}  pinned on 0 of 1 peers\n") == (ran.code, ran.out)


def test_pin_add_waits_for_a_go_member_that_applies_the_pin_late(
    run: Run, daemon: FakeDaemon
) -> None:
    statuses = ["unpinned"] * 3 + ["unexpectedly_unpinned", "pinning", "pinned"]
    daemon.answers[f"POST /pins/{CID_V0}"] = ndjson({"cid": CID_V0, "replication_factor_min": 1})
    daemon.answers[STATUS] = lambda _: _status(statuses.pop(0))

    ran = run("--host", daemon.url, "pin", "add", CID_V0, "--wait")

    assert (0, []) == (ran.code, statuses)


@pytest.mark.parametrize(
    ("command", "stale", "final"),
    [
        ("add", "pin_error", "pinned"),
        ("add", "cluster_error", "pinned"),
        ("rm", "unpin_queued", "unpinned"),
        ("rm", "unpinned", "unpinned"),
    ],
)
def test_wait_succeeds_if_the_member_has_not_noticed_yet_that_kubo_is_back(
    run: Run, daemon: FakeDaemon, monkeypatch, command: str, stale: str, final: str
) -> None:
    pauses: list[float] = []
    clock = SimpleNamespace(monotonic=lambda: sum(pauses), sleep=pauses.append)
    monkeypatch.setattr("node.cli.waiting.time", clock)
    down, back = _status(stale, "no IPFS daemon answers"), _status(final)
    daemon.answers[f"POST /pins/{CID_V0}"] = ndjson({"cid": CID_V0, "replication_factor_min": 1})
    daemon.answers[STATUS] = lambda _: back if sum(pauses) > limits.IPFS_CHECK_INTERVAL_S else down

    ran = run("--host", daemon.url, "pin", command, CID_V0, "--wait")

    assert 0 == ran.code, ran.err


def test_pin_rm_waits_for_a_member_that_lags(run: Run, daemon: FakeDaemon) -> None:
    statuses = ["pinned"] * 4 + ["unpinning", "unpinned"]
    daemon.answers[STATUS] = lambda _: _status(statuses.pop(0))

    ran = run("--host", daemon.url, "pin", "rm", CID_V0, "--wait")

    assert (0, []) == (ran.code, statuses)


def test_pin_rm_names_a_member_that_hangs_and_gives_up(
    run: Run, daemon: FakeDaemon, monkeypatch
) -> None:
    monkeypatch.setattr("node.api.waiting._UNPIN_STALL_S", 20)
    daemon.answers[STATUS] = _status("unpinning")

    ran = run("--host", daemon.url, "pin", "rm", CID_V0, "--wait")

    assert (1, 1) == (ran.code, ran.err.count("waiting for node-b"))


@pytest.mark.parametrize("item", [CID_V0, f"/ipfs/{CID_V0}", "/ipns/example.org"])
@pytest.mark.parametrize(("error", "code"), [("", 0), ("unpin_disable", 1)])
def test_pin_rm_waits_for_the_parts_that_left_the_pinset(
    run: Run, daemon: FakeDaemon, item: str, error: str, code: int
) -> None:
    root = ndjson({"cid": CID_V0, "type": "meta-pin", "reference": "dag"})
    lists = [["dag", "shard", "shared"], ["shared"]]
    daemon.answers |= {
        f"GET /allocations/{CID_V0}": root,
        f"DELETE {pin_path(item)}": root,
        "GET /allocations": lambda _: ndjson(*({"cid": cid} for cid in lists.pop(0))),
        STATUS: _status("unpinned"),
        "GET /pins/dag": _status("unpinned"),
        "GET /pins/shard": _status("unpinned", error),
        "GET /pins/shared": _status("pinned"),
    }

    ran = run("--host", daemon.url, "pin", "rm", item, "--wait")

    assert (code, bool(error)) == (ran.code, "shard  not removed on node-b" in ran.err)
    assert "not checked" not in ran.err


def test_pin_rm_says_that_a_peer_that_lags_listed_no_shards(run: Run, daemon: FakeDaemon) -> None:
    daemon.answers |= {
        f"GET /allocations/{CID_V0}": Answer(b'{"code":404,"message":"not found"}', 404),
        f"DELETE /pins/{CID_V0}": ndjson({"cid": CID_V0, "type": "meta-pin", "reference": "dag"}),
        STATUS: _status("unpinned"),
    }

    assert "were not checked" in run("--host", daemon.url, "pin", "rm", CID_V0, "--wait").err


@pytest.mark.parametrize("daemons", ["xx", "xy"])
def test_wait_warns_if_holders_share_an_ipfs_daemon(
    run: Run, daemon: FakeDaemon, daemons: str
) -> None:
    peers = {
        name: {"peername": name, "status": "pinned", "error": "", "ipfs_peer_id": ipfs}
        for name, ipfs in zip("AB", daemons, strict=True)
    }
    daemon.answers[f"POST /pins/{CID_V0}"] = ndjson({"cid": CID_V0, "replication_factor_min": 2})
    daemon.answers[STATUS] = ndjson({"cid": CID_V0, "peer_map": peers})

    ran = run("--host", daemon.url, "pin", "add", CID_V0, "--wait")

    assert (0, daemons == "xx") == (ran.code, "share an IPFS daemon; copies: 1" in ran.err)


def test_wait_fails_with_fewer_holders_than_the_minimum(run: Run, daemon: FakeDaemon) -> None:
    daemon.answers[f"POST /pins/{CID_V0}"] = ndjson({"cid": CID_V0, "replication_factor_min": 2})
    daemon.answers[STATUS] = _status("pinned")

    assert 1 == run("--host", daemon.url, "pin", "add", CID_V0, "--wait").code


@pytest.mark.parametrize(
    ("arguments", "code", "said"),
    [
        ([CID_V0, f"/ipfs/{CID_V0}"], 0, "not in sync"),
        ([CID_V0, "--filter", "error"], 0, "--filter has no effect"),
        ([""], 2, "is not a CID"),
    ],
)
def test_pin_status_warns_once(
    run: Run, daemon: FakeDaemon, arguments: list[str], code: int, said: str
) -> None:
    daemon.answers[STATUS] = _status("pinned")._replace(headers=(("X-Raft-In-Sync", "false"),))

    ran = run("--host", daemon.url, "pin", "status", *arguments)

    assert (code, 1) == (ran.code, ran.err.count(said))


@pytest.mark.parametrize("command", ["status", "recover"])
def test_list_of_statuses_may_take_as_long_as_the_daemon_asks(
    run: Run, daemon: FakeDaemon, monkeypatch, command: str
) -> None:
    given = {}
    monkeypatch.setattr(JSONClient, "stream", lambda *_, **options: given.update(options) or ())

    run("--host", daemon.url, "pin", command)

    assert given["timeout_s"] > limits.SURVEY_S


def test_local_recover_is_not_sent_to_another_peer(run: Run, daemon: FakeDaemon) -> None:
    ran = run("--host", f"{daemon.url},{daemon.url}/other", "pin", "recover", "--local")

    assert (2, True) == (ran.code, "--host" in ran.err)


@pytest.mark.parametrize(("polls", "code"), [(4, 0), (100, 1)])
def test_pin_rm_waits_while_a_member_keeps_the_pin_for_an_upload(run, daemon, polls, code) -> None:
    answers = iter([_status("unpin_queued", FOR_UPLOAD)] * polls)
    daemon.answers[STATUS] = lambda _: next(answers, _status("unpinned"))

    ran = run("--host", daemon.url, "pin", "rm", CID_V0, "--wait")

    assert (code, bool(code)) == (ran.code, FOR_UPLOAD in ran.err)


def test_pin_rm_asks_once_for_a_pin_that_is_removed_in_time(run: Run, daemon: FakeDaemon) -> None:
    daemon.answers[STATUS] = _status("unpinned")

    assert 0 == run("--host", daemon.url, "pin", "rm", CID_V0, "--wait").code
    assert 1 == [request.name for request in daemon.requests].count(STATUS)
