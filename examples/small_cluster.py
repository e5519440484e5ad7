"""A small IPFS cluster: each peer embeds ``Consensus``, and pins on its own Kubo (0.39 or later).

    python small_cluster.py init peers /ip4/127.0.0.1/tcp/9101 /ip4/127.0.0.1/tcp/9102 ...
    python small_cluster.py run peers/1 http://127.0.0.1:5001

A peer reads ``pin CID COPIES``, ``unpin CID`` and ``list`` until its standard input ends. It answers
``done`` when Raft has committed a pin. Keep your source until each holder has logged ``holds CID``.

The members are fixed, and nothing replaces a dead holder. A former holder keeps its copy until the
unpin, because it cannot see the new copies. Pins are recursive, never expire, and are not verified.
"""

import hashlib
import io
import json
import logging
import sys
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from functools import partial
from pathlib import Path

import httpx
import trio

from keys import ClusterSecret, Identity, PeerID
from node import Consensus, open_host
from pinstate import LogOpType, Pin, PinState
from raft_over_libp2p import NoState, OutcomeUnknown, RaftError

ATTEMPT_S = 60  # Kubo keeps the fetched blocks, so a large file arrives over several attempts.
PIN_OPS = {LogOpType.PIN, LogOpType.UNPIN}
log = logging.getLogger("small_cluster")


class Tracker:
    """Makes the pins of one Kubo follow the pinset. It removes only pins that have its own name."""

    def __init__(self, peer: PeerID, kubo: httpx.AsyncClient, tasks: trio.Nursery) -> None:
        self.peer, self.kubo, self.tasks = peer, kubo, tasks
        self.name, self.state = f"small-cluster {peer}", PinState()
        self.busy: set[str] = set()
        self.slots = trio.CapacityLimiter(16)  # An unavailable CID occupies only one slot.

    async def follow(self, consensus: Consensus) -> None:
        await consensus.ready()  # A lost or restored folder lacks pins that only the cluster knows.
        async for change in consensus.changes():
            self.state = change.state
            if change.ops is None:
                self.tasks.start_soon(self.retry, "the search for old pins", self.review_old_pins)
                self.review(pin.cid_text for pin in change.state)
            else:
                self.review(op.subject.cid_text for op in change.ops if op.type in PIN_OPS)

    async def review_old_pins(self) -> None:
        self.review(await self.names(type="recursive", name=self.name))

    def review(self, cids: Iterable[str]) -> None:
        for cid in set(cids) - self.busy:  # Two tasks for one CID could overtake each other.
            self.busy.add(cid)
            self.tasks.start_soon(self.retry, cid, partial(self.settle, cid))

    async def retry(self, what: str, attempt: Callable[[], Awaitable[None]]) -> None:
        pause_s = 1
        while True:
            try:
                async with self.slots:
                    # Early attempts time out sooner, because a new request ends a stall of Bitswap.
                    with trio.fail_after(min(10 * pause_s, ATTEMPT_S)):
                        return await attempt()
            except (httpx.HTTPError, trio.TooSlowError) as error:
                log.warning("%s failed, next attempt in %d s: %r", what, pause_s, error)
            await trio.sleep(pause_s)
            pause_s = min(2 * pause_s, 60)

    async def settle(self, cid: str) -> None:
        pin = self.state.get(cid)
        names = list((await self.names(arg=cid, type="recursive")).values())
        if pin is None and names == [self.name]:
            await self.call("pin/rm", arg=cid)
        elif pin and pin.is_allocated_to(self.peer):
            if not names:
                # pin/add replaces a direct pin. Keep that pin's name, so that we never remove it.
                [name] = (await self.names(arg=cid, type="direct")).values() or [self.name]
                await self.call("pin/add", arg=cid, name=name)
            log.info("holds %s", cid)
        self.busy.remove(cid)
        self.review([cid] if pin != self.state.get(cid) else [])  # It may have changed meanwhile.

    async def names(self, **query: str) -> dict[str, str]:
        """Return the name of each of Kubo's pins that matches ``query``, by CID."""
        keys = (await self.call("pin/ls", names="true", **query)).json().get("Keys") or {}
        return {cid: pin.get("Name", "") for cid, pin in keys.items()}

    async def call(self, command: str, **query: str) -> httpx.Response:
        response = await self.kubo.post(f"/api/v0/{command}", params=query)
        return response if "not pinned" in response.text else response.raise_for_status()


async def execute(consensus: Consensus, words: list[str]) -> None:
    peers = consensus.peers()
    match words:
        case ["pin", cid, number] if 1 <= (copies := int(number)) <= len(peers):
            # The order depends only on the CID, so a repeated command chooses the same holders.
            peers.sort(key=lambda peer: hashlib.sha256(f"{cid} {peer}".encode()).digest())
            pin = Pin.of(cid, allocations=peers[:copies])
            pin = pin.replace(replication_factor_min=copies, replication_factor_max=copies)
            await consensus.log_pin(pin)
        case ["unpin", cid]:
            await consensus.log_unpin(Pin.of(cid))
        case ["list"]:
            await consensus.wait_for_sync(timeout_s=10)
            print("leader", consensus.leader())
            with suppress(NoState):  # A peer that is in sync raises this for an empty pinset.
                for pin in consensus.state():
                    print(pin.cid_text, *filter(pin.is_allocated_to, peers))
        case _:
            raise ValueError(f"use pin CID COPIES (1 to {len(peers)}), unpin CID, or list")


async def run(folder: Path, kubo_url: str) -> None:
    settings = json.loads((folder / "settings.json").read_text())
    async with (
        httpx.AsyncClient(base_url=kubo_url, timeout=ATTEMPT_S, trust_env=False) as kubo,
        open_host(folder / "key", settings["listen"], secret=settings["secret"]) as host,
        Consensus.open(settings["founders"], host, folder / "raft") as consensus,
        trio.open_nursery() as tasks,
    ):
        tasks.start_soon(Tracker(consensus.peer_id, kubo, tasks).follow, consensus)
        log.info("runs as %s", consensus.peer_id)
        # Python aborts at exit if a thread is blocked in reading sys.stdin.
        stdin = io.FileIO(0, closefd=False)
        while line := await trio.to_thread.run_sync(stdin.readline, abandon_on_cancel=True):
            try:
                await execute(consensus, line.decode().split())
                print("done", flush=True)
            except OutcomeUnknown as error:
                print(f"unknown, so repeat it: {error}", flush=True)
            except (RaftError, ValueError) as error:
                print(f"not done: {error}", flush=True)
        tasks.cancel_scope.cancel()


def init(parent: Path, addresses: list[str]) -> None:
    """Create one folder for each peer. Move each folder to the machine that has its address."""
    keys = {address: Identity.generate() for address in addresses}
    founders = [f"{address}/p2p/{key.peer_id}" for address, key in keys.items()]
    shared = {"secret": ClusterSecret.generate().reveal_hex(), "founders": founders}
    for number, (address, key) in enumerate(keys.items(), start=1):
        (folder := parent / str(number)).mkdir(mode=0o700, parents=True)  # It holds the secret.
        key.save(folder / "key")
        (folder / "settings.json").write_text(json.dumps({"listen": address, **shared}, indent=2))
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
