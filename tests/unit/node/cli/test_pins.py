"""`raft-node pin` against a fake daemon, as a person types it."""

import json
import socket
import threading
from typing import Any

import pytest

from tests.support.node.cli_runner import Run
from tests.support.node.fake_daemon import Answer, FakeDaemon, Request, ndjson
from tests.support.node.fakes import CID_ABSENT, CID_V0, CID_V1, B

PINNED = f"GET /pins/{CID_V0}"


def answer(status: int, message: str, outcome: str) -> Answer:
    return Answer(json.dumps({"message": message, "outcome": outcome}).encode(), status)


def status_with(daemon: FakeDaemon, *statuses: str) -> dict[str, Any]:
    """Return the recorded status of CID_V0, with other statuses on the three peers."""
    found = daemon.example("status")
    for peer, status in zip(found["peer_map"].values(), statuses, strict=True):
        peer["status"] = status
        peer["error"] = "out of reach" if status == "cluster_error" else ""
    return found


def test_pin_add_says_how_many_peers_hold_the_content(run: Run, daemon: FakeDaemon) -> None:
    ran = run("--host", daemon.url, "pin", "add", CID_V0)

    assert (0, f"added  {CID_V0}  pinned on 2 of 2 peers\n") == (ran.code, ran.out)


def test_pin_add_adopts_at_one_python_daemon_only(run: Run, daemon: FakeDaemon) -> None:
    route, adopt = f"POST /raft/keep-names/adopt/{CID_V0}", ("pin", "add", "--adopt", "--no-status")

    assert "Go peer" in run("--host", daemon.url, *adopt, CID_V0).err
    daemon.answers[route] = daemon.answers[f"POST /pins/{CID_V0}"]
    assert (
        "one address"
        in run(
            "--host", f"{daemon.url},{daemon.url.replace('127.0.0.1', 'localhost')}", *adopt, CID_V0
        ).err
    )
    assert "reads no list" in run("--host", daemon.url, *adopt, "-").err
    assert f"added  {CID_V0}\n" == run("--host", daemon.url, *adopt, CID_V0).out

    assert [route] == [request.name for request in daemon.requests]


def test_pin_add_names_the_reason_why_a_peer_does_not_hold_the_content(
    run: Run, daemon: FakeDaemon
) -> None:
    daemon.answers[PINNED] = ndjson(status_with(daemon, "remote", "pinned", "cluster_error"))

    ran = run("--host", daemon.url, "pin", "add", CID_V0)

    assert "pinned on 1 of 2 peers; clusterpeer-b: out of reach\n" in ran.out


def test_pin_add_succeeds_if_the_status_of_the_pin_is_unknown(run: Run, daemon: FakeDaemon) -> None:
    daemon.answers[PINNED] = answer(500, "no status", "")

    assert (0, f"added  {CID_V0}\n", "") == run("--host", daemon.url, "pin", "add", CID_V0)


def test_pin_add_with_no_status_asks_for_none(run: Run, daemon: FakeDaemon) -> None:
    run("--host", daemon.url, "pin", "add", CID_V0, "--no-status")

    assert [f"POST /pins/{CID_V0}"] == [request.name for request in daemon.requests]


def test_pin_add_sends_its_options_under_the_names_of_ipfs_cluster(
    run: Run, daemon: FakeDaemon
) -> None:
    run("--host", daemon.url, "pin", "add", CID_V0, "-r", "2", "--name", "n", "--mode", "direct",
        "--expire-in", "1h", "--metadata", "a=1=2", "--allocations", f"{B}, {B}",
        "--origins", "/ip4/10.0.0.1/tcp/4001")  # fmt: skip

    query = daemon.requests[0].query
    assert "3600.000000s" == query.pop("expire-in")
    # The moment in the client's queue counts towards the 30 s.
    assert 29 < float(query.pop("timeout").removesuffix("s")) <= 30
    assert query == {
        "name": "n", "mode": "direct", "replication-min": "2",
        "replication-max": "2", "meta-a": "1=2", "user-allocations": f"{B},{B}",
        "origins": "/ip4/10.0.0.1/tcp/4001", "show-replaced": "true",
    }  # fmt: skip


