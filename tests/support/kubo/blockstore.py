"""The blocks of a model of Kubo: their files, the cache of their keys, and the damage that they can have."""

import math
from collections import Counter, defaultdict
from collections.abc import Callable, Mapping

import trio

from node.errors import IPFSError
from node.ipfs.blocks import codec_and_multihash
from pinstate.cid import cid_text
from tests.support.kubo.blocks import as_raw, is_intact

DISK_BYTES = 1_000_000
DAMAGES: Mapping[str, Callable[[bytes], bytes | None]] = {
    "missing": lambda _: None,
    "empty": lambda _: b"",
    "altered": lambda block: _flipped(block, len(block) - 1),
    "garbled": lambda block: b"\xff" + block[1:],
    "misleading": lambda block: _flipped(block, min(20, len(block) - 1)),
}
"""What a fault leaves of a block. An altered node keeps its links, a garbled one cannot be decoded,
and a misleading one links to a block that never existed."""
TEARS = ("missing", "empty", "altered")
"""What a power failure or a failed sync can leave of an unsynced block."""
BAD_SECTOR = b"\xffsector"
FATAL = b"\xfffatal"
READ_FAULTS = {"bad sector": BAD_SECTOR, "fatal": FATAL}
"""More kinds of damage, with the bytes that stand for them in a file. Each read of a bad sector fails
with EIO. A read of a fatal block ends Kubo, as a flipped bit does on pebble."""


def _flipped(block: bytes, place: int) -> bytes:
    return block[:place] + bytes(byte ^ 0x40 for byte in block[place:][:1]) + block[place + 1 :]


class MissingBlock(IPFSError):
    def __init__(self, cid: bytes) -> None:
        super().__init__(
            f"block was not found locally (offline): ipld: could not find {cid_text(cid)}"
        )


class Panic(Exception):
    """Ends the daemon at the block ``cid``."""

    def __init__(self, cid: bytes) -> None:
        self.cid = cid


