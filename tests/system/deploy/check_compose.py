"""The image and the compose file under podman, with the commands of docs/guide/deploy.md."""

import json
import re
import shutil
from pathlib import Path

import pytest

from tests.support.paths import PROJECT
from tests.support.releases import extract_release
from tests.system.deploy import secret_probe
from tests.system.deploy.compose_machine import OUTSIDER, PEERS, Machine, container_of
from tests.system.deploy.images import NAMES, PACKAGING_OF_0_8
from tests.system.deploy.manual import blocks_of
from tests.system.deploy.safety import EVERYTHING, Target

*_START_BLOCKS, _ADD_SECRET, _REVOKE_SECRET = blocks_of("Docker")
_COMPOSE_COMMANDS, _RUN_COMMANDS = (
    block.replace("\\\n", "").splitlines() for block in _START_BLOCKS
)
_MAKE_SECRET, _UP, _STATUS, _DOWN = _COMPOSE_COMMANDS
_UPGRADE = blocks_of("Upgrading from 0.8")[0].replace("--build", "--no-build")
"""The cases give the built image the names of ``up --build``, which saves three builds."""
_PREVIOUS = "CLUSTER_RAFTNODE_PREVIOUSSECRET"

_RELEASED_IMAGE = """
FROM localhost/raft-node
COPY . /release
ENV PYTHONPATH=/release
ENTRYPOINT ["raft-node"]
CMD ["daemon"]
"""


@pytest.fixture(scope="module")
def shared_machine(tmp_path_factory, source, images, programs):
    archives = [images[name] for name in ("python", "kubo", "raft-node", "0.8")]
    with Machine(tmp_path_factory.mktemp("podman"), source, archives, programs) as machine:
        machine.run("podman tag raft-node built")
        yield machine


@pytest.fixture
def machine(shared_machine):
    """A machine that has only the images."""
    yield shared_machine
    print(shared_machine.logs())  # noqa: T201 - pytest shows it if the case has failed
    shared_machine.remove_all_but_images()
    shared_machine.run("podman tag built raft-node")


def _use_built_image(machine, image="built"):
    """Give the image the names that ``up --build`` would."""
    machine.run(f"podman tag {image} " + " ".join(f"raft-node_{peer}" for peer in PEERS))


def _start_cluster(machine):
    _use_built_image(machine)
    machine.run(_MAKE_SECRET)
    machine.compose("up --detach --no-build")
    machine.wait_until_healthy()
    machine.add_file()


def test_compose_file_is_valid_for_docker_and_needs_a_secret(machine):
    config = "docker-compose -f packaging/compose.yml config --format json"
    for refused in (machine.run(config, check=False), machine.run(_UP, check=False)):
        assert refused.returncode != 0
        assert "packaging/.env" in refused.stderr
    assert machine.run("podman ps --all --quiet").stdout == ""

    machine.run(_MAKE_SECRET)
    assert machine.run(_MAKE_SECRET, check=False).returncode != 0  # It keeps an existing secret.
    done = machine.run(config)

    assert done.stderr == ""
    secret = (machine.folder / "project/packaging/.env").read_text().split()[0].partition("=")[2]
    services = json.loads(done.stdout)["services"]
    assert {secret} == {services[peer]["environment"]["CLUSTER_SECRET"] for peer in PEERS}

    machine.run(f"echo {_PREVIOUS}={secret} >> packaging/.env")
    services = json.loads(machine.run(config).stdout)["services"]
    assert {secret} == {services[peer]["environment"][_PREVIOUS] for peer in PEERS}

    (machine.folder / "Context").write_text("FROM python:3.14-slim\nCOPY . /context\n")
    machine.run("git init --quiet; git check-ignore packaging/.env; cp packaging/.env node")
    machine.run("podman build --tag context --file ../Context .")
    context = machine.run("podman run --rm context find /context").stdout
    assert "/context/packaging/entrypoint.sh" in context
    assert ".env" not in context


