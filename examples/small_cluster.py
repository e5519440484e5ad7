"""A small IPFS cluster: each peer embeds ``Consensus``, and pins on its own Kubo.

Create one folder for each peer, and start each peer with the API of its Kubo (0.39 or later):

    python small_cluster.py init peers /ip4/127.0.0.1/tcp/9101 /ip4/127.0.0.1/tcp/9102 ...
    python small_cluster.py run peers/1 http://127.0.0.1:5001

A peer runs until its standard input ends. It reads ``pin CID COPIES``, ``unpin CID`` and ``list``.
The last line of each answer begins with ``done``, ``not done`` or ``unknown``. It is safe to repeat
a command after ``unknown``.

Limits:

- ``done`` means that Raft has committed the pin. The holders fetch the content afterwards, so their
  Kubos must reach one that has it. Keep your source until each holder has logged ``holds CID``.
- The members are fixed. A holder may be down when it is chosen, and nothing replaces it.
- A peer that loses its folder ``raft`` keeps its content, but no command here adds it again.
- A former holder keeps its copy until the CID is unpinned, because it cannot tell whether the new
  holders have theirs. So a lower number of copies frees no space.
- A peer checks a pin on Kubo only when the peer starts or the pin changes. It verifies no blocks.
- Kubo has one pin for each CID. If you pin a CID while the peer pins or unpins it, you may lose your
  pin. Your direct pin becomes recursive if the cluster needs the content.
- Each CID that cannot be fetched takes one of ``SLOTS`` for up to ``ATTEMPT_S`` at a time. That many
  such CIDs delay the others. Kubo's garbage collection may also wait for a running attempt.
- All pins are recursive, and none expires.
"""

import hashlib
import io
import json
import logging
import sqlite3
import sys
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import httpx
import trio

from keys import ClusterSecret, Identity, PeerID
from node import Consensus, open_host
from pinstate import LogOpType, Pin, PinState
from raft_over_libp2p import NoState, OutcomeUnknown, RaftError

COMMAND_S = 10
ATTEMPT_S = 60  # Kubo keeps the fetched blocks, so a large file arrives over several attempts.
MAX_PAUSE_S = 60
SLOTS = 16

log = logging.getLogger("small_cluster")


class KuboError(Exception):
    """Kubo has answered a request with an error."""


FAILURES = (KuboError, httpx.HTTPError, sqlite3.OperationalError, trio.TooSlowError)


class Tracker:
    """Makes the pins of one Kubo follow the pinset."""

    def __init__(self, peer: PeerID, kubo: httpx.AsyncClient, record: Path) -> None:
        self.peer, self.kubo, self.record = peer, kubo, record
        self.pin_name = f"small-cluster {peer}"  # A pin with another name is the operator's.
        self.state = PinState()
        self.busy: set[str] = set()
        self.slots = trio.CapacityLimiter(SLOTS)
        self.sql("CREATE TABLE IF NOT EXISTS pins (cid TEXT PRIMARY KEY)")
        self.recorded: set[str] = {cid for (cid,) in self.sql("SELECT cid FROM pins")}

    async def follow(self, consensus: Consensus) -> None:
        # After a restart, state() may lack pins. The first item of changes() waits until it has them.
        async with trio.open_nursery() as nursery:
            async for change in consensus.changes():
                self.state = change.state
                if change.ops is None:
                    # A CID that is only in the record was unpinned, and must still be released.
                    cids = self.recorded | {pin.cid_text for pin in change.state}
                else:
                    kinds = {LogOpType.PIN, LogOpType.UNPIN}
                    cids = {op.subject.cid_text for op in change.ops if op.type in kinds}
                for cid in cids - self.busy:  # Two tasks for one CID could overtake each other.
                    self.busy.add(cid)
                    nursery.start_soon(self.settle, cid)
            nursery.cancel_scope.cancel()

    async def settle(self, cid: str) -> None:
        """Repeat attempts until Kubo agrees with the newest pinset about ``cid``."""
        pause_s = 1
        while cid in self.busy:
            try:
                async with self.slots:
                    pin = self.state.get(cid)
                    with trio.fail_after(ATTEMPT_S):
                        if pin is None:
                            await self.release(cid)
                        elif pin.is_allocated_to(self.peer):
                            await self.hold(cid)
                if pin == self.state.get(cid):
                    self.busy.remove(cid)
            except FAILURES as error:
                log.warning("%s failed, next attempt in %d s: %r", cid, pause_s, error)
                await trio.sleep(pause_s)
                pause_s = min(2 * pause_s, MAX_PAUSE_S)

    async def hold(self, cid: str) -> None:
        # The record comes before the pin, so that a crash leaves no pin that nobody will remove.
        if cid not in self.recorded:
            await trio.to_thread.run_sync(self.sql, "INSERT OR IGNORE INTO pins VALUES (?)", cid)
            self.recorded.add(cid)
        if await self.name_on_kubo(cid, "recursive") is None:
            # pin/add replaces a direct pin. With its old name, that pin remains the operator's.
            name = await self.name_on_kubo(cid, "direct")
            await self.call("pin/add", arg=cid, name=self.pin_name if name is None else name)
        log.info("holds %s", cid)

    async def release(self, cid: str) -> None:
        if cid in self.recorded:
            if await self.name_on_kubo(cid, "recursive") == self.pin_name:
                await self.call("pin/rm", arg=cid)
            await trio.to_thread.run_sync(self.sql, "DELETE FROM pins WHERE cid = ?", cid)
            self.recorded.remove(cid)
            log.info("released %s", cid)

    async def name_on_kubo(self, cid: str, kind: str) -> str | None:
        """Return the name of Kubo's pin, which may be empty, or None if there is no such pin."""
        try:
            (pin,) = (await self.call("pin/ls", arg=cid, type=kind, names="true"))["Keys"].values()
        except KuboError as error:
            if "is not pinned" in str(error):
                return None
            raise
        return str(pin.get("Name", ""))

    async def call(self, command: str, **params: str) -> dict[str, Any]:
        response = await self.kubo.post(f"/api/v0/{command}", params=params)
        if not response.is_success:
            raise KuboError(f"{command}: {response.status_code} {response.text.strip()}")
        return dict(response.json())

    def sql(self, statement: str, *values: str) -> list[tuple[str]]:
        """Run one statement durably. This blocks, so call it in a thread while Raft runs."""
        with closing(sqlite3.connect(self.record, isolation_level=None)) as database:
            database.execute("PRAGMA synchronous = EXTRA")
            return database.execute(statement, values).fetchall()