class Blockstore:
    """Checks no hash, and trusts its cache, as Kubo does."""

    def __init__(self) -> None:
        self.blocks: dict[bytes, bytes] = {}
        """The files. A change here bypasses the cache."""
        self.unreadable: set[bytes] = set()
        """The blocks whose files cannot be opened at the moment. That is no damage."""
        self.denied: set[bytes] = set()
        """The blocks on a denylist. That is no damage either."""
        self.reads: Counter[bytes] = Counter()
        """How often a command has tried to read the file of each block."""
        self.read_bytes = 0
        self.max_bytes = DISK_BYTES
        """The size of the disk, which refuses a write beyond it."""
        self.limit_bytes: int | None = None
        """``StorageMax``, which refuses nothing. None stands for the size of the disk."""
        self.refusals = 0
        """The number of writes that the full disk has refused."""
        self.stored_at: dict[bytes, float] = defaultdict(lambda: -math.inf)
        """When a command last wrote each block, or skipped the write."""
        self.on_removal: Callable[[str, dict[bytes, bytes]], None] = lambda _command, _blocks: None
        """Called after a command removed blocks."""
        self.on_write: Callable[[bytes], None] = lambda _cid: None
        """Called after a command wrote a block that the disk lacked."""
        self.write_bytes_per_s = math.inf
        """The speed of the disk, which all commands share."""
        self.syncs_itself = True
        """Whether each write is durable at once. Pins always are."""
        self.has_write_through = True
        """Without it, Kubo skips the write of each block whose file exists, also after a restart."""
        self.unsynced: dict[bytes, int] = {}
        """The files that are not durable, each with the number of its write."""
        self.unsynced_writes = 0
        self.on_unsynced: Callable[[], object] = lambda: None
        """Called after each such write."""
        self.unwritten: dict[bytes, None] = {}
        """The unsynced files of a failed sync. They can still be read, but no later sync writes them."""
        self.lost: set[bytes] = set()
        """The blocks that were lost or torn for lack of a sync, until a sync covers their next write."""
        self._busy_until = -math.inf
        self._cache: set[bytes] = set()
        """The blocks that Kubo believes it has."""
        self._keys: dict[bytes, bytes] = {}
        """The CID with which each block was first stored, by its raw form."""

    @property
    def size_bytes(self) -> int:
        return sum(map(len, self.blocks.values()))

    def has_intact(self, cid: bytes) -> bool:
        return cid in self.blocks and is_intact(cid, self.blocks[cid])

    def add_blocks(self, blocks: Mapping[bytes, bytes]) -> None:
        """Store ``blocks`` at once, also on a full disk."""
        for cid, block in blocks.items():
            self._keys.setdefault(as_raw(cid), cid)
            if cid not in self._cache and (self.has_write_through or cid not in self.blocks):
                self.blocks[cid] = block
                if self.syncs_itself:
                    self.lost.discard(cid)
                else:
                    self.unsynced[cid] = self.unsynced_writes = self.unsynced_writes + 1
                    self.unwritten.pop(cid, None)
                    self.on_unsynced()
            self._cache.add(cid)

    def damage(self, cid: bytes, kind: str) -> None:
        if (left := READ_FAULTS.get(kind) or DAMAGES[kind](self.blocks[cid])) is None:
            del self.blocks[cid]
        else:
            self.blocks[cid] = left

    def delete_file(self, multihash: bytes) -> None:
        """Do as ``remove_block_file``, which bypasses the cache."""
        cids = [cid for cid in self.blocks if codec_and_multihash(cid)[1] == multihash]
        self.on_removal("unlink", {cid: self.blocks.pop(cid) for cid in cids})

    # -- durability

    def leave_syncs_to_peer(self) -> None:
        """Take the settings of a managed Kubo."""
        self.syncs_itself = self.has_write_through = False

    def take_syncs_back(self) -> None:
        """Take the settings of a managed Kubo after a failed sync. The peer first syncs the whole disk."""
        self.end_sync(dict(self.unsynced), has_succeeded=True)
        self.syncs_itself = self.has_write_through = True

    def is_unsafe(self, cid: bytes) -> bool:
        """Tell whether a power failure can tear the block, or a lack of a sync has left it damaged."""
        if cid in self.unsynced and cid in self.blocks:
            return True
        return cid in self.lost and not self.has_intact(cid)

    def end_sync(self, taken: Mapping[bytes, int], *, has_succeeded: bool) -> None:
        """End a sync. ``taken`` is a copy of ``unsynced`` from its start."""
        for cid, write in taken.items():
            if self.unsynced.get(cid) == write and cid not in self.unwritten:
                if has_succeeded:
                    del self.unsynced[cid]
                    self.lost.discard(cid)
                else:
                    self.unwritten[cid] = None

    def lose_unsynced(self, kinds: Mapping[bytes, str]) -> list[bytes]:
        """Give unsynced files one of ``TEARS``, and return those that were intact.

        A file with an empty text has reached the disk.
        """
        lost = [cid for cid, kind in kinds.items() if kind and self.has_intact(cid)]
        for cid in kinds:
            del self.unsynced[cid]
            self.unwritten.pop(cid, None)
            if self.has_intact(cid):
                self.lost.discard(cid)
        for cid in lost:
            self.damage(cid, kinds[cid])
        self.lost.update(lost)
        return lost

    def remove_torn(self) -> list[bytes]:
        """Do as ``remove_torn_blocks``: remove the torn files, and wrongly empty ones in changed folders.

        An odd hash stands for a folder that has changed since the peer has recorded it.
        """
        torn = [
            cid
            for cid, block in self.blocks.items()
            if (cid in self.lost or (not block and cid[-1] % 2))
            and not (self.has_intact(cid) or block in READ_FAULTS.values())
        ]
        for cid in torn:
            del self.blocks[cid]
        return torn

    # -- commands

    def _key(self, cid: bytes) -> bytes:
        """Kubo stores a block under its hash, so a CID with another codec names it, too."""
        return self._keys.get(as_raw(cid), cid)

    def _store(self, cid: bytes, block: bytes) -> None:
        cid = self._key(cid)
        is_new = cid not in self.blocks and cid not in self._cache
        if is_new and self.size_bytes + len(block) > self.max_bytes:
            self.refusals += 1
            raise IPFSError("write blocks: no space left on device")
        self.add_blocks({cid: block})
        self.stored_at[cid] = now = trio.current_time()
        if is_new:
            self._busy_until = max(self._busy_until, now) + len(block) / self.write_bytes_per_s
            self.on_write(cid)

    async def _await_disk(self) -> None:
        """Wait until the earlier writes have ended. This is no checkpoint on an idle disk."""
        while self._busy_until > trio.current_time():  # noqa: ASYNC110 - another write may come first
            await trio.sleep_until(self._busy_until)

    def load(self, cid: bytes) -> bytes:
        if self._key(cid) in self.denied:
            raise IPFSError(f"{cid_text(cid)} is blocked and cannot be provided")
        return self.load_file(cid)

    def load_file(self, cid: bytes) -> bytes:
        """Read a block in spite of a denylist. Only this corrects the cache."""
        key = self._key(cid)
        if key not in self.blocks:
            self._cache.discard(key)
            raise MissingBlock(cid)
        if error := self._try_reading(key):
            raise IPFSError(error)
        self._cache.add(key)
        return self.blocks[key]

    def _try_reading(self, key: bytes) -> str:
        """Read a file that exists, and return the error or an empty text."""
        block, path = self.blocks[key], f"/ipfs/blocks/{key[-4:].hex()}.data"
        self.reads[key] += 1
        if key in self.unreadable:
            return f"open {path}: too many open files"
        if block == BAD_SECTOR:
            return f"read {path}: input/output error"
        if block == FATAL:
            raise Panic(key)
        self.read_bytes += len(block)
        return ""

    def _remove(self, command: str, cids: list[bytes]) -> None:
        self._cache.difference_update(cids)
        self.on_removal(command, {cid: self.blocks.pop(cid) for cid in cids if cid in self.blocks})