@pytest.mark.parametrize(
    ("item", "path"),
    [("/ipfs/Qm/a b", "/pins/ipfs/Qm/a%20b"), ("/ipns/example.org", "/pins/ipns/example.org")],
)
def test_pin_add_accepts_ipfs_and_ipns_paths(
    run: Run, daemon: FakeDaemon, item: str, path: str
) -> None:
    daemon.answers[f"POST {path}"] = ndjson(daemon.example("pin"))

    ran = run("--host", daemon.url, "pin", "add", item)

    assert f"added  {CID_V0}  pinned on 2 of 2 peers\n" == ran.out


def test_pin_update_names_the_old_pin(run: Run, daemon: FakeDaemon) -> None:
    ran = run("--host", daemon.url, "pin", "update", CID_V1, CID_V0, "--name", "new")

    assert 0 == ran.code
    assert f"POST /pins/{CID_V0}" == daemon.requests[0].name
    assert (CID_V1, "new") == tuple(daemon.requests[0].query[k] for k in ("pin-update", "name"))


def test_pin_add_wait_returns_when_the_peers_hold_the_content(run: Run, daemon: FakeDaemon) -> None:
    answers = [
        ndjson(status_with(daemon, "remote", state, "pinned")) for state in ("pinning", "pinned")
    ]
    daemon.answers[PINNED] = lambda _: answers.pop(0)

    ran = run("--host", daemon.url, "pin", "add", CID_V0, "--wait")

    assert 0 == ran.code
    assert f"{CID_V0}  pinned on 2 of 2 peers\n" in ran.out
    assert [] == answers


def test_pin_add_wait_limit_is_the_number_of_peers(run: Run, daemon: FakeDaemon) -> None:
    daemon.answers[PINNED] = ndjson(status_with(daemon, "remote", "pinning", "pinned"))

    ran = run("--host", daemon.url, "pin", "add", CID_V0, "--wait", "--wait-limit", "1")

    assert (0, "") == (ran.code, ran.err)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("status", "arguments"), [("cluster_error", []), ("pinning", ["--wait-timeout", "1ms"])]
)
def test_pin_add_wait_fails_if_the_peers_cannot_hold_the_content_in_time(
    run: Run, daemon: FakeDaemon, status: str, arguments: list[str]
) -> None:
    daemon.answers[PINNED] = ndjson(status_with(daemon, "remote", status, "pinned"))

    ran = run("--host", daemon.url, "pin", "add", CID_V0, "--wait", *arguments)

    assert 1 == ran.code
    assert f"{CID_V0}  pinned on 1 of 2 peers" in ran.err


@pytest.mark.slow
def test_pin_rm_wait_returns_when_no_peer_has_to_remove_the_content(
    run: Run, daemon: FakeDaemon
) -> None:
    daemon.answers[f"DELETE /pins/{CID_V0}"] = ndjson(daemon.example("pin"))
    daemon.answers[PINNED] = ndjson(status_with(daemon, "unpinned", "unpinned", "unpinned"))
    answers = [ndjson(status_with(daemon, "unpinned", "unpinning", "unpinned"))]
    daemon.answers["GET /pins"] = lambda _request: answers.pop(0) if answers else ndjson()

    ran = run("--host", daemon.url, "pin", "rm", CID_V0, "--wait")

    assert (0, "", []) == (ran.code, ran.err, answers)


def test_pin_rm_with_force_tells_if_the_parts_stay(run: Run, daemon: FakeDaemon) -> None:
    root = daemon.example("pin") | {"type": "meta-pin", "reference": "dag"}
    daemon.answers[f"DELETE /pins/{CID_V0}"] = ndjson(root)
    for dag, is_left in (ndjson(root), True), (answer(404, "no pin", "not-done"), False):
        daemon.answers["GET /allocations/dag"] = dag

        ran = run("--host", daemon.url, "pin", "rm", "--force", CID_V0)

        assert (0, is_left) == (ran.code, "stay pinned" in ran.err)
    assert "force" in daemon.requests[0].query


def test_names_of_pins_cannot_control_the_terminal(run: Run, daemon: FakeDaemon) -> None:
    status = status_with(daemon, "pinned", "pinned", "pinned") | {"name": "a\x1b[2Jb"}
    daemon.answers["GET /pins"] = ndjson(status)

    ran = run("--host", daemon.url, "pin", "status")

    assert f"{CID_V0}  a\\x1b[2Jb\n" in ran.out


