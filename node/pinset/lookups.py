"""Looks pins up by CID in one version of a database, and remembers the latest answers.

The answers are in layers, newest first. The next version gets the same layers behind one with the changes
that made it. So an answer that a thread stores late also serves the next version. Layers are dropped
oldest first, so a change is never forgotten before an answer that it hides.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final, TypeAlias

from node.pinset import limits
from node.pinset.database import Version
from node.pinset.writer import Change

_Layer: TypeAlias = dict[bytes, bytes | None]
_QUERY: Final = """
    SELECT cid, crc, value FROM pins WHERE born <= ?1 AND cid IN ({0}) UNION ALL
    SELECT cid, crc, value FROM replaced WHERE born <= ?1 AND +died > ?1 AND cid IN ({0})
"""
_QUERIES: Final = {
    count: _QUERY.format(",".join(f"?{2 + n}" for n in range(count)))
    for count in range(1, limits.QUERY_CIDS + 1)
}


class Lookups:
    """A cache of lookups by CID, which any thread may use. The methods that read raise ``StorageError``."""

    def __init__(self, version: Version, layers: tuple[_Layer, ...] = ()) -> None:
        self.version = version
        self._layers = layers[: limits.LOOKUP_LAYERS] or ({},)
        self._added_bytes = 0

    def after(self, version: Version, changes: Iterable[Change]) -> Lookups:
        """Return the lookups for the next ``version``, which ``changes`` made."""
        return Lookups(version, ({change.cid: change.value for change in changes}, *self._layers))

    def get(self, cid: bytes) -> bytes | None:
        """Return the protobuf form of the pin of ``cid``, or None."""
        for layer in self._layers:
            if cid in layer:
                return layer[cid]
        return self._read([cid])[cid]

    def unknown(self, cids: Iterable[bytes]) -> list[bytes]:
        """Return those of ``cids`` for which :meth:`get` would read the database."""
        for layer in self._layers:
            cids = [cid for cid in cids if cid not in layer]
        return list(cids)

    def fetch(self, cids: Sequence[bytes]) -> None:
        """Read and cache the pins of ``cids``. A shared query costs much less than one query for each CID."""
        for start in range(0, len(cids), limits.QUERY_CIDS):
            self._read(cids[start : start + limits.QUERY_CIDS])

    def _read(self, cids: Sequence[bytes]) -> _Layer:
        database, found = self.version.database, dict.fromkeys(cids)
        if self._added_bytes > limits.LOOKUP_LAYER_BYTES:
            self._layers, self._added_bytes = ({}, *self._layers[: limits.LOOKUP_LAYERS - 1]), 0
        for cid, crc, value in database.read(_QUERIES[len(cids)], self.version.head.version, *cids):
            found[cid] = database.checked(cid, crc, value)
            self._added_bytes += len(value)
        self._added_bytes += len(cids) * limits.CHANGE_OVERHEAD_BYTES
        self._layers[0].update(found)
        return found
