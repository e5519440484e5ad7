"""An error names its true cause and the next step."""

import json
import socket

import httpx
import pytest

from tests.support.node.cli_runner import Run
from tests.support.node.fake_daemon import Answer, FakeDaemon, Request, ndjson
from tests.support.node.fakes import CID_V0, CID_V1

pytestmark = pytest.mark.slow

_VERSIONS = {CID_V1: "2026-02-02T00:00:00Z", CID_V0: "2026-01-01T00:00:00Z"}


def _name_two_pins(daemon: FakeDaemon, name: str) -> None:
    """Let the daemon find ``name``, and refuse every other request as malformed."""
    hits = [
        {"pin": {"cid": cid, "timestamp": at}, "created": "2026-03-03T00:00:00Z", "holders": {}}
        for cid, at in _VERSIONS.items()
    ]

    def answer(request: Request) -> Answer:
        daemon.requests.append(request)
        if request.name != "GET /raft/search":
            return Answer(json.dumps({"message": "malformed"}).encode(), 400)
        return ndjson({"hits": hits * (request.query["name"] == name), "cursor": "more"})

    daemon.answer = answer


@pytest.mark.parametrize(
    "command",
    [
        *("get report", "get --car report/", "cat report/a/b", "ls /ipfs/report"),
        *(
            f"pin {verb} report"
            for verb in ("add", "rm", "ls", "status", "recover", "verify", "leftovers")
        ),
        "pin update report bafkqaaa",
        "pin update bafkqaaa report",
    ],
)
def test_name_in_place_of_a_cid_shows_its_newest_cids(
    run: Run, daemon: FakeDaemon, command: str
) -> None:
    _name_two_pins(daemon, "report")

    ran = run("--host", daemon.url, *command.split())

    assert (2, "") == ran[:2]
    assert "".join(f"  {cid}  {at}\n" for cid, at in _VERSIONS.items()) in ran.err
    assert "`raft-node pin ls --name report`" in ran.err
    assert "multibase" not in ran.err
    assert not any(cid in str(daemon.requests) for cid in _VERSIONS)


def test_name_in_the_advice_stays_text(run: Run, daemon: FakeDaemon) -> None:
    _name_two_pins(daemon, "a/b $c\x1b")

    ran = run("--host", daemon.url, "pin", "status", "a/b $c\x1b")

    assert "--name 'a/b $c" in ran.err
    assert "\x1b" not in ran.err


@pytest.mark.parametrize("name", ["report", "\udcff"])
def test_name_that_cannot_be_searched_leads_to_pin_ls(
    run: Run, daemon: FakeDaemon, name: str
) -> None:
    ran = run("--host", daemon.url, "get", name)

    assert (2, True) == (ran.code, "`raft-node pin ls`" in ran.err)


@pytest.mark.parametrize("item", [CID_V0, f"/ipfs/{CID_V0}/a", "/ipns/example.org"])
def test_failure_with_a_cid_or_path_gets_no_advice_on_names(
    run: Run, daemon: FakeDaemon, item: str
) -> None:
    _name_two_pins(daemon, item)

    assert f"error: {item}: malformed\n" == run("--host", daemon.url, "pin", "rm", item).err


@pytest.mark.parametrize("command", ["ls", f"ls {CID_V0}", "ls --name a", "import --dry-run -"])
def test_read_that_needs_a_leader_tells_the_daemon_its_timeout(
    run: Run, daemon: FakeDaemon, command: str
) -> None:
    run("--host", daemon.url, "-t", "9s", "pin", *command.split(), stdin=CID_V0.encode())

    read = next(request for request in daemon.requests if "consistency" in request.query)
    assert 0 < float(read.query["timeout"].removesuffix("s")) <= 9


def test_daemon_that_answers_late_is_not_called_down(run: Run) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        host = f"http://127.0.0.1:{silent.getsockname()[1]}"
        ran = run("--host", host, "-t", "100ms", "peers", "ls")

    assert (5, True) == (ran.code, "raise --timeout" in ran.err)
    assert "Start it" not in ran.err


@pytest.mark.parametrize("command", ["--help", "init --help", "state export"])
def test_new_user_is_led_to_init_without_a_flag(run: Run, command: str) -> None:
    ran = run(*command.split())

    assert "raft-node init" in ran.out + ran.err
    assert "init --ipfs managed" not in ran.out + ran.err


@pytest.mark.parametrize(
    ("command", "leader", "code"),
    [
        (f"cat {CID_V0}", None, 4),
        ("health graph", None, 4),
        ("health graph", "B", 5),
        (f"pin add --wait --wt 1ms {CID_V0}", None, 5),
    ],
)
def test_late_read_without_a_leader_is_not_done_unless_a_change_came_before(
    run: Run,
    daemon: FakeDaemon,
    monkeypatch: pytest.MonkeyPatch,
    command: str,
    leader: str | None,
    code: int,
) -> None:
    send = httpx.HTTPTransport.handle_request

    def time_out(transport: httpx.HTTPTransport, request: httpx.Request) -> httpx.Response:
        if request.method == "GET" and request.url.path != "/raft/status":
            raise httpx.ReadTimeout("timed out")
        return send(transport, request)

    monkeypatch.setattr(httpx.HTTPTransport, "handle_request", time_out)
    daemon.answers["GET /raft/status"] = ndjson({"leader": leader})

    ran = run("--host", daemon.url, *command.split())

    assert (code, not leader) == (ran.code, "knows no leader" in ran.err), ran.err