def test_compose_commands_of_the_manual_give_a_cluster_that_answers_to_its_names(machine):
    machine.run(_MAKE_SECRET)
    # One build at a time, so that the second and third find the layers of the first.
    machine.run(f"COMPOSE_PARALLEL_LIMIT=1 {_UP}", timeout_s=2400)
    machine.wait_until_healthy()

    # This process has no terminal. Docker notices that by itself, and podman-compose needs -T.
    status = machine.run(_STATUS.replace(" exec ", " exec -T ")).stdout
    assert all(peer in status for peer in PEERS)
    machine.check_is_safe()
    machine.add_file()
    machine.check_files()
    rebound = machine.curl("--header 'Host: peer-1.example' http://peer-1:9094/id", check=False)
    assert "is not a known name of this peer" in rebound.stdout

    members = machine.members()
    machine.run(_DOWN)
    machine.compose("up --detach --no-build")
    machine.wait_until_healthy()
    assert members == machine.members()
    machine.check_files()


def test_compose_cluster_returns_after_a_crash_and_after_a_reboot(machine):
    _start_cluster(machine)
    members = machine.members()

    machine.run(f"kill -9 {machine.inspect(container_of('peer-2'))['State']['Pid']}")
    machine.wait_until_healthy()
    assert machine.inspect(container_of("peer-2"))["RestartCount"] == 1

    kubo = f"pgrep -x ipfs --ns {machine.inspect(container_of('peer-1'))['State']['Pid']}"
    killed = machine.run(f"{kubo}; kill -9 $({kubo})").stdout.strip()
    machine.wait_until(f"new=$({kubo}); [ $new != {killed} ]")  # A zombie would be listed, too.
    machine.wait_until_healthy()
    assert machine.inspect(container_of("peer-1"))["RestartCount"] == 0

    machine.run(f"podman stop {container_of('peer-2')} {container_of('peer-3')}")
    assert machine.inspect(container_of("peer-3"))["State"]["ExitCode"] == 0
    machine.wait_until(f"podman healthcheck run {container_of('peer-1')} || exit 0; exit 1")
    checks = machine.inspect(container_of("peer-1"))["State"]["Health"]["Log"]
    assert "not ready" in checks[-1]["Output"]

    machine.reboot()
    machine.wait_until_healthy()
    assert members == machine.members()
    machine.add_file()
    machine.check_files()


def test_compose_commands_of_the_manual_revoke_the_old_secret(machine):
    def secret():
        return machine.run('. packaging/.env; echo "$CLUSTER_SECRET"').stdout.strip()

    def answers_to(secret):
        probe = f"podman exec -i {container_of('peer-1')} /opt/raft-node/bin/python - {secret}"
        source = Path(secret_probe.__file__).read_text()
        return machine.run(f"{probe} {' '.join(addresses)}", stdin=source).stdout.split()

    _start_cluster(machine)
    old, members = secret(), machine.members()
    peers = map(json.loads, machine.run(machine.call("/peers")).stdout.splitlines())
    addresses = [f"/dns4/{peer['peername']}/tcp/9096/p2p/{peer['id']}" for peer in peers]

    machine.run(f"export CLUSTER_SECRET={old}\n{_ADD_SECRET}", timeout_s=1200)
    assert ["accepted"] * 3 == answers_to(old) == answers_to(secret())
    function = re.search(r"(?ms)^recreate_peers\(\).*?^}$", _ADD_SECRET)[0]
    machine.run(f"{function}\n{_REVOKE_SECRET}", timeout_s=1200)

    assert (["refused"] * 3, ["accepted"] * 3) == (answers_to(old), answers_to(secret()))
    assert "600\n" == machine.run("stat -c %a packaging/.env").stdout
    assert members == machine.members()
    machine.add_file()
    machine.check_files()


def _lose_volume_of_first_peer(machine):
    before = set(machine.members())
    machine.run(f"podman rm --force {container_of('peer-1')}; podman volume rm raft-node_peer-1")
    machine.compose("up --detach --no-build --no-recreate peer-1")
    machine.wait_until_healthy()
    after = set(machine.members())
    assert (3, 2) == (len(after), len(after & before))
    machine.check_files()


