"""Keeps a clone, which is a copy of a peer's folder, from running beside its original.

Invariants:

1. A peer whose addresses have changed looks for its own identity before it listens, opens its log or uses
   its IPFS daemon. So it cannot find itself, and its original cannot find it.
2. The search uses a random key and announces nothing. So no peer takes the clone for the member.
3. Only a handshake is proof. Anybody can announce an identity, or get an old address.
4. A peer that keeps its main address dials only its own last addresses. So a clone that has started
   unnoticed does not stop an original that gains or loses another address.
5. New addresses are recorded only after a search that found nothing. So a crash, a full disk or a cleared
   refusal leads to another search.
6. A refusal lasts until the operator deletes its file, or the folder has another identity.
"""

import logging
import zlib
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final, TypeAlias

import trio

from keys.peer_id import PeerID
from node import limits
from node.config import Folder
from node.errors import FolderError
from node.manual_pages import page_path
from node.swarm.mdns import Found
from node.swarm.own_addresses import LAST_ADDRESSES
from pinstate.limits import KIB
from raft_over_libp2p.errors import StorageError
from raft_over_libp2p.host.endpoint import without_peer_id
from raft_over_libp2p.host.errors import DialFailed
from raft_over_libp2p.storage.filesystem import FileSystem, read_file, replace_file
from raft_over_libp2p.threads import run_in_thread

logger = logging.getLogger(__name__)

_MAX_RECORD_BYTES: Final = 64 * KIB
_RECORD_INTERVAL_S: Final = 5.0
_BROWSE_S: Final = 3.0
"""How long to search by mDNS for another peer with this ID. A shorter wait could miss it: zeroconf repeats
its query after 1.1 s, and a peer that has just announced itself delays its answer by up to 1.2 s."""

Identify: TypeAlias = Callable[[str], Awaitable[PeerID]]
"""Returns the peer that proves its identity at an address, or raises ``DialFailed`` in a limited time."""
Browse: TypeAlias = Callable[[Found], Awaitable[None]]
"""Reports the announcements on the local network."""


@dataclass(eq=False, repr=False)
class CloneCheck:
    """The check of one start of the peer ``_own``."""

    _fs: FileSystem
    _folder: Folder
    _own: PeerID
    _addresses: Sequence[str]
    """Those that the peer is about to listen on and to announce. The first one is its main address."""

    def __post_init__(self) -> None:
        self._record = str(self._folder.path / LAST_ADDRESSES)
        self._mark = str(self._folder.path / f"clone-of-{self._own}")

    def is_search_due(self) -> bool:
        """Tell whether the addresses may have changed. Raises ``FolderError`` after an earlier refusal."""
        if self._fs.exists(self._mark):
            raise self._refusal("at an earlier start")
        return set(self._recorded()) != set(self._addresses)

    async def search(self, identify: Identify, browse: Browse, logged: Sequence[str]) -> None:
        """Raise ``FolderError`` if another process has this identity.

        ``logged`` are the addresses of this peer in its peerstore.
        """
        last, tried, proven = self._recorded(), set[str](), list[str]()

        async def check(address: str) -> None:
            with suppress(DialFailed, ValueError):
                if await identify(address) == self._own:
                    proven.append(address)
                    nursery.cancel_scope.cancel()

        def dial(addresses: Sequence[str]) -> None:
            for address in addresses:
                if address not in tried and len(tried) < len(last) + limits.MAX_ANNOUNCED_ADDRESSES:
                    tried.add(address)
                    nursery.start_soon(check, address)

        def announced(lines: Sequence[str]) -> None:
            dial([without_peer_id(line) for line in lines if line.endswith(f"/{self._own}")])

        async with trio.open_nursery() as nursery:
            dial(last or self._addresses)
            if not last or last[0] not in self._addresses:
                dial(logged)
                with trio.move_on_after(_BROWSE_S):
                    await browse(announced)
        if proven:
            self._write(self._mark, b"")  # An empty file needs no free block.
            raise self._refusal(f"at {proven[0]}")

    def record(self, bound: Sequence[str]) -> None:
        """Record the addresses of this start. ``bound`` has the actual ports, and resolved names."""
        addresses = list(dict.fromkeys((*self._addresses, *bound)))
        if addresses != self._recorded():
            # zlib adds a checksum. It also hides the text from a script that replaces a clone's addresses.
            data = zlib.compress("\n".join(addresses).encode())
            self._write(self._record, data)

    async def keep_recording(self, bound: Callable[[], Sequence[str]]) -> None:
        """Record the addresses that the machine gets later, for example by DHCP. A clone must dial them."""
        recorded = None
        while True:
            await trio.sleep(_RECORD_INTERVAL_S)
            if (current := bound()) != recorded:
                await run_in_thread(self.record, recorded := current)

    def _recorded(self) -> list[str]:
        """Return the addresses of the last start, or none if their record is missing or damaged."""
        with suppress(StorageError, zlib.error, UnicodeDecodeError):
            data = read_file(self._fs, self._record, _MAX_RECORD_BYTES)
            return zlib.decompress(data).decode().splitlines()
        return []

    def _write(self, path: str, data: bytes) -> None:
        try:
            replace_file(self._fs, path, data)
        except StorageError as error:
            logger.warning("%s. The next start checks again whether this peer is a copy", error)

    def _refusal(self, where: str) -> FolderError:
        return FolderError(
            f"this peer does not start, because another process proved its identity {self._own} "
            f"{where}. This folder seems to be a copy, and could remove pins from the original cluster.\n"
            "To make a separate cluster with the same pins "
            f"(see {page_path('docs/guide/recover.md')}), run:\n"
            f"  {self._folder.command('state export -f pins.json')}\n"
            "  raft-node init -c NEW_FOLDER\n"
            "  raft-node state import pins.json --replication -1 -c NEW_FOLDER\n"
            f"If this folder is the real member, stop the other process for good, and delete {self._mark}"
        )
