"""The unit in ``packaging/`` under real systemd. The cases share one installed system."""

import re
import shutil
import sys
import time
import uuid
from pathlib import Path
from textwrap import dedent

import pytest

from node.daemon.late_addresses import WAIT_S
from tests.support.paths import PROJECT
from tests.support.processes.go_build import build_ipfs
from tests.system.deploy.safety import EVERYTHING, Target, is_synced
from tests.system.deploy.sandbox import Sandbox
from tests.system.deploy.systemd_machine import SERVICE_JSON, Machine, wait_until

UNIT = "/etc/systemd/system/raft-node.service"
ERROR, WARNING, INFO = 3, 4, 6
LATE = "192.0.2.1"
ADD_LATE = f"ip address add {LATE}/32 dev lo"
API = "http://127.0.0.1:9094"


@pytest.fixture(scope="module")
def installed(base_system, source, tmp_path_factory):
    folder = tmp_path_factory.mktemp("systemd")
    with Sandbox(folder) as sandbox:
        machine = Machine(sandbox)
        machine.install(base_system, source, build_ipfs())
        yield machine
    shutil.rmtree(folder / "root")


@pytest.fixture
def machine(installed):
    """A running peer. After the case, it gets its settings back."""
    files = {path: installed.file(path).read_text() for path in (SERVICE_JSON, UNIT)}
    installed.wait_until_ready()
    yield installed
    sys.stdout.write(installed.run("journalctl -u raft-node -n 60").stdout)
    is_changed = any(installed.file(path).read_text() != text for path, text in files.items())
    for path, text in files.items():
        installed.write(path, text)
    installed.run(f"ip address flush dev lo to {LATE}/32; systemctl daemon-reload")
    installed.run(f"systemctl {'restart' if is_changed else 'start'} raft-node")


@pytest.fixture
def read_back(machine):
    """Add a new file. The returned function asserts that the peer runs, and has that file."""
    text = uuid.uuid4().hex
    machine.write("/root/file.txt", text)
    cid = machine.run("raft-node add --quieter --wait /root/file.txt").stdout.strip()

    def read():
        machine.wait_until_ready()
        assert "active" == machine.unit("ActiveState")
        assert cid in machine.run("raft-node pin ls").stdout
        assert text == machine.run(f"raft-node cat {cid}").stdout

    return read


def test_manual_installs_a_unit_that_systemd_accepts(machine, read_back):
    verified = machine.run(f"systemd-analyze verify {UNIT}")

    assert "" == verified.stdout + verified.stderr
    assert machine.run("systemctl --version").stdout.startswith("systemd 252 ")
    assert "raft-node" == machine.run(f"ps -o user:20= {machine.unit('MainPID')}").stdout.strip()
    machine.run("sudo -u nobody raft-node status")
    read_back()


def test_other_account_reads_nothing_from_the_peer_of_the_manual(machine):
    """The case ends the system's Kubo, which is no part of the manual, and starts all three APIs."""
    machine.set("ipfs_connector.ipfshttp.node_multiaddress", "managed")
    machine.set("api.ipfsproxy.listen_multiaddress", "/ip4/127.0.0.1/tcp/9095")
    machine.run("systemctl stop ipfs; systemctl restart raft-node")
    try:
        machine.wait_until_ready()
        repository = "/var/lib/raft-node/peer/kubo/repo"
        peer = f"sudo -u raft-node env IPFS_PATH={repository}"
        target = Target(machine.run, "127.0.0.1", peer=peer, ipfs=f"{peer} ipfs")
        key = machine.file(f"{repository}/swarm.key").read_text()

        assert set() == target.readable_by("sudo -u nobody python3")
        assert machine.run(f"sudo -u nobody ls {repository}", check=False).returncode
        assert EVERYTHING == target.readable_by("python3", swarm_key=key)
        assert is_synced(machine.run, peer)
        assert "1 of 1 voters" in machine.run("sudo raft-node status").stdout
    finally:
        machine.run("systemctl start ipfs")


def test_seven_restarts_leave_the_peer_running(machine, read_back):
    for _ in range(7):
        machine.run("systemctl restart raft-node")

    read_back()


def test_wrong_setting_fails_the_unit_and_its_correction_starts_at_once(machine, read_back):
    machine.set("consensus.raft_node.log_level", "loud")
    for _ in range(6):
        assert 0 != machine.run("systemctl restart raft-node", check=False).returncode

    assert ("failed", "2") == (machine.unit("ActiveState"), machine.unit("ExecMainStatus"))
    assert "log_level" in machine.unit("StatusText")
    assert machine.has_logged(ERROR, "log_level")
    machine.set("consensus.raft_node.log_level", "info")
    machine.run("systemctl restart raft-node")
    read_back()


def test_damaged_log_fails_the_unit(machine, read_back):
    machine.run("systemctl stop raft-node")
    segment = min(machine.file("/var/lib/raft-node/peer/raft/log").iterdir())
    intact = segment.read_bytes()
    segment.write_bytes(b"damaged" + intact[7:])
    try:
        machine.run("systemctl start raft-node", check=False)
        assert "failed" == machine.unit("ActiveState")
        assert segment.name in machine.unit("StatusText")
    finally:
        segment.write_bytes(intact)
    machine.run("systemctl start raft-node")
    read_back()


