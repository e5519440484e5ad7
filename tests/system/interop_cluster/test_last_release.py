"""A member of the last release and one of this release work on each other's content.

Their IPFS daemons cannot reach each other, so each block travels through the members' own methods.
``make test-long`` also runs members of 0.5 to 0.7, and a member of 0.4, which asks for CAR files in another way
and cannot keep options.
"""

import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

import node
from pinstate.cid import parse_cid
from tests.support.processes.cluster import Cluster, apart, open_cluster
from tests.support.processes.daemons import Daemon
from tests.support.releases import RELEASES, program_of
from tests.system.content_chaos.disks import block_file

pytestmark = pytest.mark.ipfs_cluster

_RELEASE_0_4 = pytest.param("6ca4be5", marks=pytest.mark.long)
_RELEASE_0_5 = pytest.param("05b86cb", marks=pytest.mark.long)
_RELEASE_0_6 = pytest.param("f573ea6", marks=pytest.mark.long)
_RELEASE_0_7 = pytest.param("0b93c5c", marks=pytest.mark.long)
_SAVE_CAR = """
import node, sys
assert "/release/" in node.__file__
with node.ClusterClient(sys.argv[1]) as client:
    client.download(*sys.argv[2:], car=True)
"""


@pytest.fixture(
    scope="module", params=[RELEASES[-1], _RELEASE_0_4, _RELEASE_0_5, _RELEASE_0_6, _RELEASE_0_7]
)
def cluster(
    network: None, tmp_path_factory: pytest.TempPathFactory, request: pytest.FixtureRequest
) -> Iterator[Cluster]:
    folder = tmp_path_factory.mktemp("releases")
    with open_cluster(folder, "python python") as cluster:
        old = cluster.members[0]
        old.stop()
        old.program = program_of(request.param, folder / "release")
        old.start()
        cluster.wait_until_ready()
        [overview] = cluster.members[1].get("/raft/overview")
        versions = {member["version"] for member in overview["members"]}
        assert 2 == len(versions), "install the project again after its version has changed"
        with apart([member.kubo for member in cluster.members]):
            yield cluster


@pytest.fixture(params=[1, -1], ids=["old asks new", "new asks old"])
def members(cluster: Cluster, request: pytest.FixtureRequest) -> list[Daemon]:
    cluster.remove_all_pins()
    cluster.wait_until_ready()
    return cluster.members[:: request.param]


def run(member: Daemon, *arguments: object) -> str:
    done = member.command(*map(str, arguments))
    assert 0 == done.returncode, done.stdout + done.stderr
    return done.stdout


def upload(asked: Daemon, text: str, *holders: Daemon) -> str:
    query = f"replication={len(holders)}&user-allocations={','.join(h.peer_id for h in holders)}"
    with asked.http() as http:
        response = http.post(f"/add?{query}&stream-channels=false", files={"file": text.encode()})
    return response.raise_for_status().json()[-1]["cid"]


def test_uploads_are_read_from_the_holder_and_return_by_a_drain(
    cluster: Cluster, members: list[Daemon], tmp_path: Path
) -> None:
    asked, holder = members
    texts = [os.urandom(size).hex() for size in (10, 1_500_000)]
    files = {upload(asked, text, holder): text for text in texts}
    assert texts == list(map(holder.kubo.read, files))
    cluster.wait_until(lambda: not any(map(asked.holds, files)), "the uploader has unpinned")
    asked.kubo.collect_garbage()

    for cid, text in files.items():
        run(asked, "get", cid, "-o", tmp_path / cid)
        assert (None, text) == (asked.kubo.read(cid), (tmp_path / cid).read_text())

    run(asked, "peers", "drain", holder.peer_id)
    run(asked, "peers", "drain", "--cancel", holder.peer_id)
    assert texts == list(map(asked.kubo.read, files))
    cluster.wait_until(lambda: not any(map(holder.holds, files)), "the drained member has unpinned")


def test_clients_of_both_releases_save_the_whole_dag_of_a_path(
    cluster: Cluster, members: list[Daemon], tmp_path: Path
) -> None:
    asked, other = members
    (tmp_path / "in/sub").mkdir(parents=True)
    (tmp_path / "in/sub/file").write_text(text := os.urandom(200_000).hex())
    options = "-rQ", "--rmin=1", "--rmax=1", f"--allocations={asked.peer_id}"
    path, car = run(asked, "add", *options, tmp_path / "in").strip() + "/sub", tmp_path / "sub.car"
    if asked is cluster.members[0]:
        run(asked, "get", "--car", path, "-o", car)
    else:
        python = other.program[: other.program.index("-m")]
        subprocess.run([*python, "-c", _SAVE_CAR, asked.url, path, car], check=True)

    imported = other.kubo.run("--offline", "dag", "import", str(car)).split()

    assert ("success", text) == (imported[-1], other.kubo.read(f"{imported[-2]}/file"))
    assert imported[-2] == run(asked, "add", "-Q", "--format=car", car).strip()


