"""Writes the stored data of a release, and what the release itself reads from it.

Run it with the code of that release, as the README.md beside it shows. The target folder gets::

    daemon/, daemon.json     a peer that joined, became the only member, and was killed
    backup.tar, backup.json  a backup that this peer saved before its last writes
    library/, library.json   a ``replicated.Store`` with a snapshot and later entries

The data of 0.2 has only these. Since 0.3, the folders also have ``raft/CLUSTER`` and ``raft.member``,
those of peers have ``raft/pinset/``, and there are two more::

    recovered/, recovered.json  the same peer after a restore and a recovery, so with ``raft/HISTORY``
                                and leftovers. Its pinset's database is ahead of the last snapshot, and
                                has replaced rows. It was killed while its IPFS daemon hung in unpins.
    embedded/, embedded.json    a ``ClusterPeer`` with a store, so with ``store/pins.sqlite``. It was
                                closed after its store had refused an unpin.

Since 0.4, each database of a pinset has a digest, and there is one more::

    listed/, listed.json  the remaining one of two peers with a list of founders, so with ``raft/FOUNDERS``.
                          Each of its ``UPKEEP_TABLES`` has rows. It was killed in a round of its scrub.

Since 0.5, there is one more::

    managed/, managed.json  the only voter of two peers, with the repository of a real managed Kubo. It stores
                            ``FILES``, and each of its ``COPY_TABLES`` has rows. It was killed while a pin
                            moved to the other peer, which was down. Kubo's reserve of 16 MiB is left out.

Since 0.6, each peer has ``last-addresses``, ``managed/`` has ``kubo/last-storage-max``, and there are three more::

    restored/, restored.json  a sole voter that returned from an older image, and so lacks ``LATE_PINS``
    forked/, forked.json      its non-voter, which stores ``LATE_PINS``. It exited with the proof of the fork, so it
                              has ``raft.fork``, and ``fork`` in ``raft/CLUSTER``. The voter then removed it.
    clone/, clone.json        a copy of the voter that found its original, so with ``clone-of-<ID>``

Since 0.7, each managed Kubo has ``raft-node.unsynced`` and ``raft-node.files-root``, and there is one more::

    unsynced/, unsynced.json  a sole peer with a managed Kubo and a direct pin, so with a row in ``root_only``. It
                              was frozen, and killed after the operator had written ``LATE_FILES`` to its Kubo.
                              No sync covers their blocks. These are whole, and a test tears them.

Since 0.8, there are three more::

    named/, named.json      a sole peer with a managed Kubo, whose pins have the ``NAMES`` in ``raft-node-names``. The
                            last two writes are only in its log. It was killed when it was idle, so
                            ``raft-node.synced-shards`` lists each folder of its blocks.
    named.tar, named.jsonl  a backup of that peer before those two writes, and an export after them
    founded/, founded.json  a ``Consensus`` with a first pinset, which is the snapshot of entry 1, and with a later pin

The keys and the secret in these files protect nothing.
"""

import json
import os
import shutil
import signal
import sqlite3
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable
from contextlib import closing
from pathlib import Path
from typing import Any, Final

import msgspec
import trio

from node import AsyncContentStore, ClusterPeer, Consensus, open_host
from node.config import Folder, load_config
from pinstate import Pin, PinState, cid_text, parse_cid
from raft_over_libp2p import Raft
from raft_over_libp2p.replicated import Acquire, Add, CompareAndSet, Delete, Put, Store
from tests.support.kubo import stocked
from tests.support.kubo.model import KuboPin
from tests.support.kubo.server import on_loopback
from tests.support.kubo.stocked import StockedKubo
from tests.support.paths import PROJECT
from tests.support.processes.daemons import Daemon, made_peers
from tests.support.processes.go_build import build_ipfs
from tests.support.waiting import until