def test_port_in_use_fails_the_unit_without_a_wait(machine, read_back):
    machine.set("cluster.listen_multiaddress", ["/ip4/127.0.0.1/tcp/5001"])

    machine.run("systemctl restart raft-node", check=False)

    assert "failed" == machine.unit("ActiveState")
    assert machine.has_logged(ERROR, "Stop the program that uses the port")
    assert not machine.has_logged(WARNING, "waiting")
    machine.set("cluster.listen_multiaddress", ["/ip4/0.0.0.0/tcp/9096"])
    machine.run("systemctl start raft-node")
    read_back()


def test_start_waits_for_late_addresses_of_all_ports(machine, read_back):
    late = f"/ip4/{LATE}/tcp"
    machine.set("cluster.listen_multiaddress", [f"{late}/9096"])
    machine.set("consensus.raft_node.api_without_password", value=True)
    machine.set("api.restapi.http_listen_multiaddress", ["/ip4/127.0.0.1/tcp/9094", f"{late}/9094"])
    machine.set("api.ipfsproxy.listen_multiaddress", f"{late}/9095")
    machine.set("api.pinsvcapi.http_listen_multiaddress", f"{late}/9097")
    machine.set("observations.metrics.enable_stats", value=True)
    machine.set("observations.metrics.prometheus_endpoint", f"{late}/8888")

    machine.run("systemctl restart --no-block raft-node")
    wait_until(lambda: f"has no address {LATE}" in machine.unit("StatusText"), "the wait")
    assert "activating" == machine.unit("ActiveState")
    machine.run(f"{ADD_LATE}; systemctl start raft-node")

    ports = re.findall(rf"{LATE}:(\d+)", machine.run("ss -ltn").stdout)
    assert ["8888", "9094", "9095", "9096", "9097"] == sorted(ports)
    assert ("0", "") == (machine.unit("NRestarts"), machine.unit("StatusText"))
    read_back()


def test_systemd_tries_again_when_an_address_comes_after_the_limit(machine, read_back):
    machine.set("cluster.listen_multiaddress", [f"/ip4/{LATE}/tcp/9096"])
    began = time.monotonic()

    assert 0 != machine.run("systemctl restart raft-node", check=False).returncode

    assert time.monotonic() - began >= WAIT_S
    assert "activating" == machine.unit("ActiveState")
    errors = machine.run("journalctl --sync; journalctl -u raft-node -p err -n 3").stdout
    assert f"has no address {LATE}) after 60 s" in errors
    machine.run(ADD_LATE)
    read_back()


def test_running_peer_listens_on_a_second_address_when_it_appears(machine, read_back):
    late = f"/ip4/{LATE}/tcp/9096"
    machine.set("cluster.listen_multiaddress", ["/ip4/127.0.0.1/tcp/9096", late])
    machine.run("systemctl restart raft-node")
    assert machine.has_logged(WARNING, f"not listening yet on {late}")

    machine.run(ADD_LATE)

    wait_until(lambda: machine.has_logged(INFO, f"listening on {late} now"), "the address")
    assert f"{LATE}:9096" in machine.run("ss -ltn").stdout
    assert late in machine.run(f"curl -s {API}/id").stdout
    read_back()


def test_journal_has_priorities_and_no_second_timestamp(machine, read_back):
    machine.set("consensus.raft_node.api_without_password", value=True)
    machine.run("systemctl restart raft-node")
    read_back()

    assert machine.has_logged(INFO, "peer ID")
    assert machine.has_logged(WARNING, "the HTTP API has no password")
    assert [] == [line for _, line in machine.journal() if re.search(r"^<\d>|\dT\d\d:\d\d", line)]


def test_log_that_a_unit_redirects_keeps_its_timestamps(machine, read_back):
    unit = machine.file(UNIT).read_text()
    redirected = r"ExecStart=/bin/sh -c 'exec \1 2>/var/lib/raft-node/log'"
    machine.write(UNIT, re.sub(r"(?m)^ExecStart=(.*)", redirected, unit))
    machine.run("systemctl daemon-reload; systemctl restart raft-node")
    read_back()

    assert re.search(r"(?m)^\d{4}-\S+Z  info ", machine.file("/var/lib/raft-node/log").read_text())


def test_reload_of_a_broken_file_fails_and_a_good_one_is_in_effect_on_return(machine, read_back):
    pid, good = machine.unit("MainPID"), machine.file(SERVICE_JSON).read_text()
    machine.write(SERVICE_JSON, good[:-20])

    assert 0 != machine.run("systemctl reload raft-node", check=False).returncode

    assert machine.has_logged(ERROR, f"nothing was reloaded: {SERVICE_JSON}")
    assert "nothing was reloaded" in machine.run("systemctl status --full raft-node").stdout
    machine.write(SERVICE_JSON, good)
    machine.set("api.restapi.basic_auth_credentials", {"ann": "secret"})
    asked = f"systemctl reload raft-node; curl -so /dev/null -w '%{{http_code}}' {API}/id"
    assert "401" == machine.run(asked).stdout
    machine.write(SERVICE_JSON, good)
    machine.run("systemctl reload raft-node")
    assert (pid, 200) == (machine.unit("MainPID"), machine.http_status(f"{API}/id"))
    read_back()