async def execute(consensus: Consensus, words: list[str]) -> None:
    match words:
        case ["pin", cid, number]:
            copies, peers = int(number), consensus.peers()
            if not 1 <= copies <= len(peers):
                raise ValueError(f"COPIES must be from 1 to {len(peers)}")
            # The order depends only on the CID, so a repeated command chooses the same holders.
            peers.sort(key=lambda peer: hashlib.sha256(f"{cid} {peer}".encode()).digest())
            pin = Pin.of(
                cid,
                allocations=peers[:copies],
                replication_factor_min=copies,
                replication_factor_max=copies,
            )
            await consensus.log_pin(pin, timeout_s=COMMAND_S)
        case ["unpin", cid]:
            await consensus.log_unpin(Pin.of(cid), timeout_s=COMMAND_S)
        case ["list"]:
            await consensus.wait_for_sync(timeout_s=COMMAND_S)
            print("leader", consensus.leader())
            with suppress(NoState):  # A peer that is in sync raises this for an empty pinset.
                for pin in consensus.state():
                    print(pin.cid_text, *filter(pin.is_allocated_to, consensus.peers()))
        case _:
            raise ValueError("the commands are: pin CID COPIES, unpin CID, list")


async def answer_commands(consensus: Consensus) -> None:
    # A thread that waits in the buffered sys.stdin would make Python abort at its exit.
    with io.FileIO(sys.stdin.fileno(), closefd=False) as stdin:
        while line := await trio.to_thread.run_sync(stdin.readline, abandon_on_cancel=True):
            try:
                await execute(consensus, line.decode().split())
            except OutcomeUnknown as error:
                print(f"unknown: {error}", flush=True)
            except (RaftError, ValueError) as error:
                print(f"not done: {error}", flush=True)
            else:
                print("done", flush=True)


async def run(folder: Path, kubo_url: str) -> None:
    settings = json.loads((folder / "settings.json").read_text())
    identity = Identity.load(folder / "key")
    async with httpx.AsyncClient(base_url=kubo_url, timeout=ATTEMPT_S, trust_env=False) as kubo:
        tracker = Tracker(identity.peer_id, kubo, folder / "pins.sqlite")
        # A founder that has lost its log could found an empty cluster, and would then unpin everything.
        founders = None if tracker.recorded else settings["founders"]
        async with (
            open_host(identity, settings["listen"], secret=settings["secret"]) as host,
            Consensus.open(founders, host, folder / "raft") as consensus,
            trio.open_nursery() as nursery,
        ):
            nursery.start_soon(tracker.follow, consensus)
            log.info("runs as %s", identity.peer_id)
            await answer_commands(consensus)
            nursery.cancel_scope.cancel()


def init(parent: Path, addresses: list[str]) -> None:
    """Create a folder for each address, which you can move to the machine with that address."""
    secret = ClusterSecret.generate().reveal_hex()
    keys = [Identity.generate() for _ in addresses]
    founders = [
        f"{address}/p2p/{key.peer_id}" for address, key in zip(addresses, keys, strict=True)
    ]
    for number, (address, key) in enumerate(zip(addresses, keys, strict=True), start=1):
        folder = parent / str(number)
        folder.mkdir(mode=0o700, parents=True)  # Other users must not read the secret.
        key.save(folder / "key")
        settings = {"listen": address, "secret": secret, "founders": founders}
        (folder / "settings.json").write_text(json.dumps(settings, indent=2))
        print(folder, key.peer_id)


if __name__ == "__main__":
    logging.basicConfig(format="%(asctime)s %(name)s: %(message)s")
    log.setLevel(logging.INFO)
    match sys.argv[1:]:
        case ["init", parent, *addresses] if addresses:
            init(Path(parent), addresses)
        case ["run", folder, kubo_url]:
            try:
                trio.run(run, Path(folder), kubo_url)
            except* KeyboardInterrupt:
                log.info("stopped")
        case _:
            sys.exit(__doc__)