def test_pin_status_lists_the_peers_that_are_to_hold_the_content_by_name(
    run: Run, daemon: FakeDaemon
) -> None:
    daemon.answers["GET /pins"] = ndjson(status_with(daemon, "remote", "pinned", "cluster_error"))

    ran = run("--host", daemon.url, "pin", "status", "--filter", "error", "--local")

    assert ran.out == (
        f"{CID_V0}  hello\n"
        "  clusterpeer-b         cluster_error  out of reach\n"
        "  clusterpeer-c         pinned\n"
    )
    assert {"filter": "error", "local": "true"} == daemon.requests[0].query


@pytest.mark.parametrize(
    ("arguments", "path"), [((), "/pins/recover"), ((CID_V0,), f"/pins/{CID_V0}/recover")]
)
def test_pin_recover_shows_the_new_status(
    run: Run, daemon: FakeDaemon, arguments: tuple[str, ...], path: str
) -> None:
    daemon.answers["POST /pins/recover"] = ndjson(daemon.example("recover"))

    ran = run("--host", daemon.url, "--json", "pin", "recover", *arguments)

    assert daemon.example("recover") == json.loads(ran.out)
    assert f"POST {path}" == daemon.requests[0].name


@pytest.mark.parametrize(("status", "code"), [("cluster_error", 1), ("pin_queued", 0)])
def test_pin_recover_fails_if_a_member_could_not_be_asked(
    run: Run, daemon: FakeDaemon, status: str, code: int
) -> None:
    peers = {"A": {"status": "pinned"}, "B": {"peername": "node-b", "status": status}}
    daemon.answers["POST /pins/recover"] = ndjson({"cid": CID_V0, "peer_map": peers})

    ran = run("--host", daemon.url, "pin", "recover")

    assert (code, bool(code)) == (ran.code, "nothing was retried on node-b" in ran.err)
    assert status in ran.out


@pytest.mark.parametrize(("flags", "code"), [((), 1), (("--local",), 0), ((CID_V0,), 1)])
def test_pin_recover_fails_if_an_ipfs_daemon_is_down(
    run: Run, daemon: FakeDaemon, flags: tuple[str, ...], code: int
) -> None:
    members = [
        {"is_self": True, "ipfs": "ok"},
        {"is_self": False, "id": "B", "name": "b", "ipfs": "down"},
    ]
    daemon.answers["POST /pins/recover"] = ndjson()
    failed = {"cid": CID_V0, "peer_map": {"B": {"status": "pin_error"}}}
    daemon.answers[f"POST /pins/{CID_V0}/recover"] = ndjson(failed)
    daemon.answers["GET /raft/overview"] = ndjson({"members": members})

    assert code == run("--host", daemon.url, "pin", "recover", *flags).code


def test_pin_ls_prints_a_table(run: Run, daemon: FakeDaemon) -> None:
    heading, row, _ = run("--host", daemon.url, "pin", "ls").out.splitlines()

    assert heading.split() == ["CID", "NAME", "MODE", "ALLOCATED", "ADDED", "EXPIRES"]
    assert row.split()[:4] == [CID_V0, "hello", "recursive", "2"]
    assert row.index("hello") == heading.index("NAME")


def test_pin_ls_warns_if_no_leader_confirmed_the_read(run: Run, daemon: FakeDaemon) -> None:
    pins = daemon.answers["GET /allocations"]

    def list_pins(request: Request) -> Answer:
        assert isinstance(pins, Answer)
        needs_leader = "linearizable" in str(request.query)
        return answer(503, "no leader", "no-leader") if needs_leader else pins

    daemon.answers["GET /allocations"] = list_pins
    ran = run("--host", daemon.url, "pin", "ls")
    quiet = run("--host", daemon.url, "pin", "ls", "--local")

    assert (0, 0) == (ran.code, quiet.code)
    assert CID_V0 in ran.out
    assert ran.out == quiet.out
    assert "warning: " in ran.err
    assert quiet.err == ""


