"""The file ``FOUNDERS``, which records the member behind each address that a new peer can take over.

Such an address is a *place*: an entry of ``consensus.raft_node.founders``, or the first DNS name that an
unlisted member announces. An IP address outside the list is never a place, because other machines may get it.

The file lies in the data folder, so it is moved away with the log.
"""

import logging
from collections.abc import Mapping
from pathlib import PurePath
from typing import Annotated, Final

import msgspec
import trio

from node.config.founders import MAX_ADDRESS_CHARS, is_dns_name
from pinstate.limits import KIB
from raft_over_libp2p.errors import REJOIN_ADVICE, DiskFull, StorageError, TooManyOpenFiles
from raft_over_libp2p.raft.founding import Seat
from raft_over_libp2p.storage.filesystem import FileSystem, read_file, replace_file
from raft_over_libp2p.threads import run_in_thread

logger = logging.getLogger(__name__)

MAX_PLACES: Final = 512
"""So many fit into one RPC message."""
_MAX_FILE_BYTES: Final = 512 * KIB


class Holder(msgspec.Struct, frozen=True):
    """The peer in a place."""

    peer: Annotated[str, msgspec.Meta(pattern=r"\A[0-9A-Za-z]{1,100}\Z")]
    is_non_voter: bool = False
    is_shared: bool = False
    """Whether several members have announced this name. It then says nothing about any of them."""


class _Content(msgspec.Struct, frozen=True):
    seats: tuple[Seat, ...] = ()
    holders: dict[str, Holder] = {}


class Places:
    """The file in one data folder (``raft_over_libp2p.raft.founding.FounderList``).

    Raises:
        StorageError: the file is damaged, or the disk failed.

    """

    def __init__(self, fs: FileSystem, data_folder: PurePath, entries: tuple[str, ...]) -> None:
        self.entries = entries
        self._fs = fs
        self._path = str(data_folder / "FOUNDERS")
        stored = _Content()
        if fs.exists(self._path):
            try:
                data = read_file(fs, self._path, _MAX_FILE_BYTES)
                stored = msgspec.json.decode(data, type=_Content)
            except (msgspec.DecodeError, UnicodeDecodeError) as error:
                raise StorageError(
                    f"{self._path} is damaged ({error}). Nothing was changed. {REJOIN_ADVICE}"
                ) from error
        self._stored = stored
        self._is_writing = trio.Lock()
        self.seats = stored.seats
        self.holders = self._only_places(stored.holders)
        """By place. A holder may have left the cluster, or may not have joined it yet."""

    def is_place(self, address: str) -> bool:
        is_name = is_dns_name(address) and len(address) <= MAX_ADDRESS_CHARS
        return is_name or address in self.entries

    def keep_seats(self, seats: tuple[Seat, ...]) -> None:
        """Record the founders, each behind its entry. Durable on return."""
        self.holders = {
            entry: Holder(seat.server_id) for entry, seat in zip(self.entries, seats, strict=False)
        }
        self._write(_Content(seats, self.holders))
        self.seats = seats

    async def update(self, holders: Mapping[str, Holder]) -> None:
        """Replace the holders. On a full disk, a later call writes them."""
        self.holders = self._only_places(holders)
        try:
            async with self._is_writing:
                if (content := _Content(self.seats, self.holders)) != self._stored:
                    # On the event loop, a slow sync would stop a leader's heartbeats.
                    await run_in_thread(self._write, content)
        except (DiskFull, TooManyOpenFiles) as error:
            logger.debug("the places were not stored: %s", error)

    def _only_places(self, holders: Mapping[str, Holder]) -> dict[str, Holder]:
        """Return the entries of the list, and the latest DNS names."""
        listed = [address for address in holders if address in self.entries]
        named = [each for each in holders if each not in listed and self.is_place(each)]
        return {
            address: holders[address] for address in (*listed, *named[len(listed) - MAX_PLACES :])
        }

    def _write(self, content: _Content) -> None:
        if content != self._stored:
            replace_file(self._fs, self._path, msgspec.json.encode(content) + b"\n")
            self._stored = content