def test_compose_peer_that_lost_its_volume_rejoins(machine):
    _start_cluster(machine)

    _lose_volume_of_first_peer(machine)


def _wait_for_refusal(machine, cause):
    """Wait until each peer has named ``cause`` and the upgrade step, and check that none has started."""
    for peer in PEERS:
        machine.wait_until(f"podman logs {container_of(peer)} 2>&1 | grep 'Upgrading from 0.8'")
        log = machine.run(f"podman logs {container_of(peer)} 2>&1").stdout
        assert (True, False) == (cause in log, "peer ID" in log)


def test_compose_upgrade_from_0_8_keeps_the_content_and_makes_it_private(machine):
    _use_built_image(machine, NAMES["0.8"])
    shutil.copy(PACKAGING_OF_0_8 / "compose.yml", machine.folder / "project/packaging/released.yml")
    machine.run('echo "CLUSTER_SECRET=$(openssl rand -hex 32)" > packaging/.env')
    machine.run("docker compose -f packaging/released.yml up --detach --no-build")
    machine.wait_until_healthy()
    machine.add_file()
    members = machine.members()
    assert EVERYTHING == machine.target("peer-1", "ipfs-1").readable_by(OUTSIDER)

    # A user who has not read the step meets three refusals.
    refused = machine.run(_UP, check=False)
    assert (True, True) == (refused.returncode != 0, "Upgrading from 0.8" in refused.stderr)
    assert members == machine.members()
    up = "CLUSTER_RAFTNODE_APIUSERS=a:admin:b docker compose -f packaging/compose.yml up -d --no-build"
    machine.run(up)
    _wait_for_refusal(machine, "this image has no Kubo")
    _use_built_image(machine)
    machine.run(f"{up} --force-recreate")
    _wait_for_refusal(machine, "may still run, and publish the content")

    # The step is interrupted after a crash of a Kubo, and within the change of the owner.
    machine.run(f"podman kill {container_of('ipfs-2')}")
    machine.run(_UPGRADE.partition("docker run")[0])
    volume = "$(podman volume inspect --format '{{.Mountpoint}}' raft-node_ipfs-1)"
    machine.run(f"chown -R 9096:9096 {volume}/blocks {volume}/config; {_UPGRADE.splitlines()[-1]}")
    _wait_for_refusal(machine, "belongs to another user")

    for _ in range(2):
        machine.run(_UPGRADE)
        machine.wait_until_healthy()
        assert members == machine.members()
        machine.check_files()
        machine.add_file()
    machine.check_is_safe()
    _lose_volume_of_first_peer(machine)


def test_compose_upgrade_takes_over_the_folders_of_the_released_file(machine):
    _use_built_image(machine)
    release = extract_release("aa3958b", machine.folder / "release")
    (release / "Containerfile").write_text(_RELEASED_IMAGE)
    machine.run(f"podman build --tag raft-node {release}")
    released_file = machine.folder / "project/packaging/released.yml"
    shutil.copy(PROJECT / "tests/project/packaging/compose-of-aa3958b.yml", released_file)
    released = f"docker compose -f {released_file}"
    # The old tag also names the stand-in. Kubo 0.42 has the same start scripts and repository version.
    machine.run(f"podman tag {NAMES['kubo']} docker.io/ipfs/kubo:v0.42.0")
    machine.run(f"{released} up --detach --no-build")
    # The released image gave the volume this mode.
    machine.run("chmod 00755 $(podman volume inspect --format '{{.Mountpoint}}' raft-node_peers)")
    machine.wait_until("[ $(curl -sSf http://localhost:9094/peers | grep -c '/tcp/4001') = 3 ]")
    assert machine.curl("http://peer-1:9094/id", check=False).returncode != 0
    machine.add_file()
    members = machine.members()

    misplaced = machine.run(
        "podman run --rm -v raft-node_peers:/data raft-node_peer-1", check=False
    )
    assert (2, True) == (misplaced.returncode, "Upgrading" in misplaced.stderr)
    cited = misplaced.stderr.partition(" IMAGE ")[2].split()[0]
    notes = machine.run(f"podman run --rm --entrypoint cat raft-node_peer-1 {cited}")
    assert "### The compose file" in notes.stdout

    machine.run(_MAKE_SECRET)
    machine.run(_UPGRADE)
    machine.wait_until_healthy()
    machine.check_is_safe()
    assert members == machine.members()
    machine.add_file()
    machine.check_files()

    outdated = machine.run(
        "podman run --rm -v raft-node_peers:/data raft-node daemon -c /data/1", check=False
    )
    assert (2, True) == (outdated.returncode, "identity.json does not exist" in outdated.stderr)
    _lose_volume_of_first_peer(machine)