def test_pin_ls_fails_at_a_removed_peer_and_promises_no_copy(run: Run, daemon: FakeDaemon) -> None:
    daemon.answers["GET /allocations"] = answer(503, "this peer was removed", "not-done")

    ran = run("--host", daemon.url, "pin", "ls")

    assert ran.code
    assert "was removed" in ran.err
    assert "own copy" not in ran.err


def test_pin_commands_print_json(run: Run, daemon: FakeDaemon) -> None:
    added = run("--host", daemon.url, "--json", "pin", "add", CID_V0, CID_V1)
    listed = run("--host", daemon.url, "--json", "pin", "ls")

    assert [json.loads(line)["cid"] for line in added.out.splitlines()] == [CID_V0, CID_V1]
    assert [json.loads(line)["cid"] for line in listed.out.splitlines()] == [CID_V0, CID_V1]


@pytest.mark.parametrize(
    ("status", "outcome", "code"),
    [(503, "not-done", 1), (504, "unknown", 3), (503, "no-leader", 4), (500, "", 3), (400, "", 2)],
)
def test_exit_code_tells_the_outcome_of_a_failed_pin(
    run: Run, daemon: FakeDaemon, status: int, outcome: str, code: int
) -> None:
    body = {"message": "the reason"} | ({"outcome": outcome} if outcome else {})
    daemon.answers[f"POST /pins/{CID_V0}"] = Answer(json.dumps(body).encode(), status)

    ran = run("--host", daemon.url, "pin", "add", CID_V0)

    assert (code, "") == (ran.code, ran.out)
    assert f"{CID_V0}: the reason" in ran.err


@pytest.mark.parametrize(
    ("arguments", "code", "said"),
    [
        (("rm", CID_ABSENT), 1, "pin is not part of the pinset"),
        (("ls", CID_ABSENT), 1, "pin is not part of the pinset"),
        (("add", "zzz"), 2, "error decoding Cid"),
        (("add", CID_V0, "--metadata", "nothing"), 2, "KEY=VALUE"),
        (("add", CID_V0, "--expire-in", "soon"), 2, "--expire-in"),
        (("rm", "-", "--wait"), 2, "--wait does not work with a list"),
        (("add",), 2, "Missing argument"),
    ],
)
def test_pin_commands_name_malformed_arguments(
    run: Run, daemon: FakeDaemon, arguments: tuple[str, ...], code: int, said: str
) -> None:
    ran = run("--host", daemon.url, "pin", *arguments)

    assert code == ran.code
    assert said in ran.err


def test_outcome_is_unknown_if_the_connection_is_lost_before_the_answer(run: Run) -> None:
    ran = run("--host", serve_once(b""), "pin", "add", CID_V0)

    assert ran.code == 3
    assert "The operation may or may not be done" in ran.err


def test_pin_ls_fails_if_the_list_is_incomplete(run: Run) -> None:
    head = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"
    host = serve_once(head + b'10\r\n{"cid": "x"}\n')

    ran = run("--host", host, "pin", "ls")

    assert ran.code == 1
    assert f"the list from http://{host} is incomplete" in ran.err


def serve_once(data: bytes) -> str:
    """Answer the first request with ``data`` and close the connection. Return the server's address."""
    server = socket.create_server(("127.0.0.1", 0))

    def answer_it() -> None:
        with server:
            connection, _ = server.accept()
        with connection:
            connection.recv(65536)
            connection.sendall(data)

    threading.Thread(target=answer_it).start()
    return f"127.0.0.1:{server.getsockname()[1]}"


def test_pin_add_says_what_it_has_replaced(run: Run, daemon: FakeDaemon) -> None:
    replaced = {"name": {"old": "a\x1b[2J", "new": None}}
    daemon.answers[f"POST /pins/{CID_V0}"] = ndjson(daemon.example("pin") | {"replaced": replaced})

    ran = run("--host", daemon.url, "pin", "add", "--no-status", CID_V0)

    assert (0, f"added  {CID_V0}\n") == (ran.code, ran.out)
    assert '  name: "a\\u001b[2J" -> none\n' in ran.err


def test_pin_add_replaces_nothing_at_a_peer_that_cannot_keep_options(
    run: Run, daemon: FakeDaemon
) -> None:
    ran = run("--host", daemon.url, "pin", "add", "--keep-options", CID_V0)

    assert "Go peer" in ran.err
    assert [] == [each.name for each in daemon.requests]
