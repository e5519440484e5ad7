"""A running cluster of an earlier release is upgraded peer by peer."""

import os
import subprocess
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from threading import Event

import httpx
import pytest

from pinstate import cid_text, raw_sha256_cid
from tests.project.compatibility.write_data import init_again, pinset_of
from tests.support.long_cases import first_in_ci
from tests.support.processes.daemons import Daemon, made_peers
from tests.support.releases import RELEASES, VERSIONS, extract_release, program_of, python_of
from tests.support.waiting import until


@contextmanager
def _writing_through_restarts(daemons: Sequence[Daemon]) -> Iterator[list[set[str]]]:
    """Pin through each daemon until the block ends. Yields what each has acknowledged."""
    acknowledged: list[set[str]] = [set() for _ in daemons]
    is_over = Event()

    def write(daemon: Daemon, cids: set[str]) -> None:
        with daemon.http() as http:
            while not is_over.wait(0.03):
                cid = cid_text(raw_sha256_cid(os.urandom(16)))
                with suppress(httpx.TransportError):
                    if http.post(f"/pins/{cid}", params={"name": cid[-8:]}).status_code == 200:
                        cids.add(cid)

    with ThreadPoolExecutor(len(daemons)) as pool:
        writers = pool.map(write, daemons, acknowledged)
        try:
            yield acknowledged
        finally:
            is_over.set()
        list(writers)  # Raises their exceptions.


def _wait_for_more_writes(daemons: Sequence[Daemon], acknowledged: list[set[str]]) -> None:
    targets = [len(cids) + 10 for cids in acknowledged]
    until(
        lambda: [target - len(cids) for target, cids in zip(targets, acknowledged, strict=True)],
        lambda missing: max(missing) <= 0,
        explain=lambda: "\n".join(daemon.said() for daemon in daemons),
    )


def _make_leader(daemon: Daemon) -> None:
    if daemon.wait_until(lambda status: status["leader"])["leader"] != daemon.peer_id:
        with daemon.http() as http:
            answer = http.post("/raft/leader/transfer", params={"to": daemon.peer_id})
        assert {"leader": daemon.peer_id} == answer.json()


def _wait_for_equal_digests(daemon: Daemon) -> None:
    with daemon.http() as http:
        until(
            lambda: [
                member["pinset"] or {} for member in http.get("/raft/overview").json()["members"]
            ],
            lambda pinsets: all(pinset.get("verdict") == "equal" for pinset in pinsets),
            every_s=0.5,
        )


@pytest.mark.timeout(240)
@pytest.mark.parametrize("release", first_in_ci(1, reversed(RELEASES[2:])))
def test_upgrade_peer_by_peer_loses_no_acknowledged_write(tmp_path: Path, release: str) -> None:
    old = program_of(release, tmp_path / "release")
    with made_peers(tmp_path, 3) as daemons:
        first, joined, last = daemons
        today = first.program
        for daemon, membership in (
            (first, ("--peers", last.multiaddr)),
            (last, ("--peers", first.multiaddr)),
            (joined, ("--join", first.multiaddr)),
        ):
            daemon.program = old
            init_again(daemon, *membership)
            daemon.start()

        with _writing_through_restarts(daemons) as acknowledged:
            _wait_for_more_writes(daemons, acknowledged)
            for daemon in daemons:
                assert 0 == daemon.stop(), daemon.said()
                daemon.program = today
                daemon.start()
                _wait_for_more_writes(daemons, acknowledged)
                for leader in (daemon, last):  # Each version leads the other.
                    _make_leader(leader)
                    _wait_for_more_writes(daemons, acknowledged)
                if daemon is first and release != "aa3958b":  # Release 0.3 has no digests.
                    _wait_for_equal_digests(daemon)

        pinsets = [pinset_of(daemon) for daemon in daemons]
    assert set() == set().union(*acknowledged) - set(pinsets[0])
    assert pinsets[0] == pinsets[1] == pinsets[2]


@pytest.mark.parametrize("release", first_in_ci(1, reversed(RELEASES)))
def test_python_of_a_release_imports_its_code_and_not_todays(tmp_path: Path, release: str) -> None:
    program = "import keys, node, pinstate, raft_over_libp2p as r; print(keys, node, pinstate, r)"

    said = subprocess.check_output(
        [*python_of(extract_release(release, tmp_path)), "-c", program], text=True
    )

    assert 4 == said.count(str(tmp_path))


def test_program_of_the_last_release_reports_its_own_version(tmp_path: Path) -> None:
    said = subprocess.check_output([*program_of(RELEASES[-1], tmp_path), "--version"], text=True)

    assert VERSIONS[RELEASES[-1]] in said
