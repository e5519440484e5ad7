"""Daemons that get their secret from CLUSTER_SECRET, as in the recipes for Docker and Kubernetes."""

import sys
from pathlib import Path

import pytest

from pinstate.cid import cid_text, raw_sha256_cid
from tests.support.processes.daemons import Daemon, made_peers, pins_of

pytestmark = pytest.mark.timeout(180)

OLD, NEW = "0a" * 32, "1b" * 32
SECRET, PREVIOUS = "CLUSTER_SECRET", "CLUSTER_RAFTNODE_PREVIOUSSECRET"


def _restart(daemon: Daemon, environment: dict[str, str]) -> None:
    assert 0 == daemon.stop()
    daemon.environment = environment
    daemon.start()
    daemon.wait_until(lambda status: status["leader"])


def _pin(daemon: Daemon, name: str) -> str:
    cid = cid_text(raw_sha256_cid(name.encode()))
    with daemon.http() as http:
        http.post(f"/pins/{cid}").raise_for_status()
    return cid


def test_peer_with_the_old_secret_is_refused_after_a_change_through_variables(
    tmp_path: Path,
) -> None:
    with made_peers(tmp_path, 3, founders=2, secrets=(OLD,) * 3) as (*members, stranger):
        members[0].set_secrets(OLD, previous=OLD)  # The empty variable must revoke this one, too.
        for member in members:
            member.environment = {SECRET: OLD}
            member.start()
        for member in members:
            member.wait_until(lambda status: status["leader"])
        pins = set()
        for previous in (OLD, ""):
            for member in members:
                _restart(member, {SECRET: NEW, PREVIOUS: previous})
                pins.add(_pin(member, member.name + previous))  # This needs both voters.

        stranger.set_join(*members)
        stranger.start()
        stranger.wait_for("give both peers the same secret")
        for member in members:
            assert 0 != member.command("peers", "add", stranger.multiaddr).returncode
            assert 2 == len(member.status()["members"])
        assert set() == stranger.pins()

        _restart(stranger, {SECRET: NEW})
        assert pins == pins_of(stranger)
        assert not any(secret in each.said() for secret in (OLD, NEW) for each in members)


def test_daemon_refuses_a_new_secret_that_the_variable_overrides(tmp_path: Path) -> None:
    with made_peers(tmp_path, secrets=(OLD,)) as [daemon]:
        daemon.environment = {SECRET: OLD}
        daemon.set_secrets(NEW, previous=OLD)

        daemon.start()

        assert 2 == daemon.wait()
        assert f"Set {SECRET} to the new secret" in daemon.said()
        assert not any(secret in daemon.said() for secret in (OLD, NEW))


@pytest.mark.skipif(sys.platform != "linux", reason="`raft-node reload` needs Linux")
def test_reload_and_start_name_the_variable_that_overrides_a_changed_secret(tmp_path: Path) -> None:
    warning = f"{SECRET} overrides a different cluster.secret"
    with made_peers(tmp_path, secrets=(OLD,)) as [daemon]:
        daemon.environment = {SECRET: OLD}
        daemon.start()
        daemon.wait_until(lambda status: status["leader"])
        assert "overrides" not in daemon.command("reload").stdout + daemon.said()

        daemon.set_secrets(NEW, previous=OLD)
        refused = daemon.command("reload")
        daemon.set_secrets(NEW)
        warned = daemon.command("reload")
        _restart(daemon, {SECRET: OLD})

        assert (1, True) == (refused.returncode, f"Set {SECRET} to" in refused.stderr)
        assert (0, True) == (warned.returncode, warning in warned.stdout)
        assert 2 == daemon.said().count(warning)
