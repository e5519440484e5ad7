"""``ipfs-cluster-ctl`` and ``ipfs pin remote`` use the HTTP APIs of a fake peer."""

import json
import os
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import trio
from starlette.types import ASGIApp

from node.config import Folder, load_config
from node.http.rest.app import build_app
from node.http.server.server import APIServer
from node.ipfs.daemon import IPFSDaemon
from pinstate.cid import cid_text, parse_cid
from pinstate.pin import Pin
from pinstate.state import PinState
from tests.support.node.fakes import (
    CID_V0,
    CID_V1,
    C,
    FakeClusterPins,
    FakeConsensus,
    FakeIPFS,
    api_config,
    fake_backend,
    pinning_service,
)
from tests.support.node.upload_fakes import Cluster
from tests.support.processes.go_build import build_cluster_ctl, build_ipfs
from tests.support.processes.kubo import Kubo

pytestmark = pytest.mark.go


@asynccontextmanager
async def _serving(app: ASGIApp, folder: Path) -> AsyncIterator[int]:
    """Serve ``app`` on a free port of 127.0.0.1, and yield the port."""
    server = APIServer.bind(api_config(folder, listen_multiaddrs=("/ip4/127.0.0.1/tcp/0",)))
    async with trio.open_nursery() as nursery:
        await nursery.start(server.run, app, trio.Event())
        yield int(server.urls[0].rpartition(":")[2])
        nursery.cancel_scope.cancel()


async def _run(command: list[str], **environment: str) -> str:
    """Run ``command``, which must succeed, and return its output."""
    done = await trio.run_process(
        command, capture_stdout=True, capture_stderr=True, check=False, env=os.environ | environment
    )
    assert 0 == done.returncode, done.stderr.decode()
    return done.stdout.decode()


@pytest.mark.parametrize(
    "command",
    [
        "id",
        "version",
        "peers ls",
        f"peers rm {C}",
        f"pin add --wait --name n --metadata k=v -r 2 {CID_V1}",
        "pin add /ipns/example.org/a",
        f"pin update {CID_V0} {CID_V1}",
        "pin ls",
        f"pin ls {CID_V0}",
        f"pin rm --wait {CID_V0}",
        "status",
        f"status {CID_V0} {CID_V1}",
        "status --local --filter pinned,error",
        "recover",
        f"recover --local {CID_V0}",
        "health graph",
        "health metrics",
        "health metrics ping",
        "health alerts",
        "health bandwidth",
        "ipfs gc",
    ],
)
async def test_command_of_cluster_ctl_succeeds(tmp_path: Path, command: str) -> None:
    consensus = FakeConsensus(PinState([Pin.of(parse_cid(CID_V0))]))
    ipfs = FakeIPFS(resolved={"/ipns/example.org/a": parse_cid(CID_V0)})
    app = build_app(fake_backend(consensus, api_config(tmp_path), ipfs=ipfs))

    async with _serving(app, tmp_path) as port:
        host = f"/ip4/127.0.0.1/tcp/{port}"
        await _run([str(build_cluster_ctl()), "--host", host, *command.split()])


@pytest.fixture(scope="module")
def kubo(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Kubo]:
    kubo = Kubo(build_ipfs(), tmp_path_factory.mktemp("kubo"))
    kubo.start()
    yield kubo
    kubo.stop()


@pytest.mark.parametrize(
    ("options", "same_in_ipfs"),
    [
        ([], ["--cid-version=0"]),
        (["-w", "--layout=trickle"], ["--cid-version=0", "-w", "--trickle"]),
        (["--hash=blake2b-256"], ["--cid-version=1", "--raw-leaves", "--hash=blake2b-256"]),
    ],
)
async def test_uploaded_folder_is_pinned_with_the_cid_of_ipfs_cluster(
    tmp_path: Path, kubo: Kubo, options: list[str], same_in_ipfs: list[str]
) -> None:
    """IPFS Cluster's importer creates the same CIDs as ``ipfs add`` with these options."""
    folder = tmp_path / "tree"
    (folder / "sub").mkdir(parents=True)
    (folder / "sub/a").write_bytes(os.urandom(600_000))
    api = api_config(tmp_path)
    config = replace(load_config(Folder(tmp_path), {}).ipfs, node_multiaddr=kubo.api_multiaddr)
    cluster = Cluster(block_count=1)
    consensus, parts = cluster.consensus, dict.fromkeys(("owned_pins", "rpc", "directory"), cluster)

    async with IPFSDaemon.open(config) as ipfs:
        app = build_app(
            fake_backend(consensus, api, ipfs=ipfs, content=cluster.content(ipfs), **parts)
        )
        async with _serving(app, tmp_path) as port:
            host = f"/ip4/127.0.0.1/tcp/{port}"
            ctl = [str(build_cluster_ctl()), "--enc=json", "--host", host]
            added = await _run([*ctl, "add", "-r", "--no-stream", *options, str(folder)])

    expected = kubo.run("add", "-Q", "-r", "--chunker=size-262144", *same_in_ipfs, str(folder))
    lines: list[dict[str, Any]] = json.loads(added)
    assert expected == lines[-1]["cid"]
    assert [expected] == [cid_text(pin.cid) for pin in consensus.pins.list()]


async def test_ipfs_pin_remote_adds_lists_and_removes_pins(tmp_path: Path, kubo: Kubo) -> None:
    """The list is longer than one page of Kubo's client."""
    same_second = [
        Pin.of(b"\x12\x20" + bytes([i]) * 32, name="old", timestamp=0) for i in range(25)
    ]
    consensus = FakeConsensus(PinState(same_second))
    api = api_config(tmp_path, basic_auth={"ann": "hunter2"})
    app = pinning_service(api, pins=FakeClusterPins(consensus))
    environment = {"IPFS_PATH": str(kubo.folder)}

    async with _serving(app, tmp_path) as port:

        async def remote(*arguments: str) -> str:
            return await _run([str(build_ipfs()), "pin", "remote", *arguments], **environment)

        await remote("service", "add", "ours", f"http://127.0.0.1:{port}", "ann:hunter2")
        await remote("add", "--service=ours", "--name=new", CID_V1)
        listed = await remote("ls", "--service=ours")
        await remote("rm", "--service=ours", "--name=new")

    assert 26 == len(set(listed.splitlines()))
    assert f"{CID_V1}\tpinned\tnew" == listed.splitlines()[0]
    assert 25 == len(consensus.pins)
