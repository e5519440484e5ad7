"""A `Cluster` whose primitives answer from memory, on a clock that only sleeping advances."""

from collections.abc import Callable
from dataclasses import dataclass, field

from node.api.cluster import Cluster
from node.api.errors import NotFound
from node.api.results import PeerStatus, PinStatus
from pinstate.cid import parse_cid
from pinstate.pin import Pin

CID = "QmUNLLsPACCz1vLxQVkXqqLX5R1X345qqfHbsf67hvA3Nn"


def status_of(*states: str, error: str = "") -> PinStatus:
    peers = {f"peer-{i}": PeerStatus(status=state, error=error) for i, state in enumerate(states)}
    return PinStatus(cid=CID, peers=peers)


@dataclass
class MemoryCluster(Cluster):
    poll: Callable[[], PinStatus] = lambda: status_of("pinned")
    read_error: Exception | None = None
    applied_at_s: float = 0.0
    earlier: Pin | None = None
    """What the peer lists until ``applied_at_s``."""
    clock_s: float = 0.0
    stored: dict[str, Pin] = field(default_factory=dict)
    calls: list[tuple[object, ...]] = field(default_factory=list)
    uploaded: bytes = b""
    piece_s: float = 0.0

    async def _pin(self, path, query, timeout_s):
        self.calls.append((path, query, timeout_s))
        minimum = int(query.get("replication-min", -1))
        maximum = int(query.get("replication-max", -1))
        self.stored[CID] = Pin.of(
            parse_cid(CID), replication_factor_min=minimum, replication_factor_max=maximum
        )
        return self.stored[CID]

    async def _unpin(self, path, timeout_s, *, force=False):
        return self.stored.pop(path)

    async def _add(self, path, query, body, timeout_s):
        async for piece in body:
            self.uploaded += piece
            self.clock_s += self.piece_s
        return [{"cid": (await self._pin(CID, query, timeout_s)).cid_text}]

    async def _get(self, cid, query, timeout_s):
        self.calls.append((cid, query, timeout_s))
        if self.read_error:
            raise self.read_error
        pin = self.earlier if self.clock_s < self.applied_at_s else self.stored.get(cid)
        if pin is None:
            raise NotFound("no such pin")
        return pin

    async def _pins(self, query, timeout_s):
        for cid in self.stored:
            yield await self._get(cid, query, timeout_s)

    async def _search(self, query, timeout_s):
        await self._record(query, timeout_s)

    async def _status(self, cid, timeout_s, *, with_size=False):
        if self.read_error:
            raise self.read_error
        return self.poll()

    async def _statuses(self, wanted, timeout_s):
        yield await self._status(CID, timeout_s)

    async def _record(self, *arguments):
        self.calls.append(arguments)

    _peers = _add_peer = _remove_peer = _set_vote = _transfer_leadership = _watch = _record

    def _now(self):
        return self.clock_s

    async def _sleep(self, seconds):
        self.clock_s += seconds

    async def _run_blocking(self, call):
        return call()
