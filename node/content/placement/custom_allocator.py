"""Lets a program's own allocator choose between the members that can hold content."""

import logging
from collections.abc import Callable, Sequence
from itertools import islice

from keys.peer_id import PeerID
from node.api.allocator import Allocator, Candidate
from node.content.placement.allocation import NotEnoughPeers
from node.content.placement.metric_store import MetricStore
from pinstate.pin import Pin

logger = logging.getLogger(__name__)


class CustomAllocator:
    """Describes the candidates to an ``Allocator``, and checks its choice."""

    def __init__(
        self, allocator: Allocator, monitor: MetricStore, name_of: Callable[[PeerID], str]
    ) -> None:
        self._allocator = allocator
        self._monitor = monitor
        self._name_of = name_of
        self._log_level = logging.WARNING

    def rank(self, pin: Pin, chosen: Sequence[bytes], others: Sequence[bytes]) -> list[bytes]:
        """Return those of ``others`` that the allocator accepts (``node.content.placement.allocation.Rank``).

        Raises:
            NotEnoughPeers: the allocator failed, or returned something that is no candidate.

        """
        peers = {str(PeerID(peer)): peer for peer in (*chosen, *others)}
        candidates = [self._describe(PeerID(p), is_holder=p in chosen) for p in peers.values()]
        try:
            accepted = list(islice(self._allocator(pin, candidates), len(peers)))
        except Exception as error:
            raise self._failure(
                f"the allocator failed: {type(error).__name__}: {error}", error
            ) from error
        if not all(isinstance(each, Candidate) and each.peer_id in peers for each in accepted):
            raise self._failure("the allocator must return some of the candidates that it got")
        ranked = dict.fromkeys(peers[candidate.peer_id] for candidate in accepted)
        return [peer for peer in ranked if peer not in chosen]

    def _failure(self, text: str, cause: Exception | None = None) -> NotEnoughPeers:
        """Log the first failure as a warning, so that the programmer sees its traceback."""
        logger.log(self._log_level, "%s", text, exc_info=cause)
        self._log_level = logging.DEBUG
        return NotEnoughPeers(text)

    def _describe(self, peer: PeerID, *, is_holder: bool) -> Candidate:
        latest = ((name, self._monitor.latest(name).get(peer)) for name in self._monitor.names())
        metrics = {name: metric for name, metric in latest if metric}
        free = metrics.get("freespace")
        return Candidate(
            peer_id=str(peer),
            peername=self._name_of(peer),
            tags={
                n.removeprefix("tag:"): m.value for n, m in metrics.items() if n.startswith("tag:")
            },
            free_bytes=free.weight if free else None,
            is_holder=is_holder,
        )
