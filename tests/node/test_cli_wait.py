"""`--wait` ends, and claims no success that the members did not report."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from tests.node.cli_runner import Run
from tests.node.fake_daemon import Answer, FakeDaemon, ndjson
from tests.node.fakes import CID_V0

STATUS = f"GET /pins/{CID_V0}"


@pytest.fixture(autouse=True)
def _removable_without_pauses(monkeypatch: pytest.MonkeyPatch, daemon: FakeDaemon) -> None:
    pauses: list[float] = []
    clock = SimpleNamespace(monotonic=lambda: 10 * sum(pauses), sleep=pauses.append)
    monkeypatch.setattr("node.cli.pin_status.time", clock)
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


def test_pin_rm_waits_for_a_member_that_lags(run: Run, daemon: FakeDaemon) -> None:
    statuses = ["pinned"] * 4 + ["unpinning", "unpinned"]
    daemon.answers[STATUS] = lambda _: _status(statuses.pop(0))

    ran = run("--host", daemon.url, "pin", "rm", CID_V0, "--wait")

    assert (0, []) == (ran.code, statuses)
