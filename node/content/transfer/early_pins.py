"""Lets the holders of a tiny upload pin it while the uploading peer does, and not after the commit.

Kubo syncs its disk five times for a pin. On a slow disk, two pins in a row are most of a tiny upload's time.
An early pin is only a head start, and no upload depends on it. Invariants:

1. A holder pins early only on a managed Kubo, and only a CID that has no pin there. It tries once,
   for at most ``BATCH_S``.
2. ``UploadPins.keep`` makes the pin, as for an upload at this peer. If no commit follows, it is removed.
   So a holder with ``unpin_disable`` makes none.
3. The holder's report is still the only evidence, and it needs the committed pin.
"""

from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Final

import trio

from keys.peer_id import PeerID
from node.consensus import Consensus
from node.consensus.interface import pinset_of
from node.ipfs.daemon import IPFSDaemon
from node.rpc.asking import ask_all
from node.rpc.client import RpcClient
from node.rpc.codecs import CID, EMPTY
from node.rpc.remote_method import Method, RemoteMethod
from node.tracker.ownership.upload_pins import UploadPins
from node.work.queue import WorkQueue
from raft_over_libp2p.errors import RaftError

PIN_EARLY: Final = RemoteMethod("PinTracker", "PinEarly", CID, EMPTY, caches_missing=True)
COMMIT_WAIT_S: Final = 5.0
"""A holder keeps an early pin this long for its commit."""
_AT_ONCE: Final = 4
"""A holder makes at most this many early pins at once. The tracker pins other uploads after their commit."""
_POLL_S: Final = 0.05


class EarlyPins:
    """Asks for early pins, and makes those that other members ask for."""

    def __init__(
        self,
        consensus: Consensus,
        client: RpcClient,
        ipfs: IPFSDaemon,
        upload_pins: UploadPins | None,
    ) -> None:
        self._consensus = consensus
        self._client = client
        self._ipfs = ipfs
        self._upload_pins = upload_pins
        self._queue = WorkQueue[bytes]("early-pins", self._pin, max_keys=_AT_ONCE, at_once=_AT_ONCE)
        self.tasks = (self._queue,)

    def methods(self) -> dict[str, Method]:
        """Return the RPC method that other members call. It does not wait for the pin."""

        async def serve(_caller: PeerID, cid: bytes) -> None:
            if self._ipfs.is_managed and not self._ipfs.is_unpin_disabled:
                self._queue.add(cid)

        return PIN_EARLY.handler(serve)

    async def ask(self, holders: Sequence[PeerID], cid: bytes) -> None:
        """Tell ``holders``, which have the blocks, that a pin of ``cid`` follows. Failures do not matter."""
        upload_pins = self._upload_pins if self._ipfs.is_managed else None
        if upload_pins and len(upload_pins.holds.running) == 1:  # No other upload runs.
            call = partial(PIN_EARLY.call, self._client, argument=cid, timeout_s=COMMIT_WAIT_S)
            await ask_all([peer for peer in holders if peer != self._consensus.peer_id], call)

    async def _pin(self, cids: list[bytes]) -> None:
        [cid], upload_pins = cids, self._upload_pins
        if upload_pins is None:
            return

        async def try_once(_cid: bytes) -> bool:
            await upload_pins.pin_uploads(cids)
            return True  # Otherwise ``keep`` would insist, and could replace the operator's direct pin.

        with suppress(RaftError):  # The tracker's own attempt shows any error that lasts.
            if cid not in pinset_of(self._consensus):
                async with upload_pins.keep(cid, try_once):
                    with trio.move_on_after(COMMIT_WAIT_S):
                        while cid not in pinset_of(self._consensus):  # noqa: ASYNC110 - a poll
                            await trio.sleep(_POLL_S)