@pytest.mark.parametrize("moment", ["init", "daemon"])
def test_container_stops_while_it_starts_and_then_runs_as_any_user(machine, moment):
    # The process is frozen at that moment, so that it cannot end by itself.
    find = f"pgrep -f '^/opt/raft-node/bin/python.* {moment}'"
    machine.run(
        f"(until pid=$({find}); do ((SECONDS < 300)); sleep 0.01; done; kill -STOP $pid) &\n"
        "podman run --detach --name peer --user 12345:54321 --read-only --read-only-tmpfs=false "
        "--cap-drop ALL --network none --volume data:/data raft-node; wait $!"
    )
    first = machine.inspect("peer")["State"]["Pid"]
    resume = f"kill -CONT {first}" if moment == "daemon" else ""
    machine.run(f"podman kill --signal TERM peer; {resume}")

    assert machine.run("podman wait peer", timeout_s=120).stdout == "143\n"
    machine.run("podman start peer")
    machine.wait_until("podman exec peer raft-node health ready")
    machine.run("podman stop --time 60 peer")
    assert machine.inspect("peer")["State"]["ExitCode"] == 0


def test_container_of_any_user_can_write_to_a_volume_as_docker_creates_it(machine):
    """Docker leaves a new volume to the image's owner. Only podman gives it to the container's user."""
    machine.run("podman run --rm --volume data:/data raft-node --version")
    run = "podman run --rm --user 12345 --volume data:/data"

    machine.run(f"{run} raft-node init")

    modes = machine.run(f"{run} --entrypoint sh raft-node -c 'stat -c %u:%a /data /data/*/*.json'")
    assert ["9096:1777", "12345:600", "12345:600"] == modes.stdout.split()


def test_container_commands_of_the_manual_found_a_cluster_of_three_machines(machine):
    """Each machine is a container's network namespace, which stands in for ``--network host``."""
    build, *commands = _RUN_COMMANDS
    machine.run(f"{_MAKE_SECRET}; {build}", timeout_s=2400)
    machine.run("podman network create --subnet 10.0.0.0/24 --gateway 10.0.0.254 lan")
    idle = f"{NAMES['python']} sleep infinity"
    for n in (1, 2, 3):
        machine.run(f"podman run -d --name host-{n} --network lan --ip 10.0.0.{n} {idle}")
        pid = machine.inspect(f"host-{n}")["State"]["Pid"]
        for command in commands:
            own = command.replace("raft-node:/", f"data-{n}:/").replace(
                "name raft-node", f"name peer-{n}"
            )
            machine.run(f"nsenter --target {pid} --net {own}")
    for n in (1, 2, 3):
        machine.wait_until(f"podman exec peer-{n} raft-node health ready")

    machine.run("head -c 600000 /dev/urandom > ../upload; podman cp ../upload peer-1:/tmp/upload")
    added = machine.run("podman exec peer-1 raft-node add --quieter --wait /tmp/upload").stdout

    for n in (1, 2, 3):
        machine.run(f"podman exec peer-{n} raft-node cat {added.strip()} | cmp - ../upload")
    inside = "podman exec -i peer-1"
    target = Target(machine.run, "127.0.0.1", peer=inside, ipfs=f"{inside} ipfs")
    other_user = (
        "podman run --rm -i --user 12345 --network container:host-1 --entrypoint python built"
    )
    target.check_is_safe(other_user, machine.password())
