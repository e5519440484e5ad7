"""Python peers without a log among Go peers, which send no greetings and serve no read index."""

from contextlib import suppress
from pathlib import Path
from typing import Final

import httpx
import pytest

from pinstate.cid import cid_text, raw_sha256_cid
from tests.support.processes.daemons import Daemon, let_go_lead, made_peers
from tests.support.processes.peer_process import PeerOptions, id_of, introduce
from tests.support.waiting import until
from tests.system.daemon.steps import lose
from tests.system.interop.cluster import Launch, agree, assert_one_log, await_applied, start_blank
from tests.system.interop.go_daemons import STARTED, run_by_go

pytestmark = [pytest.mark.go, pytest.mark.timeout(180, func_only=True)]

_BACKLOG: Final = 500


def _start_go(daemons: list[Daemon], binary: Path, **environment: str) -> None:
    for daemon in daemons:
        run_by_go(daemon, binary)
        daemon.environment = environment
        daemon.start()
    for daemon in daemons:
        daemon.wait_for(STARTED)


def _pin(daemon: Daemon, count: int) -> None:
    with daemon.http() as http:
        for number in range(count):
            cid = cid_text(raw_sha256_cid(b"%d" % number))
            assert 200 == http.post(f"/pins/{cid}").status_code


def _pins_when_ready(daemon: Daemon) -> int:
    """Return the number of pins right after the first success of ``/health/ready``."""

    def status_if_ready() -> dict | None:
        with suppress(httpx.TransportError):
            if http.get("/health/ready").is_success:
                return http.get("/raft/status").json()
        return None

    with daemon.http() as http:
        return until(status_if_ready, every_s=0.01, explain=daemon.said)["pins"]


def _refusals(go: list[Daemon]) -> int:
    """Return how often the leader has logged that a peer without its state refused entries."""
    lines = (line for daemon in go for line in daemon.said().splitlines())
    return sum("appendEntries" in line and "has lost its Raft state" in line for line in lines)


def test_wiped_joined_peer_takes_nothing_from_a_go_leader_until_it_is_removed(
    tmp_path: Path, cluster_daemon: Path
) -> None:
    with made_peers(tmp_path, 3, founders=2) as [*go, lost]:
        _start_go(go, cluster_daemon)
        # The peer knows only the follower, and the leader may not know the peer's address.
        [follower] = [each for each in go if f"Raft Leader: {each.peer_id}" not in go[0].said()]
        let_go_lead(lost)
        lost.set_join(follower)
        _pin(go[0], 3)
        lost.start()
        assert 3 == _pins_when_ready(lost)
        for only_key_survives in (False, True):
            lose(lost, only_key_survives=only_key_survives)
            before = _refusals(go)
            lost.start()
            lost.wait_for(f"raft-node peers rm {lost.peer_id}")
            lost.wait_until(lambda _, before=before: _refusals(go) > before)
            status = lost.status()
            assert (0, 0) == (status["term"], status["last_index"])

            with go[1].http() as http:
                assert http.delete(f"/peers/{lost.peer_id}").is_success

            assert 3 == _pins_when_ready(lost)
            status = lost.wait_until(lambda status: status["standing"] == "voter")
            assert status["leader"] in {daemon.peer_id for daemon in go}


@pytest.mark.long
def test_sole_founder_with_only_its_key_stops_when_its_go_members_contact_it(
    tmp_path: Path, cluster_daemon: Path
) -> None:
    with made_peers(tmp_path, 3, founders=1) as [founder, *go]:
        founder.start()
        founder.wait_until(lambda status: status["leader"])
        for daemon in go:
            daemon.arguments = ("--bootstrap", founder.multiaddr)
        _start_go(go, cluster_daemon)
        founder.wait_until(
            lambda status: [m["suffrage"] for m in status["members"]] == ["voter"] * 3
        )
        lose(founder, only_key_survives=True)
        # A founder without a peerstore file refuses to start. This one must run, so that Go contacts it.
        (founder.folder / "peerstore").touch()

        founder.start()

        assert 2 == founder.wait(), founder.said()
        said = founder.said()
    assert any(f"{daemon.peer_id} counts it as a voter of another cluster" in said for daemon in go)
    assert f"raft-node peers rm {founder.peer_id}" in said
    assert "Traceback" not in said


def test_peer_under_a_go_leader_is_ready_only_with_the_whole_backlog(
    tmp_path: Path, cluster_daemon: Path
) -> None:
    with made_peers(tmp_path, 3) as [*go, late]:
        # With one entry in each request, the peer has applied all that it got most of the time.
        # A Go leader that pipelines sends one request in one to two commit timeouts. With the default
        # of 50 ms, the backlog would take 37 s of the test's 40 s.
        _start_go(
            go, cluster_daemon, CLUSTER_RAFT_MAXAPPENDENTRIES="1", CLUSTER_RAFT_COMMITTIMEOUT="15ms"
        )
        _pin(go[0], _BACKLOG)

        let_go_lead(late)
        late.start()

        assert _BACKLOG == _pins_when_ready(late)
        assert late.status()["leader"] in {daemon.peer_id for daemon in go}


async def test_cluster_bootstrapped_only_on_a_go_server_elects_with_blank_python_voters(
    launch: Launch,
) -> None:
    blank = await start_blank(launch, ("python", "python"))
    go = await launch("go1", PeerOptions(voters=[id_of("go1"), *(peer.id for peer in blank)]))
    await introduce(go, *blank)

    leader, *_ = await agree([go, *blank])
    (index,) = await leader.apply(b"with the founder")
    await await_applied(blank, index)
    await go.kill()
    leader, _ = await agree(blank)
    (index,) = await leader.apply(b"without it")

    await await_applied(blank, index)
    await assert_one_log(blank)
    assert [b"with the founder", b"without it"] == [data for *_, data in await leader.applied()]