def test_released_unit_still_starts_and_reloads(machine, read_back):
    machine.write(UNIT, Path(__file__).with_name("systemd-of-aa3958b.service").read_text())
    machine.run("systemctl daemon-reload; systemctl reset-failed; systemctl restart raft-node")
    machine.set("consensus.raft_node.log_level", "debug")

    machine.run("systemctl reload raft-node")

    wait_until(lambda: machine.has_logged(INFO, "consensus.raft_node.log_level"), "the reload")
    read_back()


@pytest.mark.parametrize(("signal", "result"), [("STOP", "watchdog"), ("KILL", "signal")])
def test_systemd_replaces_a_daemon_that_hangs_or_is_killed(machine, read_back, signal, result):
    pid = machine.unit("MainPID")

    machine.run(f"kill -{signal} {pid}")

    wait_until(lambda: machine.unit("MainPID") not in {pid, "0"}, "another daemon")
    said = machine.run("journalctl --sync; journalctl -u raft-node").stdout
    assert result == re.findall(r"Failed with result '(.+)'", said)[-1]
    read_back()


@pytest.mark.parametrize("is_killed", [False, True], ids=["reboot", "killed"])
def test_peer_returns_after_a_restart_of_the_system(machine, read_back, is_killed):
    machine.shut_down(is_killed=is_killed)
    machine.boot()

    read_back()


def test_unit_runs_a_managed_kubo_through_kills_and_a_reboot(machine):
    def kubos():
        return machine.run("pgrep -u raft-node -x ipfs", check=False).stdout.split()

    folder = "/var/lib/raft-node/managed"
    machine.run(f"sudo -u raft-node raft-node init -c {folder}")
    machine.write(UNIT, machine.file(UNIT).read_text().replace("/var/lib/raft-node/peer", folder))
    machine.run("systemctl daemon-reload; systemctl restart raft-node")
    machine.wait_until_ready()
    cid = machine.run("echo private | raft-node add -Q --wait -").stdout.strip()
    ask = f"curl -sf -X POST --unix-socket {folder}/kubo/api.sock http://localhost/api/v0/id"
    machine.run(f"sudo -u raft-node {ask}")
    assert machine.run(f"sudo -u nobody {ask}", check=False).returncode

    for victim in (*kubos(), machine.unit("MainPID")):
        [old] = kubos()
        machine.run(f"kill -KILL {victim}")
        wait_until(lambda old=old: (now := kubos()) and old not in now, "a new Kubo")
        machine.wait_until_ready()
        assert "private\n" == machine.run(f"raft-node cat {cid}").stdout
    machine.shut_down(is_killed=True)
    machine.boot()
    machine.wait_until_ready()
    assert "private\n" == machine.run(f"raft-node cat {cid}").stdout

    machine.run("systemctl stop raft-node")
    assert ("success", []) == (machine.unit("Result"), kubos())


def test_kubo_on_another_disk_names_the_setting_that_the_manual_gives(machine):
    def move_kubo(target):
        machine.run(
            f'systemctl stop raft-node; mkdir -p {Path(target).parent}; mv "$(realpath {folder}/kubo)" '
            f"{target}; ln -sfn {target} {folder}/kubo; systemctl start raft-node"
        )

    def wait_for_status(text):
        wait_until(lambda: text in machine.run("raft-node status", check=False).stdout, text)

    folder, override = "/var/lib/raft-node/moving", f"{UNIT}.d/override.conf"
    machine.run(f"sudo -u raft-node raft-node init -c {folder}")
    machine.write(UNIT, machine.file(UNIT).read_text().replace("/var/lib/raft-node/peer", folder))
    machine.run(f"mkdir -p {UNIT}.d; systemctl daemon-reload; systemctl restart raft-node")
    machine.wait_until_ready()
    cid = machine.run("echo moved | raft-node add -Q --wait -").stdout.strip()

    move_kubo("/home/disk/kubo")
    wait_for_status("ProtectHome=")
    move_kubo("/mnt/disk/kubo")
    wait_for_status("ReadWritePaths=")
    manual = (PROJECT / "docs/guide/deploy.md").read_text()
    machine.write(override, dedent(re.search(r"(?s)```ini\n(.*?) *```", manual)[1]))
    try:
        machine.run("systemctl daemon-reload; systemctl restart raft-node")
        machine.wait_until_ready()
        assert "moved\n" == machine.run(f"raft-node cat {cid}").stdout

        machine.run("systemctl stop raft-node; mv /mnt/disk /mnt/away; systemctl start raft-node")
        wait_for_status("is its disk mounted?")
    finally:
        machine.file(override).unlink()
