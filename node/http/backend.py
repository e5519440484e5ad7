"""The parts of the peer that the HTTP API uses."""

from __future__ import annotations

import time
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Final

from starlette.exceptions import HTTPException

from node.config.settings import APIConfig
from node.http.errors import APIError
from node.http.pin_options import cid_of, pin_options, timeout_of
from raft_over_libp2p.errors import NoState

if TYPE_CHECKING:
    from starlette.datastructures import QueryParams

    from node.account.space import SpaceAccount
    from node.consensus import Consensus
    from node.content.cluster_pins import ClusterPins
    from node.content.members.member_trackers import MemberTrackers
    from node.content.parts import ContentParts
    from node.content.placement.cordon import Cordon
    from node.content.placement.metric_store import MetricStore
    from node.content.transfer.reads import HeldBlocks
    from node.ipfs.daemon import IPFSDaemon
    from node.monitoring.overview import Overview
    from node.monitoring.raft_monitor import RaftMonitor
    from node.monitoring.watches import Watches
    from node.monitoring.write_history import WriteHistory
    from node.peers.directory import Directory
    from node.peers.transfer import LeadershipTransfer
    from node.rpc.client import RpcClient
    from node.tracker.interface import PinTracker
    from node.tracker.ownership.owned_pins import OwnedPins
    from pinstate.pin import Pin

_REMOVED: Final = (
    "this peer was removed from its cluster, so its pinset is outdated. Ask a member, or run "
    "`raft-node peers add` on one"
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Backend:
    """One peer, as the handlers of requests see it."""

    consensus: Consensus
    directory: Directory
    leadership: LeadershipTransfer
    rpc: RpcClient
    pins: ClusterPins
    content: ContentParts
    trackers: MemberTrackers
    tracker: PinTracker
    owned_pins: OwnedPins | None
    """None if a program stores the content with its own tracker."""
    cordon: Cordon
    ipfs: IPFSDaemon
    account: SpaceAccount
    held_blocks: HeldBlocks
    monitor: MetricStore
    overview: Overview
    watches: Watches
    history: WriteHistory
    config: APIConfig
    scratch_folder: Path
    """Takes temporary files that can be as large as the pinset."""
    raft_monitor: RaftMonitor

    async def pin_options(self, query: QueryParams, timeout_s: float | None = None) -> Pin:
        """Return the options in ``query``, with an expiry that does not depend on this peer's clock.

        ``timeout_s`` replaces the time limit in ``query``. Raises ``APIError`` or ``RaftError``.
        """
        defaults = self.config.replication
        # The time 0 checks all that needs no clock, so a malformed request waits for no member.
        options = pin_options(query, defaults=defaults, now_ns=0)
        if options.expire_at is None:
            return options.replace(timestamp=time.time_ns())
        timeout_s = self.timeout_of(query) if timeout_s is None else timeout_s
        given_ns = options.expire_at if query.get("expire-at") else 0
        now_ns = await self.pins.time_for_expiry(given_ns, timeout_s=timeout_s)
        return pin_options(query, defaults=defaults, now_ns=now_ns)

    def timeout_of(self, query: QueryParams) -> float:
        """Return the time limit in ``query``, or else that of this API, in seconds."""
        return timeout_of(query, self.config.operation_timeout_s)

    async def resolve(self, path: str) -> bytes:
        """Return the CID of ``path``: a CID, ``ipfs/<CID>/a/b`` or ``ipns/<name>``."""
        namespace, slash, rest = path.rstrip("/").partition("/")
        if not slash:
            return cid_of(namespace)
        if namespace not in {"ipfs", "ipns", "ipld"}:
            raise HTTPException(404)
        if namespace != "ipns" and "/" not in rest:
            return cid_of(rest)  # This works without an IPFS daemon.
        return await self.ipfs.resolve(f"/{namespace}/{rest}")

    def check_not_removed(self) -> None:
        """Raise ``APIError`` if this peer was removed, so that its pinset is not the cluster's any more."""
        # A new member has a leader before it reads its own addition in the log.
        if self.consensus.raft.leader() is not None or not (members := self.consensus.peers()):
            return
        own = self.consensus.peer_id
        # A peer that was down at its removal lacks that entry, but the members tell whom they list.
        lists = [self.directory.latest(peer).cluster_peers for peer in members if peer != own]
        denials = sum(bool(listed) and str(own) not in listed for listed in lists)
        if own not in members or denials > len(lists) / 2:
            raise APIError(503, _REMOVED)

    async def reach_consistency(self, query: QueryParams, *, default: str) -> str:
        """Wait until this peer's pinset has the consistency that ``query`` asks for, and return its name."""
        consistency = query.get("consistency", default)
        if consistency not in {"local", "linearizable"}:
            raise APIError(400, f"consistency is local or linearizable, not {consistency[:40]!r}")
        if query.get("consistency") != "local":
            self.check_not_removed()
        if consistency == "linearizable":
            with suppress(NoState):  # A cluster without pins has a pinset and a snapshot, too.
                await self.consensus.linearizable_state(timeout_s=self.timeout_of(query))
        return consistency