ANY_PORT: Final = "/ip4/127.0.0.1/tcp/0"
SEARCHES: Final = ("", "name=renamed", "name-prefix=Z", "meta-owner=ann")
"""Queries that use the indexes of the database."""
UPKEEP_TABLES: Final = (
    "damaged", "adopted", "forgotten", "scrub", "scrub_ranges", "scrub_stored", "scrub_due",
)  # fmt: skip
"""The tables that 0.4 added to ``ipfs-pins.sqlite``."""
DAMAGED, UNREADABLE, REMOVED, ADOPTED = range(4)
"""The numbers of the special pins in ``listed/``."""
COPY_TABLES: Final = ("sizes", "size_totals", "borrowed", "ceded")
"""The tables in which 0.5 describes its copies, in ``ipfs-pins.sqlite``."""
FILES: Final = {
    "uploaded": b"three blocks " * 50_000,
    "borrowed": b"of the operator",
    "moved": b"last copy",
}
"""The content of ``managed/``, by the name of its pin."""
STORAGE_MAX: Final = "777MB"
"""The limit that the operator of ``managed/`` has set."""
LATE_PINS: Final = range(3, 6)
"""The numbers of the pins that ``forked/`` has, and ``restored/`` lacks."""
LATE_FILES: Final = {
    "outgrown": b"two blocks " * 30_000,
    "unpinned": b"added without a pin",
    "written": b"in ipfs files",
}
"""What the operator of ``unsynced/`` wrote last. The root of "outgrown" was synced before, as a direct pin."""
SYNCED_FILE: Final = "synced"
"""The name and the content of the only file below the last synced root of ``ipfs files`` in ``unsynced/``."""
NAMES: Final = {
    "yearly": (b"of three jobs", "2200-01-01T00:00:00Z"),
    "single": (b"of one job", "2120-01-01T00:00:00Z"),
    "Zürich daily": (b"of three jobs", "2100-01-01T00:00:00Z"),
    "for ever": (b"outlives a name", None),
    "monthly": (b"of three jobs", "2150-01-01T00:00:00Z"),
}
"""The content and the expiry of each living name in ``named/``, in the order of the writes."""
EXPIRED_NAME: Final = "expired"
"""The last name that was written in ``named/``. It shares the pin of "for ever", and has expired."""
LOOSE_FILE: Final = b"synced, but not pinned"
"""The content of a block in ``named/`` that no pin has."""


class Shelf(AsyncContentStore):
    """A store that only notes the CIDs."""

    def __init__(self, cids: Iterable[str] = ()) -> None:
        self.cids = set(cids)
        self.is_read_only = False

    async def pin(self, cid: str) -> None:
        self.cids.add(cid)

    async def unpin(self, cid: str) -> None:
        if self.is_read_only:
            raise PermissionError(cid)
        self.cids.discard(cid)

    async def list(self) -> set[str]:
        return self.cids.copy()

    async def free_bytes(self) -> int:
        return 10**9


def cid_of(number: int) -> str:
    """Return the CID of the pin with this number."""
    return cid_text(stocked.cid(bytes([number])))


def wait_for_content(ipfs: StockedKubo, cids: Iterable[str]) -> None:
    """Wait until ``ipfs`` has exactly these pins. Call this outside of its event loop."""
    until(lambda: set(map(cid_text, ipfs.pinned)), set(cids).__eq__)


def init_again(daemon: Daemon, *membership: str, ipfs: str = "none") -> None:
    """Let the daemon's own program create its folder, with the same key, secret and addresses."""
    config = load_config(Folder(daemon.folder), {})
    for file in set(daemon.folder.iterdir()) - {config.folder.identity_json}:
        file.unlink()
    options = (
        "--force", "--custom-secret", "--ipfs", ipfs, *membership,
        "--listen", *config.cluster.listen_multiaddrs, "--api-listen", *config.api.listen_multiaddrs,
    )  # fmt: skip
    subprocess.run(
        [*daemon.program, "-c", str(daemon.folder), "init", *options],
        env=os.environ | daemon.environment | {"CLUSTER_SECRET": config.cluster.secret_hex},
        check=True,
    )


def rows_of(database: Path, table: str) -> list[Any]:
    """Return all rows of a table."""
    with closing(sqlite3.connect(database)) as connection:
        return connection.execute(f"SELECT * FROM {table}").fetchall()  # noqa: S608


