"""``raft-node add --ignore`` and ``ipfs add --ignore`` make the same CID, except as the manual says."""

import sys
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path

import pytest
import trio

from node.config import Folder, load_config
from node.http.rest.app import build_app
from node.http.server.server import APIServer
from node.ipfs.daemon import IPFSDaemon
from tests.support.node.fakes import api_config, fake_backend
from tests.support.node.upload_fakes import Cluster
from tests.support.processes.go_build import build_ipfs
from tests.support.processes.kubo import Kubo

pytestmark = pytest.mark.go

FILES = "a.log keep.log x .env node_modules/m/i.js src/node_modules/j.js src/x logs/b.log build/o"


@pytest.fixture(scope="module")
def kubo(
    go_binaries: Callable[[str], Path], tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Kubo]:
    with Kubo(build_ipfs(), tmp_path_factory.mktemp("kubo")) as kubo:
        yield kubo


@pytest.mark.parametrize(
    ("flags", "is_equal"),
    [
        ("--ignore=node_modules --ignore=tree", True),
        ("--ignore=*.log --ignore=!keep.log --ignore=no*es", True),
        ("-H --ignore=.e* --ignore=!keep.log --ignore-rules-path=RULES", True),
        ("--ignore=build/", False),
        ("--ignore=src/x", False),
        ("--ignore=/x", False),
        ("--ignore=?.log", False),
    ],
)
async def test_cid_with_ignore_rules_equals_that_of_kubo_for_names_and_stars(
    tmp_path: Path, kubo: Kubo, flags: str, is_equal: bool
) -> None:
    folder, rules = tmp_path / "tree", tmp_path / "rules"
    for name in FILES.split():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(name)
    rules.write_text("# a comment\n*.log\nbuild\n")
    add = [
        "add",
        "-r",
        "-Q",
        *(flag.replace("RULES", str(rules)) for flag in flags.split()),
        str(folder),
    ]
    api = api_config(tmp_path, listen_multiaddrs=("/ip4/127.0.0.1/tcp/0",))
    config = replace(load_config(Folder(tmp_path), {}).ipfs, node_multiaddr=kubo.api_multiaddr)
    cluster, server = Cluster(block_count=1), APIServer.bind(api)
    parts = dict.fromkeys(("owned_pins", "rpc", "directory"), cluster)

    async with IPFSDaemon.open(config) as ipfs, trio.open_nursery() as nursery:
        content = cluster.content(ipfs)
        backend = fake_backend(cluster.consensus, api, ipfs=ipfs, content=content, **parts)
        await nursery.start(server.run, build_app(backend), trio.Event())
        command = [sys.executable, "-m", "node", "--host", server.urls[0], *add]
        added = await trio.run_process(command, capture_stdout=True)
        nursery.cancel_scope.cancel()

    expected = kubo.run(*add, "--only-hash", "--cid-version=0", "--chunker=size-262144")
    assert is_equal == (expected == added.stdout.decode().strip())