def test_verification_heals_the_other_member(members: list[Daemon]) -> None:
    asked, damaged = members
    cid = upload(asked, text := os.urandom(400_000).hex(), asked, damaged)
    missing, altered, *_ = map(parse_cid, damaged.kubo.run("refs", cid).split())
    block_file(damaged.kubo.folder, missing).unlink()
    block_file(damaged.kubo.folder, altered).write_bytes(b"altered")

    assert "healed       1 copy" in run(asked, "pin", "verify", cid)

    assert text == damaged.kubo.read(cid)


@pytest.mark.parametrize("cluster", ["6f1cf11"], indirect=True)
def test_names_that_a_member_stored_under_0_8_are_found_after_its_upgrade(
    cluster: Cluster, tmp_path: Path
) -> None:
    old, new = cluster.members
    cluster.remove_all_pins()
    (file := tmp_path / "file").write_text("shared")
    cid = run(new, "add", "-Q", "--name", "monthly", file).strip()
    with node.ClusterClient(new.url) as client:
        for number in range(20):
            client.pin(cid, name=f"user-{number}")
    run(old, "--host", new.url, "add", "--name", "daily", file)
    assert cid not in run(old, "pin", "ls", "--name", "monthly")

    released = old.program
    try:
        old.stop()
        old.program = new.program
        old.start()
        cluster.wait_until_ready()

        assert cid in run(old, "pin", "ls", "--name", "monthly")
        assert '"user-0", "user-1"' in run(old, "pin", "rm", "--name", "monthly", cid)
        assert "shared" == run(old, "cat", cid)
        run(old, "pin", "rm", "--force", cid)
    finally:
        old.stop()
        old.program = released
        old.start()
        cluster.wait_until_ready()  # The next test needs both voters.


@pytest.mark.parametrize("cluster", ["6f1cf11"], indirect=True)
def test_new_clients_lose_no_name_through_a_daemon_of_0_8(cluster: Cluster, tmp_path: Path) -> None:
    old, new = cluster.members
    cluster.remove_all_pins()
    (file := tmp_path / "file").write_text("shared")
    (other := tmp_path / "other").write_text("other")
    model = run(new, "add", "-Q", other).strip()
    jobs = {
        "add": lambda: run(new, "--host", old.url, "add", "--name", "job", file),
        "pin add": lambda: run(new, "--host", old.url, "pin", "add", "--name", "job", cid),
        "Python add": lambda: client.add(file, name="job"),
        "Python pin": lambda: client.pin(cid, name="job"),
        "pin_many": lambda: list(client.pin_many([cid], name="job")),
    }
    with node.ClusterClient(old.url) as client:
        for way, job in jobs.items():
            cid = run(new, "add", "-Q", file).strip()
            job()
            assert 'the content stays as "file"' in run(new, "pin", "rm", "--name", "job", cid), way

    for command in ("add", "--expire-in", "1h", str(file)), ("pin", "update", model, cid):
        refused = new.command("--host", old.url, *command)
        assert (1, True) == (refused.returncode, "release 0.8" in refused.stderr)
    assert "never" in run(new, "pin", "ls", cid)


@pytest.mark.parametrize("cluster", [_RELEASE_0_4], indirect=True)
def test_options_are_kept_or_the_old_member_refuses(cluster: Cluster, tmp_path: Path) -> None:
    old, new = cluster.members
    cluster.remove_all_pins()
    cluster.wait_until_ready()
    file = tmp_path / "file"
    file.write_bytes(os.urandom(5_000_000))
    cid = run(new, "add", "-Q", "--name", "contract", file).strip()

    for command in ("add", str(file)), ("pin", "add", cid):
        refused = new.command("--host", old.url, *command, "--keep-options")
        assert refused.returncode
        assert "earlier release" in refused.stderr
        kept = new.command(*command, "--keep-options", "--wait")
        assert 0 == kept.returncode
        assert "warning" not in kept.stderr

    assert 'is also named "contract"' in new.command("add", str(file)).stderr