def leftovers_of(daemon: Daemon) -> dict[str, str]:
    """Return the modes of the leftovers, by CID."""
    with daemon.http() as http:
        listed = http.get("/raft/leftovers").raise_for_status()
    *lines, last = map(json.loads, listed.text.splitlines())
    assert {"is_complete": True} == last
    return {line["cid"]: line["mode"] for line in lines}


def hits_of(daemon: Daemon) -> dict[str, list[list[str]]]:
    """Return the CID and ``created`` of what each of ``SEARCHES`` finds, in the order of the answer."""
    with daemon.http() as http:
        pages = {
            query: http.get(f"/raft/search?limit=100&{query}").raise_for_status().json()
            for query in SEARCHES
        }
    return {
        query: [[hit["pin"]["cid"], hit["created"]] for hit in page["hits"]]
        for query, page in pages.items()
    }


def pinset_of(daemon: Daemon) -> dict[str, Any]:
    """Return all fields of all pins, by CID."""
    with daemon.http() as http:
        listed = http.get("/allocations?consistency=linearizable").raise_for_status()
    return {pin["cid"]: pin for pin in map(json.loads, listed.text.splitlines())}


def _change_pins(daemon: Daemon, method: str, numbers: range) -> None:
    with daemon.http() as http:
        for number in numbers:
            options = (
                {},
                {"name": f"Zürich {number}", "meta-owner": "ann"},
                {"mode": "direct", "expire-at": "2200-01-01T00:00:00Z"},
            )[number % 3]
            http.request(method, f"/pins/{cid_of(number)}", params=options).raise_for_status()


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


def _kill_and_keep(daemon: Daemon, folder: Path, expected: object) -> None:
    time.sleep(2)  # The record follows an unpin, and the database follows the log.
    daemon.stop(signal.SIGKILL)
    until(lambda: not (daemon.folder / "kubo/repo/repo.lock").exists())  # Kubo ends after its peer.
    _keep(daemon, folder, expected)


def _keep(daemon: Daemon, folder: Path, expected: object) -> None:
    left_out = shutil.ignore_patterns("raft.old-*", "*.sock", "raft-node.reserve")
    shutil.copytree(daemon.folder, folder, ignore=left_out)
    folder.with_suffix(".json").write_text(json.dumps(expected))


def _restore_and_recover(daemon: Daemon, backup: Path) -> None:
    daemon.command("state", "cleanup", "--force").check_returncode()
    daemon.command("snapshot", "restore", str(backup)).check_returncode()
    peers = daemon.folder.with_name("peers.json")
    peers.write_text(json.dumps([{"id": daemon.peer_id, "address": daemon.peer_id}]))
    daemon.command("recover-cluster", str(peers)).check_returncode()
    daemon.start()
    daemon.wait_until(lambda status: status["leader"])


def _use_recovered(daemon: Daemon, ipfs: StockedKubo) -> dict[str, Any]:
    """Write before and after a snapshot. The pins 20 to 29 are leftovers, because the backup lacks them."""
    _change_pins(daemon, "POST", range(30, 36))
    daemon.command("snapshot", "save", str(daemon.folder.with_suffix(".tar"))).check_returncode()
    _change_pins(daemon, "POST", range(36, 40))
    wait_for_content(ipfs, map(cid_of, range(40)))
    ipfs.freeze()
    _change_pins(daemon, "DELETE", range(9, 12))
    with daemon.http() as http:  # The last transaction keeps the rows that it replaces.
        for number in (3, 36):
            http.post(f"/pins/{cid_of(number)}?name=renamed").raise_for_status()
    return {
        "cluster_id": daemon.status()["cluster_id"],
        "pins": pinset_of(daemon),
        "hits": hits_of(daemon),
        "ipfs": {cid_text(cid): [mode, ipfs.names[cid]] for cid, mode in ipfs.pinned.items()},
    }


def _write_folders(founder: Daemon, joined: Daemon, ipfs: StockedKubo, target: Path) -> None:
    _use_cluster(founder, joined, target)
    pins = pinset_of(joined)
    wait_for_content(ipfs, pins)
    _kill_and_keep(joined, target / "daemon", pins)
    _restore_and_recover(joined, target / "backup.tar")
    _kill_and_keep(joined, target / "recovered", _use_recovered(joined, ipfs))


