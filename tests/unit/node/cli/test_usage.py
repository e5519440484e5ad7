"""What `raft-node usage` prints."""

import json

import pytest

from node import LargePin
from node.monitoring.usage import usage_of
from tests.support.node.cli_runner import Run
from tests.support.node.fake_daemon import Answer, FakeDaemon, ndjson
from tests.support.node.fakes import CID_V1
from tests.unit.node.monitoring.usage_views import NO_SIZES, view

LARGE = dict.fromkeys(("limit_bytes", "used_bytes", "pinned_bytes", "free_bytes"), 10**8)
USAGE = usage_of(
    [
        view("a\x1b[2J" + "long" * 9, **LARGE, unsized_pins=2),
        view("go", **NO_SIZES, implementation="go", limit_bytes=2**63 - 1, free_bytes=2**63 - 71),
    ],
    [LargePin(cid=CID_V1, name="film\x1b[2J\n" + "long" * 30, size_bytes=2000)],
).to_json()


def test_usage_marks_what_is_unknown_and_escapes_names(run: Run, daemon: FakeDaemon) -> None:
    daemon.answers["GET /raft/usage"] = ndjson(USAGE)

    ran = run("--host", daemon.url, "usage")

    lines = [" ".join(line.split()) for line in ran.out.splitlines()]
    assert (0, "MEMBER LIMIT USED PINNED OTHER FREE UNSIZED") == (ran.code, lines[0])
    assert lines[1].startswith(r"a\x1b[2Jlong")
    assert "go no limit 70 B ? ? ? ?" == lines[2]
    assert "total no limit 100.0 MB 100.0 MB+ ? 100.0 MB+ 2+" == lines[3]
    assert lines[6].startswith(rf"2.0 kB {CID_V1} film\x1b[2J long")
    assert USAGE == json.loads(run("--host", daemon.url, "usage", "--json").out)


def test_usage_shows_no_more_pinned_bytes_than_a_member_stores(
    run: Run, daemon: FakeDaemon
) -> None:
    usage = usage_of([view("a", pinned_bytes=320), view("b")], [])
    daemon.answers["GET /raft/usage"] = ndjson(usage.to_json())

    out = run("--host", daemon.url, "usage").out

    assert ["70", "50", "120"] == [line.split()[5] for line in out.splitlines()[1:4]]
    assert "a: pins share blocks" in out


def test_usage_fits_80_columns_and_keeps_whole_cids(
    run: Run, daemon: FakeDaemon, monkeypatch: pytest.MonkeyPatch
) -> None:
    for module in ("overview", "usage"):
        monkeypatch.setattr(f"node.cli.{module}.output_width", lambda: 80)
    daemon.answers["GET /raft/usage"] = ndjson(USAGE)

    ran = run("--host", daemon.url, "usage")

    assert max(map(len, ran.out.splitlines())) <= 80
    assert CID_V1 in ran.out
    assert "long" * 10 in ran.out


@pytest.mark.parametrize(
    ("body", "said"),
    [
        (b'{"message": "not found", "outcome": "not-done"}', "earlier release"),
        (b'{"message": "not found"}', "Go peer"),
    ],
)
def test_usage_names_a_daemon_that_lacks_it(
    run: Run, daemon: FakeDaemon, body: bytes, said: str
) -> None:
    daemon.answers["GET /raft/usage"] = Answer(body, 404)

    ran = run("--host", daemon.url, "usage")

    assert (1, "") == (ran.code, ran.out)
    assert said in ran.err
