"""A copy of a cluster, for tests of its operator, leaves the original alone."""

import re
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from node.errors import ExitCode
from tests.support.long_cases import first_in_ci
from tests.support.processes.cluster import ADDRESS, open_cluster
from tests.support.processes.daemons import Daemon, free_ports, made_peers
from tests.support.releases import program_of
from tests.system.interop_cluster.manual import (
    Files,
    follows,
    init,
    replace,
    run,
    start,
    stored_pin,
)

pytestmark = pytest.mark.ipfs_cluster


@contextmanager
def cloned(original: Daemon) -> Iterator[Daemon]:
    """Copy the folder of a stopped peer, and replace its ports in the settings and the peerstore."""
    folder = shutil.copytree(original.folder, original.folder.with_name("clone"))
    port, api_port = free_ports(2)
    for file in (folder / "service.json", folder / "peerstore"):
        text = file.read_text().replace(f"/tcp/{original.multiaddr.split('/')[4]}", f"/tcp/{port}")
        file.write_text(text.replace(f"/tcp/{original.url.rpartition(':')[2]}", f"/tcp/{api_port}"))
    url = f"http://127.0.0.1:{api_port}"
    clone = Daemon(folder, url, original.peer_id, environment=original.environment)
    try:
        yield clone
    finally:
        clone.kill()


@follows("Making a staging cluster")
@pytest.mark.parametrize("shares_kubo", first_in_ci(1, [False, True]))
def test_unpin_in_staging_removes_nothing_in_production(
    network: None, tmp_path: Path, shares_kubo: bool
) -> None:
    """With ``shares_kubo``, the operator names the Kubo of production by mistake."""
    mdns = {"CLUSTER_MDNSINTERVAL": "10s"}
    with open_cluster(tmp_path, "python python", founders=1, environment=mdns) as cluster:
        (production, staging), files = cluster.members, Files(cluster)
        cid, pins, car = files.add(production), str(tmp_path / "pins.json"), str(tmp_path / "a.car")
        production.stop()
        with cloned(production) as clone:
            start(production)
            clone.start()
            assert ExitCode.USAGE == clone.wait(), clone.said()
            assert f"state export -f pins.json -c {clone.folder}" in clone.said()
            run(clone, "state", "export", "-f", pins)
        if shares_kubo:
            staging.kubo = production.kubo

        init(staging)
        run(staging, "state", "import", pins, "--replication", "-1", stdin="y\n")
        start(staging)
        assert {cid} == staging.pins()
        run(production, "get", "--car", "-o", car, cid)
        run(staging, "add", "--keep-options", "--format", "car", car)
        assert "kept" == stored_pin(staging, cid)["name"]
        cluster.wait_until(lambda: staging.holds(cid), "staging stores the file")
        said = run(staging, "pin", "rm", "--wait", cid, code=int(shares_kubo))
        assert shares_kubo == ("this peer did not make that pin" in said)

        files.collect_garbage([staging])
        assert (set(), {cid}) == (staging.pins(), production.pins())
        assert shares_kubo == staging.holds(cid)
        files.read_back(production)


@follows("A clone refuses to start")
@pytest.mark.parametrize("program", ["go", "0.5"])
def test_clone_without_a_record_finds_its_original_by_mdns(
    network: None, tmp_path: Path, program: str
) -> None:
    with made_peers(tmp_path, address=ADDRESS, ipfs=("/ip4/127.0.0.1/tcp/1",)) as [original]:
        original.environment = {"CLUSTER_MDNSINTERVAL": "10s"}
        # Release 0.5 is the last one that writes no `last-addresses`.
        original.program = program_of("05b86cb", tmp_path / "release")
        start(original)
        original.stop()
        assert not (original.folder / "last-addresses").exists()
        with cloned(original) as clone:
            if program == "go":
                replace(original, "go")
                original.wait_for("Current Raft Leader")
            else:
                start(original)

            clone.start()
            assert ExitCode.USAGE == clone.wait(), clone.said()
            assert original.multiaddr.partition("/p2p/")[0] in clone.said()
            with original.http() as http:
                http.post("/pins/bafkqaaa").raise_for_status()
            assert not re.search("(?i)handshake|refused a conn|traceback|self", original.said())

            original.kill()
            (clone.folder / f"clone-of-{clone.peer_id}").unlink()
            start(clone)