async def _write_daemon(scratch: Path, target: Path) -> None:
    async with trio.open_nursery() as nursery:
        ipfs = StockedKubo()
        with made_peers(
            scratch, 2, founders=1, ipfs=("", await on_loopback(ipfs, nursery))
        ) as daemons:
            await trio.to_thread.run_sync(_write_folders, *daemons, ipfs, target)
        nursery.cancel_scope.cancel()


def listed_ipfs() -> StockedKubo:
    """Return the IPFS daemon of ``listed/``, without its pins."""
    ipfs, cids = StockedKubo(), [parse_cid(cid_of(number)) for number in range(12)]
    ipfs.script("block/get", error="too many open files", only=lambda r: cids[UNREADABLE] in r.cids)
    return ipfs


def _use_listed(
    daemon: Daemon, other: Daemon, ipfs: StockedKubo, address: str, target: Path
) -> None:
    entries = {each.multiaddr.partition("/p2p/")[0]: each.peer_id for each in (daemon, other)}
    init_again(daemon, "--founders", ",".join(entries), ipfs=address)
    init_again(other, "--founders", ",".join(entries))
    daemon.environment = {"CLUSTER_RAFTNODE_SCRUBINTERVAL": "1m"}
    adopted = parse_cid(cid_of(ADOPTED))
    ipfs.pins[adopted] = KuboPin("recursive", "of the operator")
    daemon.start()
    other.start()
    daemon.wait_until(lambda status: status["leader"] and status["cluster_id"])
    daemon.command("peers", "rm", other.peer_id).check_returncode()
    other.stop()
    daemon.wait_until(lambda status: status["leader"] == daemon.peer_id)
    with daemon.http() as http:
        for number in set(range(12)) - {ADOPTED}:
            http.post(f"/pins/{cid_of(number)}").raise_for_status()
        wait_for_content(ipfs, map(cid_of, range(12)))
        http.post(f"/raft/adopt/{cid_of(ADOPTED)}").raise_for_status()
        removed = {cid_of(REMOVED): ipfs.names[parse_cid(cid_of(REMOVED))]}
        http.delete(f"/pins/{cid_of(REMOVED)}").raise_for_status()
    ipfs.torn.add(parse_cid(cid_of(DAMAGED)))
    assert 1 == daemon.command("pin", "verify", "--dry-run", cid_of(DAMAGED)).returncode
    record = Folder(daemon.folder).ipfs_pins
    until(
        lambda: all(rows_of(record, t) for t in UPKEEP_TABLES) and rows_of(record, "scrub")[0][0],
        within_s=60,
        explain=daemon.said,
    )
    expected = {
        "founders": entries,
        "cluster_id": daemon.status()["cluster_id"],
        "pins": pinset_of(daemon),
        "hits": hits_of(daemon),
        "ipfs": {cid_text(cid): name for cid, name in ipfs.names.items()},
        "removed": removed,
    }
    _kill_and_keep(daemon, target / "listed", expected)


async def _write_listed(scratch: Path, target: Path) -> None:
    async with trio.open_nursery() as nursery:
        ipfs = listed_ipfs()
        address = await on_loopback(ipfs, nursery)
        with made_peers(scratch, 2) as daemons:
            await trio.to_thread.run_sync(_use_listed, *daemons, ipfs, address, target)
        nursery.cancel_scope.cancel()


def with_kubo() -> dict[str, str]:
    """Return an environment with Kubo on the PATH, so that a peer downloads none."""
    return {"PATH": f"{build_ipfs().parent}{os.pathsep}{os.environ['PATH']}"}


def start_until_ready(daemon: Daemon) -> None:
    """Start a daemon, and wait until it and its Kubo are ready."""
    daemon.start()
    with daemon.http() as http:
        daemon.wait_until(lambda _: http.get("/health/ready").is_success)


def run_ipfs(daemon: Daemon, *arguments: str, stdin: bytes = b"") -> str:
    """Run ``ipfs`` on the repository of the daemon's managed Kubo, and return its output."""
    output = subprocess.check_output(
        [build_ipfs(), *arguments],
        input=stdin,
        cwd=daemon.folder / "kubo",
        env=os.environ | {"IPFS_PATH": "repo"},
    )
    return output.decode().strip()


