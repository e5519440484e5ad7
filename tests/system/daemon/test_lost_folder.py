"""Daemons that lose their Raft folder, and the commands that their messages name."""

import re
import shutil
from pathlib import Path

import pytest

from tests.support.long_cases import first_in_ci
from tests.support.node.fakes import CID_V0
from tests.support.processes.daemons import Daemon, made_peers, pins_of
from tests.support.waiting import until
from tests.system.daemon.steps import lose, pin_large

pytestmark = pytest.mark.timeout(180)


def start_with_a_pin(daemons: list[Daemon], *, joins: bool) -> None:
    first, *others = daemons
    for daemon in others if joins else ():
        daemon.set_join(first)
    for daemon in daemons:
        daemon.start()
    for daemon in daemons:
        daemon.wait_until(lambda status: status["standing"] == "voter" and status["leader"])
    with first.http() as http:
        assert 200 == http.post(f"/pins/{CID_V0}").status_code
    for daemon in daemons:
        daemon.wait_until(lambda status: status["pins"] == 1)


def test_joined_peer_waits_for_its_removal_and_then_joins_by_itself(tmp_path: Path) -> None:
    with made_peers(tmp_path, 3, founders=1) as daemons:
        start_with_a_pin(daemons, joins=True)
        first, second, lost = daemons
        for only_key_survives in (False, True):
            lose(lost, only_key_survives=only_key_survives)
            lost.start()
            lost.wait_for(f"raft-node peers rm {lost.peer_id}")
            with lost.http() as http:
                assert 503 == http.get("/health/ready").status_code
            assert f"raft-node peers rm {lost.peer_id}" in lost.command("status").stdout
            assert "has lost its Raft state" in first.command("status").stdout
            with first.http() as http:
                overview = http.get("/raft/overview").json()
            lags = {each["id"]: each["lag_entries"] for each in overview["members"]}
            assert (0, None) == (overview["may_fail"], lags[lost.peer_id])
            assert 0 == lost.status()["last_index"]

            assert 0 == second.command("peers", "rm", lost.peer_id).returncode

            lost.wait_for("votes after")
            assert {CID_V0} == pins_of(lost)
            assert first.status()["cluster_id"] == lost.status()["cluster_id"] is not None


@pytest.mark.parametrize(("founders", "only_key_survives"), first_in_ci(1, [(3, False), (1, True)]))
def test_founder_stops_and_returns_as_its_message_says(
    tmp_path: Path, founders: int, only_key_survives: bool
) -> None:
    with made_peers(tmp_path, 3, founders=founders) as daemons:
        start_with_a_pin(daemons, joins=founders == 1)
        lost, member, _ = daemons
        lose(lost, only_key_survives=only_key_survives)
        (lost.folder / "peerstore").touch()  # As `init` with the old key leaves it.
        for _ in range(2):
            lost.start()
            assert 2 == lost.wait(), lost.said()
        said = lost.said()
        assert "Traceback" not in said
        assert f"raft-node peers rm {lost.peer_id}" in said

        if only_key_survives:
            (lost.folder / "raft").rename(tmp_path / "second-cluster")
        assert 0 == member.command("peers", "rm", lost.peer_id).returncode
        lost.environment = dict(re.findall(r"(CLUSTER_RAFT\w+)=(\w*)", said))
        lost.start()
        lost.wait_until(lambda status: status["standing"] == "waiting")
        assert 0 == member.command("peers", "add", lost.multiaddr).returncode
        lost.stop()
        lost.environment = {}
        lost.start()

        lost.wait_until(lambda status: (status["standing"], status["pins"]) == ("voter", 1))


def _return_with_bootstrap(lost: Daemon, member: Daemon) -> None:
    assert f"raft-node peers rm {lost.peer_id}" in lost.said()
    assert "raft-node daemon --bootstrap ADDRESS" in lost.said()
    assert 0 == member.command("peers", "rm", lost.peer_id).returncode
    lost.arguments = ("--bootstrap", member.multiaddr)
    lost.start()
    lost.wait_for("votes after")
    assert pins_of(member) == pins_of(lost)


def test_founder_with_only_its_key_and_settings_returns_as_its_message_says(tmp_path: Path) -> None:
    with made_peers(tmp_path, 3, founders=1) as daemons:
        start_with_a_pin(daemons, joins=True)
        lost, member, _ = daemons
        lose(lost, only_key_survives=True)
        lost.start()

        assert (2, False) == (lost.wait(), (lost.folder / "raft").exists()), lost.said()
        _return_with_bootstrap(lost, member)


@pytest.mark.long
def test_peer_of_an_earlier_release_notices_its_loss_and_returns_without_its_first_member(
    tmp_path: Path,
) -> None:
    with made_peers(tmp_path, 3, founders=1) as daemons:
        start_with_a_pin(daemons, joins=True)
        first, second, lost = daemons
        lost.wait_until(lambda _: len((lost.folder / "peerstore").read_text().split()) == 3)
        lose(lost, only_key_survives=False)
        (lost.folder / "raft.member").unlink()
        for gone in (lost, first):
            assert 0 == first.command("peers", "rm", gone.peer_id).returncode
        first.stop()
        lost.start()

        lost.wait_for("votes after")
        assert "the removal of this peer is committed" in lost.said()
        assert {CID_V0} == pins_of(lost) == pins_of(second)


def test_sole_peer_keeps_its_pins_when_its_folder_is_deleted_under_it(tmp_path: Path) -> None:
    with made_peers(tmp_path) as [daemon]:
        start_with_a_pin([daemon], joins=False)

        shutil.rmtree(daemon.folder / "raft")

        daemon.wait_for("It has written them again")
        daemon.wait_until(lambda status: status["leader"] and status["pins"] == 1)
        with daemon.http() as http:
            assert 200 == pin_large(http, 1)[1]
        daemon.kill()
        daemon.start()
        daemon.wait_until(lambda status: status["pins"] == 2)

        # The daemon recovers by itself from one deletion of raft/. After a second one, it exits.
        restarts = daemon.said().count("The peer starts again")
        shutil.rmtree(daemon.folder / "raft")
        until(lambda: daemon.said().count("The peer starts again") > restarts, within_s=60)
        daemon.wait_until(lambda status: status["leader"] and status["pins"] == 2)
        shutil.rmtree(daemon.folder / "raft")

        assert 1 == daemon.wait()
        assert re.search(r"(?m)^error: files of .* were deleted", daemon.said())
        daemon.start()
        daemon.wait_until(lambda status: status["pins"] == 2)
