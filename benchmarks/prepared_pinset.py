"""Gives daemons a large pinset without committing each pin.

The pins are numbered. A pin is one raw block with its number, so a scrub can verify it. A hash table in a
file gives the number of a CID. No process keeps the pinset in memory.
"""

import math
import mmap
import tempfile
import time
from array import array
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property, partial
from pathlib import Path
from typing import Final

from node.config import Folder, load_config
from pinstate import base32
from pinstate.cid import cid_text, parse_cid, raw_sha256_cid
from pinstate.pin import NANOSECONDS_PER_S, Pin
from pinstate.pin_protobuf import encode_pin
from pinstate.snapshot import write_records
from raft_over_libp2p.core.ready import SnapshotMeta
from raft_over_libp2p.raft.snapshots import write_snapshot
from raft_over_libp2p.storage.data_folder import DataFolder
from raft_over_libp2p.storage.filesystem import RealFileSystem
from raft_over_libp2p.storage.snapshot_store import FileSnapshotStore
from raft_over_libp2p.types import Configuration, Index, ServerID, Term
from tests.support.processes.daemons import Daemon

_FIRST_UNIX_S: Final = 1_600_000_000
_USERS: Final = 1000
_PAGE_PINS: Final = 4096
_READ_BYTES: Final = 1 << 20


@dataclass(frozen=True)
class PreparedPinset:
    """Pins for all peers. Each has its own name and second, and one of 1000 values of metadata."""

    pins: int
    folder: Path

    @classmethod
    def cached(cls, pins: int, cache: Path) -> PreparedPinset:
        """Return the pinset in ``cache``, and write it first if it is missing."""
        pinset = cls(pins, cache / f"pins-{pins}")
        if not pinset.folder.exists():
            cache.mkdir(exist_ok=True)
            with tempfile.TemporaryDirectory(dir=cache) as temporary:
                unfinished = cls(pins, Path(temporary, "pinset"))
                unfinished._write()
                unfinished.folder.rename(pinset.folder)
        return pinset

    @property
    def snapshot(self) -> Path:
        return self.folder / "state.bin"

    @property
    def listing(self) -> Path:
        """The answer to ``pin/ls`` of a Kubo that holds these pins."""
        return self.folder / "held.ndjson"

    @staticmethod
    def cid(number: int) -> str:
        return cid_text(_cid(number))

    def blocks(self) -> Iterator[bytes]:
        return map(_block, range(self.pins))

    @staticmethod
    def name(number: int) -> str:
        return f"photo-{number:08}.jpg"

    def __contains__(self, cid: str) -> bool:
        return self.block(cid) is not None

    def block(self, cid: str) -> bytes | None:
        """Return the content of a pin, or None for any other CID."""
        wanted, table = parse_cid(cid), self._table
        slot = _first_slot(wanted, len(table))
        while entry := table[slot]:
            if _cid(entry - 1) == wanted:
                return _block(entry - 1)
            slot = (slot + 1) % len(table)
        return None

    @cached_property
    def _table(self) -> memoryview:
        """Has each pin's number plus 1, in the first free slot from that of its CID."""
        with (self.folder / "numbers.bin").open("rb") as file:
            return memoryview(mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)).cast("I")

    def store(self, daemons: Sequence[Daemon], *, is_go: bool) -> None:
        """Write the snapshot into the folders of new ``daemons``, which become its voters."""
        voters = [ServerID(daemon.peer_id) for daemon in daemons]
        meta = SnapshotMeta(
            index=Index(self.pins + 1),
            term=Term(1),
            configuration=Configuration.of_voters(*voters),
            configuration_index=Index(1),
        )
        for daemon in daemons:
            folder = load_config(Folder(daemon.folder)).data_folder
            if is_go:
                folder.mkdir(mode=0o700)
            else:
                with DataFolder.open(folder, ServerID(daemon.peer_id)):
                    pass  # This creates the files that a Python peer expects beside snapshots.
            store = FileSnapshotStore(RealFileSystem(), str(folder))
            with self.snapshot.open("rb") as file:
                chunks = iter(partial(file.read, _READ_BYTES), b"")
                write_snapshot(store, meta, chunks, time.time_ns() // 10**6)

    def _write(self) -> None:
        self.folder.mkdir()
        template, table = _record_template(), array("I", [0]) * (2 * self.pins)
        with self.snapshot.open("wb") as snapshot, self.listing.open("wb") as listing:
            for numbers in self._shuffled_pages():
                cids = list(map(_cid, numbers))
                keys = list(map(base32.encode, cids))
                snapshot.writelines(
                    template % (key, cid, n, n % _USERS, _varint(_FIRST_UNIX_S + n))
                    for key, cid, n in zip(keys, cids, numbers, strict=True)
                )
                listing.writelines(b'{"Cid":"b%b","Type":"recursive"}\n' % k.lower() for k in keys)
                for cid, number in zip(cids, numbers, strict=True):
                    slot = _first_slot(cid, len(table))
                    while table[slot]:
                        slot = (slot + 1) % len(table)
                    table[slot] = number + 1
        (self.folder / "numbers.bin").write_bytes(table)

    def _shuffled_pages(self) -> Iterator[list[int]]:
        """Yield all numbers, so that the names and the times are in no order either."""
        step = self.pins * 382 // 1000
        while math.gcd(step, self.pins) != 1:
            step += 1
        for start in range(0, self.pins, _PAGE_PINS):
            yield [n * step % self.pins for n in range(start, min(start + _PAGE_PINS, self.pins))]


def _block(number: int) -> bytes:
    return b"%d" % number


def _cid(number: int) -> bytes:
    return raw_sha256_cid(_block(number))


def _first_slot(cid: bytes, slots: int) -> int:
    return int.from_bytes(cid[-8:]) % slots


def _varint(seconds: int) -> bytes:
    """Return protobuf's form of a time between 1978 and 3058, which has five bytes."""
    low = [seconds & 127 | 128, seconds >> 7 & 127 | 128, seconds >> 14 & 127 | 128]
    return bytes([*low, seconds >> 21 & 127 | 128, seconds >> 28])


def _record_template() -> bytes:
    """Return a record of a snapshot as a format. Filling it is much faster than encoding a pin."""
    cid = _cid(0)
    pin = Pin.of(
        cid,
        name=PreparedPinset.name(0),
        metadata={"user": "u000"},
        replication_factor_min=-1,
        replication_factor_max=-1,
        timestamp=_FIRST_UNIX_S * NANOSECONDS_PER_S,
    )
    (record,) = write_records([(cid, encode_pin(pin))])
    record = record.replace(b"%", b"%%").replace(b"00000000", b"%08d").replace(b"u000", b"u%03d")
    for value in (base32.encode(cid), cid, _varint(_FIRST_UNIX_S)):
        record = record.replace(value.replace(b"%", b"%%"), b"%b")
    return record