def sizes_of(daemon: Daemon) -> dict[str, int]:
    """Return the sizes that ``raft-node usage`` shows: each pin's by its name, and their total."""
    with daemon.http() as http:
        usage = http.get("/raft/usage").raise_for_status().json()
    sizes = {pin["name"]: pin["size_bytes"] for pin in usage["largest"]}
    return sizes | {"total": usage["total"]["pinned_bytes"]}


def _use_managed(daemon: Daemon, other: Daemon, target: Path) -> None:
    for each, membership in (daemon, ()), (other, ("--join", daemon.multiaddr, "--non-voter")):
        each.environment = with_kubo()
        init_again(each, *membership, ipfs="managed")
        start_until_ready(each)
    run_ipfs(daemon, "add", stdin=FILES["borrowed"])
    run_ipfs(daemon, "config", "Datastore.StorageMax", STORAGE_MAX)
    limit = daemon.folder / "kubo/last-storage-max"
    until(lambda: limit.exists() and limit.read_text() == STORAGE_MAX)
    record, cids = Folder(daemon.folder).ipfs_pins, {}
    with daemon.http() as http:
        until(lambda: len(http.get("/monitor/metrics/freespace").json()) == 2)
        for name, content in FILES.items():
            query = f"name={name}&replication=1&user-allocations={daemon.peer_id}"
            added = http.post(f"/add?{query}", files={"file": content})
            cids[name] = added.raise_for_status().json()["cid"]
        until(lambda: len(rows_of(record, "sizes")) == len(FILES))
        other.stop(signal.SIGKILL)
        query = f"name=moved&replication=1&user-allocations={other.peer_id}"
        http.post(f"/pins/{cids['moved']}?{query}").raise_for_status()
    until(lambda: {t: rows_of(record, t) for t in COPY_TABLES}, lambda rows: all(rows.values()))
    expected = {
        "cids": cids,
        "pins": pinset_of(daemon),
        "sizes": sizes_of(daemon),
        "kubo_id": run_ipfs(daemon, "id", "-f", "<id>"),
    }
    _kill_and_keep(daemon, target / "managed", expected)


async def _write_managed(scratch: Path, target: Path) -> None:
    with made_peers(scratch, 2) as daemons:
        await trio.to_thread.run_sync(_use_managed, *daemons, target)


def _pin_root_only(daemon: Daemon, content: bytes) -> str:
    """Give Kubo only the root block of ``content``, pin it directly, and return its CID."""
    cid = run_ipfs(daemon, "add", "--quieter", "--pin=false", stdin=content)
    run_ipfs(daemon, "block", "rm", *run_ipfs(daemon, "refs", cid).split())
    daemon.command("pin", "add", "--mode=direct", "--wait", cid).check_returncode()
    return cid


def _use_unsynced(daemon: Daemon, target: Path) -> None:
    daemon.environment = with_kubo()
    init_again(daemon, ipfs="managed")
    start_until_ready(daemon)
    repository = daemon.folder / "kubo/repo"
    cid = _pin_root_only(daemon, LATE_FILES["outgrown"])
    run_ipfs(daemon, "files", "write", "--create", f"/{SYNCED_FILE}", stdin=SYNCED_FILE.encode())
    root = run_ipfs(daemon, "files", "stat", "--hash", "/")
    saved = repository / "raft-node.files-root"
    until(lambda: saved.exists() and saved.read_text() == root, explain=daemon.said)

    daemon.process.send_signal(signal.SIGSTOP)  # Its Kubo goes on, but nobody syncs the blocks.
    commands = {
        "outgrown": ("add",),  # This makes Kubo's pin recursive.
        "unpinned": ("add", "--pin=false"),
        "written": ("files", "write", "--create", "/written"),
    }
    blocks = {}
    for name, command in commands.items():
        known = set(repository.glob("blocks/*/*.data"))
        run_ipfs(daemon, *command, stdin=LATE_FILES[name])
        new = set(repository.glob("blocks/*/*.data")) - known
        blocks[name] = sorted(str(path.relative_to(daemon.folder)) for path in new)
    _kill_and_keep(daemon, target / "unsynced", {"direct": cid, "blocks": blocks})


