"""Writes the stored data of a release, and what the release itself reads from it.

Run it with the code of that release, as docs/releasing.md shows. The target folder gets::

    daemon/, daemon.json     a peer that joined, became the only member, and was killed
    backup.tar, backup.json  a backup that this peer saved before its last writes
    library/, library.json   a ``replicated.Store`` with a snapshot and later entries

The keys and the secret in these files protect nothing.
"""

from __future__ import annotations

import json
import shutil
import signal
import sys
import tempfile
from pathlib import Path
from typing import Any

import msgspec
import trio

from node import open_host
from pinstate import cid_text, raw_sha256_cid
from raft_over_libp2p import Raft
from raft_over_libp2p.replicated import Acquire, Add, CompareAndSet, Delete, Put, Store
from tests.node.fake_ipfs import FakeIPFS
from tests.system.daemons import PATIENCE_S, Daemon, made_peers


def pinset_of(daemon: Daemon) -> dict[str, Any]:
    """Return all fields of all pins, by CID."""
    with daemon.http() as http:
        listed = http.get("/allocations?consistency=linearizable").raise_for_status()
    return {pin["cid"]: pin for pin in map(json.loads, listed.text.splitlines())}


def _change_pins(daemon: Daemon, method: str, numbers: range) -> None:
    with daemon.http() as http:
        for number in numbers:
            cid = cid_text(raw_sha256_cid(bytes([number])))
            options = (
                {},
                {"name": f"Zürich {number}", "meta-owner": "ann"},
                {"mode": "direct", "expire-at": "2200-01-01T00:00:00Z"},
            )[number % 3]
            http.request(method, f"/pins/{cid}", params=options).raise_for_status()


def _use_cluster(founder: Daemon, joined: Daemon, target: Path) -> None:
    founder.start()
    joined.start()
    founder.wait_until(lambda status: status["leader"])
    joined.wait_until(bool)
    _change_pins(founder, "POST", range(20))
    founder.command("peers", "add", joined.multiaddr).check_returncode()
    founder.command("leader", "transfer").check_returncode()
    joined.command("peers", "rm", founder.peer_id).check_returncode()
    founder.stop()
    joined.command("snapshot", "save", str(target / "backup.tar")).check_returncode()
    (target / "backup.json").write_text(json.dumps(pinset_of(joined)))
    _change_pins(joined, "DELETE", range(5))
    _change_pins(joined, "POST", range(20, 30))


async def _write_daemon(scratch: Path, target: Path) -> None:
    [listener] = await trio.open_tcp_listeners(0, host="127.0.0.1")
    address = f"/ip4/127.0.0.1/tcp/{listener.socket.getsockname()[1]}"
    async with trio.open_nursery() as nursery:
        ipfs = FakeIPFS(nursery)
        nursery.start_soon(trio.serve_listeners, ipfs._serve, [listener])
        with made_peers(scratch, 2, founders=1, ipfs=("", address)) as [founder, joined]:
            await trio.to_thread.run_sync(_use_cluster, founder, joined, target)
            pins = pinset_of(joined)
            with trio.fail_after(PATIENCE_S):
                while set(map(cid_text, ipfs.pinned)) != set(pins):  # noqa: ASYNC110
                    await trio.sleep(0.1)
            await trio.sleep(1)  # The record follows an unpin.
            joined.stop(signal.SIGKILL)
        nursery.cancel_scope.cancel()
    shutil.copytree(joined.folder, target / "daemon")
    (target / "daemon.json").write_text(json.dumps(pins))


async def _write_library(folder: Path, target: Path) -> None:
    store = Store()
    host = open_host(folder / "key", "/ip4/127.0.0.1/tcp/0")
    async with Raft.serve(host, folder / "raft", store) as raft:
        await raft.propose(Put("nested", {"list": [1, 2.5, None, True], "text": "Zürich"}))
        await raft.propose(Put("deleted", 1))
        await raft.propose(Add("visits", 2**60))
        await raft.propose(Acquire("in snapshot", "ann", 60))
        await raft.snapshot()
        await raft.propose(Delete("deleted"))
        await raft.propose(CompareAndSet("swapped", None, ["new"]))
        await raft.propose(Acquire("in log", "bob", 60))
        request = await raft.new_request_id()
        await raft.apply_once(Add("visits"), request)
        shutil.copytree(folder, target / "library")
    expected = {"state": state_of(store), "request": str(request)}
    (target / "library.json").write_text(json.dumps(expected))


def state_of(store: Store) -> Any:
    """Return the contents of ``store`` as JSON values."""
    locks = store.locks
    return msgspec.to_builtins(
        [store.dictionary.data, store.counters.counts, locks.leases, locks.last_token]
    )


if __name__ == "__main__":
    Path(sys.argv[1]).mkdir()
    for write in (_write_daemon, _write_library):
        with tempfile.TemporaryDirectory() as temporary:
            trio.run(write, Path(temporary), Path(sys.argv[1]))
