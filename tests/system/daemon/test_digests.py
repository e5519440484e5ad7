"""Real daemons compare their pinsets: after an upgrade from 0.3, and before and after the manual's cure."""

import json
import signal
import sys
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from node.consensus.services import VERSION
from node.pinset.database import Database
from node.pinset.stored_state import StoredPinState
from node.pinset.writer import Writer
from pinstate.cid import cid_text, parse_cid, raw_sha256_cid
from pinstate.log_op import LogOp
from pinstate.pin import Pin
from tests.support.node.digests import read_head
from tests.support.processes.daemons import Daemon, made_peers, pins_of, writing
from tests.support.processes.go_build import build_ipfs, go_command
from tests.support.processes.kubo import Kubo
from tests.support.releases import extract_release, python_of

pytestmark = pytest.mark.timeout(300, func_only=True)

KILLED_WHILE_READING = """
import os
from node.pinset import loading
from node.cli.main import main
loading.pin_hash = lambda *_: os.kill(os.getpid(), 9)
main()
"""


def shown(daemon: Daemon, field: str) -> list:
    with daemon.http() as http:
        members = http.get("/raft/overview").json()["members"]
    return [member[field] for member in sorted(members, key=lambda member: member["id"])]


def until_verdicts(daemon: Daemon, *verdicts: str | None) -> None:
    daemon.wait_until(
        lambda _: verdicts == tuple(view and view["verdict"] for view in shown(daemon, "pinset"))
    )


def file_of(daemon: Daemon) -> Path:
    [path] = (daemon.folder / "raft/pinset").glob("*.sqlite")
    return path


def pin(daemon: Daemon, cid: str) -> None:
    with daemon.http() as http:
        daemon.wait_until(lambda _: http.post(f"/pins/{cid}").status_code == 200)
    daemon.wait_until(lambda status: status["pins"])


@pytest.mark.long
def test_database_of_0_3_is_compared_after_a_kill_and_after_0_3_ran_again(tmp_path: Path) -> None:
    old = (*python_of(extract_release("aa3958b", tmp_path / "0.3")), "-m", "node.cli.main")
    with made_peers(tmp_path, 3) as daemons:
        first, _, last = daemons
        new, last.program = last.program, old
        for daemon in daemons:
            daemon.start()
        pin(last, cid_text(raw_sha256_cid(b"first")))
        until_verdicts(first, "equal", "equal", None)
        assert shown(first, "version") == [VERSION, VERSION, "0.3 or older"]
        last.stop()
        path = file_of(last)
        last.program = (sys.executable, "-c", KILLED_WHILE_READING)
        last.start()
        assert last.wait() == -signal.SIGKILL

        for number, program in enumerate((new, old, new)):
            assert ("digest" in read_head(path)) == (program is old)
            last.program = program
            last.start()
            pin(last, cid_text(raw_sha256_cid(b"%d" % number)))
            if program is new:
                with writing(first):
                    last.wait_until(lambda _: "raft_pinset_differs{" in metrics(last))
                    until_verdicts(last, "equal", "equal", "equal")
            assert last.stop() == 0

        assert file_of(last) == path
        assert not [daemon for daemon in daemons if "differ at" in daemon.said()]


def metrics(daemon: Daemon) -> str:
    with daemon.http() as http:
        return http.get("/metrics").text


def change_behind_the_log(daemon: Daemon, *ops: LogOp) -> None:
    with closing(Database(file_of(daemon))) as database, closing(Writer(database)) as writer:
        StoredPinState(database.newest()).apply(ops).handed_to(writer, database.head.position)
        writer.write(1)


@pytest.fixture
def ipfs() -> Path:
    if go_command() is None:
        pytest.skip("go is not installed: Kubo cannot be built")
    return build_ipfs()


@pytest.mark.go
def test_pinsets_that_differ_are_reported_and_the_merge_loses_no_content(
    tmp_path: Path, ipfs: Path
) -> None:
    with ExitStack() as stack:
        kubos = [Kubo(ipfs, tmp_path / name) for name in ("ipfs-1", "ipfs-3")]
        for kubo in kubos:
            stack.enter_context(kubo)
        kubos[0].connect(kubos[1])
        addresses = (kubos[0].api_multiaddr, "", kubos[1].api_multiaddr)
        first, second, odd = daemons = stack.enter_context(made_peers(tmp_path, 3, ipfs=addresses))
        cids = {
            text: kubo.run("add", "-Q", "--pin=false", stdin=text.encode())
            for text, kubo in (("lacking", kubos[0]), ("changed", kubos[0]), ("extra", kubos[1]))
        }
        for daemon in daemons:
            daemon.start()
        for text in ("lacking", "changed"):
            pin(first, cids[text])
        odd.wait_until(lambda status: status["pins"] == 2)
        odd.stop()
        change_behind_the_log(
            odd,
            LogOp.unpin(Pin(cid=parse_cid(cids["lacking"]))),
            LogOp.pin(Pin.of(parse_cid(cids["changed"]), name="older", timestamp=10**18)),
            LogOp.pin(Pin.of(parse_cid(cids["extra"]), timestamp=10**18)),
        )
        odd.start()

        until_verdicts(second, "equal", "equal", "differs")
        status = second.command("status")
        assert status.returncode == 1
        assert "copies  safe" not in status.stdout
        assert "! node-3: its pinset differs from node-1, node-2; run " in status.stdout
        odd.wait_until(lambda _: f'pinset_differs{{peer="{first.peer_id}"}} 1.0' in metrics(odd))

        record = second.command("check", "--json").stdout
        assert all(cid in record for cid in cids.values())
        merge = second.command("check", "--merge")
        assert merge.returncode == 0, merge.stderr

        until_verdicts(second, "equal", "equal", "equal")
        assert second.command("status").returncode == 0
        assert [pins_of(daemon) for daemon in daemons] == [set(cids.values())] * 3
        with odd.http() as http:
            assert json.loads(http.get(f"/allocations/{cids['changed']}").text)["name"] == ""
        for kubo in kubos:
            first.wait_until(
                lambda _, kubo=kubo: (
                    kubo.post("pin/ls", type="recursive").get("Keys", {}).keys() >= {*cids.values()}
                )
            )
            kubo.collect_garbage()
            assert [kubo.read(cid) for cid in cids.values()] == list(cids)