async def _write_unsynced(scratch: Path, target: Path) -> None:
    with made_peers(scratch) as [daemon]:
        await trio.to_thread.run_sync(_use_unsynced, daemon, target)


def found_by(daemon: Daemon, name: str) -> list[dict[str, Any]]:
    """Return the CID, name, date and expiry of each pin that a search for ``name`` finds."""
    with daemon.http() as http:
        page = http.get("/raft/search", params={"name": name}).raise_for_status().json()
    fields = ("cid", "name", "timestamp", "expire_at")
    return [{field: hit["pin"][field] for field in fields} for hit in page["hits"]]


def _add_name(daemon: Daemon, name: str, content: bytes, expiry: dict[str, str]) -> None:
    time.sleep(1.1)  # A date counts whole seconds, and each name needs its own.
    with daemon.http() as http:
        query = {"name": name, **expiry}
        http.post("/raft/keep-names/add", params=query, files={"file": content}).raise_for_status()


def _use_named(daemon: Daemon, target: Path) -> None:
    daemon.environment = with_kubo()
    init_again(daemon, ipfs="managed")
    start_until_ready(daemon)
    repository = daemon.folder / "kubo/repo"
    run_ipfs(daemon, "add", "--pin=false", stdin=LOOSE_FILE)
    [loose] = [p for p in repository.glob("blocks/*/*.data") if LOOSE_FILE in p.read_bytes()]
    for name, (content, expiry) in NAMES.items():
        if name == "monthly":
            daemon.command("snapshot", "save", str(target / "named.tar")).check_returncode()
        _add_name(daemon, name, content, {"expire-at": expiry} if expiry else {})
    _add_name(daemon, EXPIRED_NAME, NAMES["for ever"][0], {"expire-in": "3s"})
    until(lambda: not found_by(daemon, EXPIRED_NAME))
    exported = daemon.command("pin", "ls", "--json")
    exported.check_returncode()
    (target / "named.jsonl").write_text(exported.stdout)

    record = repository / "raft-node.synced-shards"
    shards = {block.parent.name for block in repository.glob("blocks/*/*.data")}
    until(lambda: record.exists() and shards <= json.loads(record.read_text()).keys(), within_s=180)
    expected = {
        "found": {name: found_by(daemon, name) for name in NAMES},
        "loose_block": str(loose.relative_to(daemon.folder)),
    }
    _kill_and_keep(daemon, target / "named", expected)


async def _write_named(scratch: Path, target: Path) -> None:
    with made_peers(scratch) as [daemon]:
        await trio.to_thread.run_sync(_use_named, daemon, target)


def start_until_led(daemon: Daemon) -> None:
    """Start a daemon, and wait until it has a leader."""
    daemon.start()
    daemon.wait_until(lambda status: status["leader"])


def _fork(voter: Daemon, other: Daemon, ipfs: StockedKubo, target: Path) -> None:
    start_until_led(voter)
    start_until_led(other)
    _change_pins(voter, "POST", range(LATE_PINS.start))
    other.wait_until(lambda status: status["cluster_id"])
    assert 0 == voter.stop()
    image = shutil.copytree(voter.folder, voter.folder.with_name("image"))
    start_until_led(voter)
    _change_pins(voter, "POST", LATE_PINS)
    pins = pinset_of(other)
    wait_for_content(ipfs, pins)
    time.sleep(2)  # Only its database tells a restarted peer what is committed.
    other.kill()
    voter.kill()

    shutil.rmtree(voter.folder)
    image.rename(voter.folder)
    start_until_led(voter)
    assert 0 == voter.stop()
    start_until_led(voter)  # Begin another term, because a fork within one term can go unnoticed.
    # The voter's log must be the longer one. A shorter log begins a new history even without `raft.fork`.
    _change_pins(voter, "POST", range(LATE_PINS.stop, LATE_PINS.stop + 10))
    other.start()
    assert (2, True) == (other.wait(), "log has forked" in other.said()), other.said()
    held = {cid_text(cid): [mode, ipfs.names[cid]] for cid, mode in ipfs.pinned.items()}
    _keep(other, target / "forked", {"pins": pins, "ipfs": held})
    voter.command("peers", "rm", other.peer_id).check_returncode()


