"""A model of Kubo that has the content of each :func:`cid`, for tests that care only about pins."""

from collections.abc import AsyncIterator, Iterable
from contextlib import aclosing, asynccontextmanager

import trio

from node.ipfs.daemon import IPFSDaemon
from pinstate.cid import raw_sha256_cid
from tests.support.kubo.blocks import as_node, links_of
from tests.support.kubo.blockstore import MissingBlock
from tests.support.kubo.model import Answers, Request
from tests.support.kubo.scripted import ScriptedKubo
from tests.support.kubo.server import over_http

PEER_IDS = (
    "12D3KooWMouSYH5NswSHYzd2CaDBS7XPvHCyHswANCS2W24r74E6",
    "12D3KooWGeL3oCZrZwtpBA4VfA4hNCY1rj9wE92uMtbG5hF2fNdN",
)
_ROOM_BYTES = 10_000_000_000
MALFORMED = "pin: protobuf: (PBNode) invalid wireType, expected 2, got 7"
"""The error of a pin in ``unpinnable``."""
_BLOCKS: dict[bytes, bytes] = {}
"""The block of each CID that :func:`cid` has returned. An entry never changes, so tests can share it."""


def cid(name: object) -> bytes:
    """Return the CID of the raw block that consists of ``name``."""
    block = name if isinstance(name, bytes) else str(name).encode()
    _BLOCKS[made := raw_sha256_cid(block)] = block
    return made


class StockedKubo(ScriptedKubo):
    """A model in which one block stands for a whole DAG. A test sets the fields to give a DAG a fault."""

    def __init__(self, number: int = 0) -> None:
        super().__init__(number)
        self.max_bytes = self.limit_bytes = _ROOM_BYTES
        self.id, self.addresses = PEER_IDS[number], ["/ip4/10.0.0.1/tcp/4001"]
        self.progress_s, self.overhead_bytes = 0.5, 10
        self.missing: set[bytes] = set()
        """Roots that this daemon lacks, and nobody provides."""
        self.torn: set[bytes] = set()
        """Roots whose stored bytes do not match their hash."""
        self.incomplete: set[bytes] = set()
        """Roots of DAGs that lack a block. A pin waits until its root leaves this set."""
        self.unpinnable: set[bytes] = set()
        """Roots of DAGs with a malformed block. A pin of one fails with ``MALFORMED``."""
        self.pin_s = 0.0
        """How long a pin fetches blocks. While this is set, an offline pin fails."""
        self.pinning: list[bytes] = []
        """The roots of the running ``pin/add`` commands."""

    @property
    def is_full(self) -> bool:
        """Whether the disk refuses new blocks. Each pin writes a block, so all pins then fail."""
        return not self.max_bytes

    @is_full.setter
    def is_full(self, is_full: bool) -> None:
        self.max_bytes = 0 if is_full else _ROOM_BYTES

    def load_file(self, cid: bytes) -> bytes:
        if cid in self.missing:
            self.blocks.pop(cid, None)
        elif cid in _BLOCKS:
            self.blocks[cid] = b"a torn block" if cid in self.torn else _BLOCKS[cid]
        return super().load_file(cid)

    async def _add_pins(self, request: Request) -> Answers:
        if self.pin_s and request.flag("offline"):
            raise MissingBlock(request.cids[0])
        self.pinning += request.cids
        try:
            async with aclosing(super()._add_pins(request)) as answers:
                async for answer in answers:
                    yield answer
        finally:
            for root in request.cids:
                self.pinning.remove(root)

    async def _fetch_all(self, waiting: list[bytes], known: Iterable[bytes] = ()) -> Answers:
        roots, end = set(waiting), trio.current_time() + self.pin_s
        async with aclosing(super()._fetch_all(waiting, known)) as blocks:
            async for block in blocks:
                yield block
        for root in roots & self.unpinnable:
            links_of(as_node(root), b"\xff")
        while roots & self.incomplete or trio.current_time() < end:
            yield None
            await trio.sleep(self.progress_s)
            if not roots & self.incomplete:
                yield b""
        if self.is_full:
            yield None
            self._store(raw_sha256_cid(b"a leaf"), b"a leaf")


@asynccontextmanager
async def stocked_kubo(**config: object) -> AsyncIterator[tuple[StockedKubo, IPFSDaemon]]:
    """Yield a new daemon, and a client that reaches it over HTTP."""
    async with over_http(kubo := StockedKubo(), **config) as client:
        yield kubo, client
