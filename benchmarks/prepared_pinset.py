"""Gives daemons a large pinset without committing each pin.

The pins are numbered. A pin's digest is its number times an odd constant, so the CIDs are in no
order, and the number can be computed from the CID. No process keeps the pinset in memory.
"""

from __future__ import annotations

import math
import tempfile
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

from node.config import Folder, load_config
from pinstate import base32
from pinstate.cid import cid_text, parse_cid
from pinstate.pin import NANOSECONDS_PER_S, Pin
from pinstate.pin_protobuf import encode_pin
from pinstate.snapshot import write_records
from raft_over_libp2p.core.ready import SnapshotMeta
from raft_over_libp2p.raft.snapshots import write_snapshot
from raft_over_libp2p.storage.data_folder import DataFolder
from raft_over_libp2p.storage.filesystem import RealFileSystem
from raft_over_libp2p.storage.snapshot_store import FileSnapshotStore
from raft_over_libp2p.types import Configuration, Index, ServerID, Term
from tests.system.daemons import Daemon

_RAW_SHA256: Final = b"\x01\x55\x12\x20"
_DIGESTS: Final = 1 << 256
_FACTOR: Final = math.isqrt(_DIGESTS**2 // 2) | 1
_INVERSE: Final = pow(_FACTOR, -1, _DIGESTS)
_FIRST_UNIX_S: Final = 1_600_000_000
_USERS: Final = 1000
_PAGE_PINS: Final = 4096
_READ_BYTES: Final = 1 << 20


@dataclass(frozen=True, slots=True)
class PreparedPinset:
    """Pins for all peers. Each has its own name and second, and one of 1000 values of metadata."""

    pins: int
    folder: Path

    @classmethod
    def cached(cls, pins: int, cache: Path) -> PreparedPinset:
        """Return the pinset in ``cache``, and write it first if it is missing."""
        pinset = cls(pins, cache / f"pinset-{pins}")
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
        """The answer to ``pin/ls`` of an IPFS daemon that holds these pins."""
        return self.folder / "held.ndjson"

    @staticmethod
    def cid(number: int) -> str:
        return cid_text(_cid(number))

    @staticmethod
    def name(number: int) -> str:
        return f"photo-{number:08}.jpg"

    def __contains__(self, cid: str) -> bool:
        digest = parse_cid(cid).removeprefix(_RAW_SHA256)
        return len(digest) == 32 and 0 < int.from_bytes(digest) * _INVERSE % _DIGESTS <= self.pins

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
        template = _record_template()
        with self.snapshot.open("wb") as snapshot, self.listing.open("wb") as listing:
            for numbers in self._shuffled_pages():
                cids = list(map(_cid, numbers))
                keys = list(map(base32.encode, cids))
                snapshot.writelines(
                    template % (key, cid, n, n % _USERS, _varint(_FIRST_UNIX_S + n))
                    for key, cid, n in zip(keys, cids, numbers, strict=True)
                )
                listing.writelines(b'{"Cid":"b%b","Type":"recursive"}\n' % k.lower() for k in keys)

    def _shuffled_pages(self) -> Iterator[list[int]]:
        """Yield all numbers, so that the names and the times are in no order either."""
        step = self.pins * 382 // 1000
        while math.gcd(step, self.pins) != 1:
            step += 1
        for start in range(0, self.pins, _PAGE_PINS):
            yield [n * step % self.pins for n in range(start, min(start + _PAGE_PINS, self.pins))]


def _cid(number: int) -> bytes:
    return _RAW_SHA256 + ((number + 1) * _FACTOR % _DIGESTS).to_bytes(32)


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