def _clone(original: Daemon, target: Path) -> None:
    assert 0 == original.stop()
    folder = shutil.copytree(original.folder, original.folder.with_name("clone"))
    start_until_led(original)
    ports = {
        "CLUSTER_LISTENMULTIADDRESS": ANY_PORT,
        "CLUSTER_RESTAPI_HTTPLISTENMULTIADDRESS": ANY_PORT,
    }
    clone = Daemon(folder, "", original.peer_id, environment=ports)
    clone.start()
    try:
        assert (2, True) == (clone.wait(), "seems to be a copy" in clone.said()), clone.said()
    finally:
        clone.kill()
    _keep(clone, target / "clone", pinset_of(original))


def _use_forked(
    voter: Daemon, other: Daemon, ipfs: StockedKubo, address: str, target: Path
) -> None:
    init_again(voter)
    init_again(other, "--join", voter.multiaddr, "--non-voter", ipfs=address)
    _fork(voter, other, ipfs, target)
    _clone(voter, target)
    _kill_and_keep(voter, target / "restored", pinset_of(voter))


async def _write_forked(scratch: Path, target: Path) -> None:
    async with trio.open_nursery() as nursery:
        ipfs = StockedKubo()
        address = await on_loopback(ipfs, nursery)
        with made_peers(scratch, 2) as daemons:
            await trio.to_thread.run_sync(_use_forked, *daemons, ipfs, address, target)
        nursery.cancel_scope.cancel()


async def _write_library(folder: Path, target: Path) -> None:
    store = Store()
    host = open_host(folder / "key", ANY_PORT)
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


async def _write_embedded(folder: Path, target: Path) -> None:
    shelf, settings = Shelf(), {"cluster.mdns_interval": "0s"}
    async with ClusterPeer.open(
        folder / "peer", listen=ANY_PORT, name="embedded", store=shelf, settings=settings
    ) as peer:
        for number in range(4):
            await peer.pin(cid_of(number), name=f"Zürich {number}", wait=True)
        shelf.is_read_only = True
        await peer.unpin(cid_of(0))
        names = {pin.cid_text: pin.name async for pin in peer.pins()}
    shutil.copytree(folder / "peer", target / "embedded")
    (target / "embedded.json").write_text(json.dumps({"names": names, "store": sorted(shelf.cids)}))


async def _write_founded(folder: Path, target: Path) -> None:
    *first, later = (Pin.of(cid_of(number), name=f"Zürich {number}") for number in range(4))
    host = open_host(folder / "key", ANY_PORT)
    async with Consensus.open([], host, folder / "raft", PinState(first)) as consensus:
        await consensus.ready()
        await consensus.log_pin(later)
        # A shutdown would write a later snapshot.
        shutil.copytree(folder, target / "founded")
        names = {pin.cid_text: pin.name for pin in consensus.state()}
    (target / "founded.json").write_text(json.dumps(names))


def state_of(store: Store) -> Any:
    """Return the contents of ``store`` as JSON values."""
    locks = store.locks
    return msgspec.to_builtins(
        [store.dictionary.data, store.counters.counts, locks.leases, locks.last_token]
    )


if __name__ == "__main__":
    # The launcher forks daemons in the project's folder, where they would import today's code.
    os.environ |= {"PYTHONSAFEPATH": "1", "PYTHONPATH": f"{Path.cwd()}{os.pathsep}{PROJECT}"}
    Path(sys.argv[1]).mkdir()
    for write in (
        _write_daemon,
        _write_listed,
        _write_managed,
        _write_unsynced,
        _write_named,
        _write_forked,
        _write_library,
        _write_embedded,
        _write_founded,
    ):
        with tempfile.TemporaryDirectory() as temporary:
            trio.run(write, Path(temporary), Path(sys.argv[1]))
