"""Copies the folder of a peer, and then starts, stops and moves the original and its clones.

Only ``CloneCheck`` runs here. A process that passes it answers handshakes, and does nothing else.
"""

import math
from dataclasses import dataclass
from itertools import count
from pathlib import Path

import trio

from keys.peer_id import PeerID
from node.config import Folder
from node.errors import FolderError
from node.peers.clones import CloneCheck
from node.swarm.mdns import Found
from raft_over_libp2p.host.errors import DialFailed
from tests.simulation.founders.machine import World, ip_address
from tests.support.raft.fake_filesystem import FakeFileSystem

_BRIDGE = "/ip4/172.17.0.1/tcp/9096"
"""Every machine may have this address, and reaches only itself there."""
_DIAL_S = 3


@dataclass(eq=False)
class _Site:
    name: str
    files: FakeFileSystem
    addresses: list[str]
    last_main: str = ""
    """The main address in the folder's record."""
    listens_since: float = math.inf
    is_refused: bool = False


class Clones:
    """The copies of the first peer. The second peer takes some of the addresses that it gives up."""

    def __init__(self, world: World) -> None:
        first, second, *_ = world.machines
        self._rng, self._journal = world.rng, world.journal
        self._peer, self._other = first.peer, second.peer
        self._free = map(ip_address, count(100))
        self._original = _Site("original", first.files.crash(world.rng), [first.address, _BRIDGE])
        self._sites = [self._original]
        self._taken: set[str] = set()
        self._has_mdns = world.rng.random() < 0.7

    async def run(self) -> None:
        original = self._original
        await self._start(original)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._restart_often, original)
            for number in range(3):
                await trio.sleep(self._rng.uniform(0, 30))
                files, addresses = original.files.crash(self._rng), [next(self._free), _BRIDGE]
                clone = _Site(f"clone{number}", files, addresses, original.last_main)
                clone.is_refused = original.is_refused
                self._sites.append(clone)
                nursery.start_soon(self._restart_often, clone)

    async def _restart_often(self, site: _Site) -> None:
        rng = self._rng
        for _ in range(12):
            await trio.sleep(rng.uniform(0, 15))
            site.listens_since, site.files = math.inf, site.files.crash(rng)
            site.files.capacity_bytes = 0 if rng.random() < 0.1 else None
            await trio.sleep(rng.uniform(0, 3))
            if (roll := rng.random()) < 0.2:
                self._taken |= {site.addresses[0]} if roll < 0.1 else set()
                site.addresses[0] = next(self._free)
            elif roll < 0.6:
                site.addresses[1:] = rng.choice(([], [_BRIDGE], [_BRIDGE, next(self._free)]))
            if site.is_refused and rng.random() < 0.3:
                site.files.unlink(f"/peer/clone-of-{self._peer}")
                site.files.sync_directory("/peer")
                site.is_refused = False
            with trio.move_on_after(rng.random() if rng.random() < 0.2 else math.inf):  # A crash.
                await self._start(site)

    async def _start(self, site: _Site) -> None:
        journal, original, began = self._journal, self._original, trio.current_time()
        has_moved, was_refused = site.addresses[0] != site.last_main, site.is_refused
        rivals: list[_Site] = []

        async def identify(address: str) -> PeerID:
            await trio.sleep(self._rng.random())
            if address in self._taken:
                return self._other
            if found := [s for s in self._listening() if address in set(s.addresses) - {_BRIDGE}]:
                rivals.extend(found)
                return self._peer
            await trio.sleep(self._rng.choice((0, _DIAL_S - 1)))
            raise DialFailed("no answer")

        check = CloneCheck(site.files, Folder(Path("/peer")), self._peer, site.addresses)
        try:
            if check.is_search_due():
                await check.search(identify, self._browse, ())
        except FolderError as error:
            journal.note(site.name, "is refused as a clone")
            # A peer that moves while an unnoticed clone runs cannot know which of them is the original.
            is_due = was_refused or bool(has_moved and rivals)
            journal.check(is_due, "the original never stops", f"{site.name}: {error}")
            site.is_refused = True
            return
        journal.note(site.name, "passes the check for clones", site.addresses)
        is_visible = self._has_mdns or site.last_main in original.addresses
        is_missed = has_moved and is_visible and original.listens_since < began
        journal.check(not was_refused, "a refusal is remembered", site.name)
        journal.check(not is_missed, "a clone is refused", site.name)
        # A start waits 3 s for answers by multicast DNS, and may then dial the last one.
        longest_s = 3 + _DIAL_S
        journal.check(
            trio.current_time() - began <= longest_s, "a moved peer starts soon", site.name
        )
        site.listens_since = trio.current_time()
        check.record(())
        if site.files.capacity_bytes is None:
            site.last_main = site.addresses[0]

    def _listening(self) -> list[_Site]:
        return [site for site in self._sites if site.listens_since < math.inf]

    async def _browse(self, found: Found) -> None:
        """Announce all sites, also the stopped ones, as a stale cache does."""
        while self._has_mdns:
            await trio.sleep(self._rng.random())
            found([f"{a}/p2p/{self._peer}" for site in self._sites for a in site.addresses])
