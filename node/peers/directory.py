"""Knows the members of the cluster: their names, addresses, versions and IPFS daemons.

All members ask each other regularly. For that they pass ``_BRIEFLY`` to ``Cluster.ID``. The answer then costs
the IPFS daemon no request, and does not list the members.
"""

from __future__ import annotations

import math
import re
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, replace
from typing import TYPE_CHECKING, Final

import trio

from keys.peer_id import PeerID
from node import limits
from node.consensus.services import description_of
from node.errors import IPFSError
from node.ipfs.daemon import IPFSDaemon
from node.kubo.health import TOO_SLOW
from node.rpc.asking import ask_description, call_each
from node.rpc.client import RpcClient
from node.rpc.methods import CLUSTER_ID
from node.rpc.peer_description import IPFSDescription, PeerDescription
from node.rpc.remote_method import Method
from node.work.backoff import Backoff

if TYPE_CHECKING:
    from node.consensus import Consensus
    from node.swarm.addresses import SwarmAddresses


_PAUSES: Final = Backoff(1.0, 15.0)
"""Members that start at the same time cannot answer at once. The longest pause is the interval at which
IPFS Cluster's peers publish their metrics."""
_ASK_NAME_AGAIN_S: Final = 0.25
_WORD: Final = re.compile(r"`[^`]*`|[\w/]+")
_SINCE_RELEASE_0_4: Final = re.compile(r"0\.(?!1\.)")
"""Releases 0.1 to 0.3 all describe themselves as 0.1.0, and IPFS Cluster as 1.x."""
MAX_FORMER_NAMES: Final = 256
"""Removed members whose names are kept, because events still mention them."""


@dataclass(slots=True)
class _Turn:
    """When a member is asked next, and the pause after that."""

    due_at: float = -math.inf
    pause_s: float = _PAUSES.first_s


@dataclass(eq=False, repr=False)
class Directory:
    """Describes this peer and the members."""

    _consensus: Consensus
    _addresses: SwarmAddresses
    _client: RpcClient
    _ipfs: IPFSDaemon
    _: KW_ONLY
    peername: str
    version: str

    def __post_init__(self) -> None:
        self._latest: dict[PeerID, PeerDescription] = {}
        self._names: dict[PeerID, str] = {}
        """What each member or former member last called itself. The latest answer is last."""

    def methods(self) -> dict[str, Method]:
        """Return the handler of ``Cluster.ID``, which also serves requests for a brief description."""

        async def describe(caller: PeerID, is_brief: bool) -> PeerDescription:  # noqa: FBT001
            # A peer that was removed learns that from the list of members.
            if is_brief and caller in self._consensus.peers():
                return await self._describe_briefly(self._consensus.peer_id)
            return await self.describe_self()

        return CLUSTER_ID.handler(describe)

    async def keep_up_to_date(self) -> None:
        """Ask each member for its description from time to time, until cancelled.

        A member that is new to this peer is asked more often at first. The others are not: while many
        peers join, all members would ask each other every second.
        """
        turns: dict[PeerID, _Turn] = {}
        while True:
            turns = {peer: turns.get(peer) or _Turn() for peer in self._consensus.peers()}
            due = [peer for peer, turn in turns.items() if turn.due_at <= trio.current_time()]
            found = dict(zip(due, await call_each(self._describe_briefly, due), strict=True))
            self._latest = {peer: found.get(peer) or self.latest(peer) for peer in turns}
            for peer in due:
                turn = turns[peer]
                turn.due_at = trio.current_time() + turn.pause_s
                turn.pause_s = _PAUSES.after(turn.pause_s)
            await trio.sleep(_PAUSES.first_s)

    def ipfs_peers(self) -> list[PeerID] | None:
        """Return the members with an IPFS daemon, which can hold content.

        None means that the members were not asked yet.
        """
        if not self._latest:
            return None
        latest = self._latest
        return [peer for peer in self._consensus.peers() if peer in latest and latest[peer].ipfs.id]

    def latest(self, peer: PeerID) -> PeerDescription:
        """Return what ``peer`` answered when it was last asked; only its ID if it was not."""
        return self._latest.get(peer) or PeerDescription(id=str(peer))

    def keeps_uploads(self, peer: PeerID) -> bool:
        """Tell whether ``peer`` is known to keep a copy of each upload until the holders have pinned it."""
        version = self.latest(peer).version
        return version == self.version or bool(_SINCE_RELEASE_0_4.match(version))

    def may_have_go_member(self) -> bool:
        """Return False only if each other member is known to be a Python peer."""
        others = set(self._consensus.peers()) - {self._consensus.peer_id}
        return not all(map(self.keeps_uploads, others))

    def name_of(self, peer: PeerID) -> str:
        """Return the name of ``peer``, with the end of its ID if the name is not known or not unique."""
        members = self._consensus.peers()
        rivals = members if peer in members else (*members, *self._names, peer)
        names = {each: self._names.get(each, "") for each in rivals}
        names[self._consensus.peer_id] = self.peername
        name, end = names[peer], f"...{str(peer)[-6:]}"
        if not name:
            return end
        return name if list(names.values()).count(name) == 1 else f"{name} ({end})"

    def with_names(self, text: str) -> str:
        """Replace the IDs of members and former members in ``text`` with their names.

        An ID stays if it is part of a multiaddr, a path or a command in backticks.
        """
        peers = (self._consensus.peer_id, *self._consensus.peers(), *self._names)
        known = {str(peer): peer for peer in peers}
        return _WORD.sub(
            lambda word: self.name_of(known[word[0]]) if word[0] in known else word[0], text
        )

    def unnamed(self) -> list[PeerID]:
        """Return the other members that have not told their names yet.

        A peer that joins knows its leader before it knows the members.
        """
        own, leader = self._consensus.peer_id, self._consensus.raft.leader()
        peers = {*self._consensus.peers(), *([PeerID.parse(leader)] if leader else [])}
        return sorted(peer for peer in peers if peer != own and peer not in self._names)

    def names(self) -> dict[str, str]:
        """Return the known names of the other members, by their IDs."""
        members = self._consensus.peers()
        return {str(peer): self._names[peer] for peer in members if peer in self._names}

    def add_names(self, names: Mapping[str, str]) -> None:
        """Take missing names from the :meth:`names` of another member.

        A member that has been down since this peer started cannot tell its own name.
        """
        for peer in self.unnamed():
            if name := names.get(str(peer)):
                self._remember(peer, name)

    async def learn_names(self, peers: Iterable[PeerID]) -> None:
        """Ask ``peers`` until each has told its name. The caller limits the time."""

        async def learn(peer: PeerID) -> None:
            while peer not in self._names and (await self.describe_peer(peer)).error:  # noqa: ASYNC110
                await trio.sleep(_ASK_NAME_AGAIN_S)

        await call_each(learn, list(peers))

    async def describe_self(self) -> PeerDescription:
        """Return the description of this peer. Asks its IPFS daemon."""
        ipfs = await self._describe_ipfs(self._ipfs.identity)
        own = description_of(self._consensus, self._addresses, self.version)
        return replace(own, ipfs=ipfs, peername=self.peername)

    async def _describe_ipfs(
        self, identity: Callable[[], Awaitable[IPFSDescription]]
    ) -> IPFSDescription:
        with trio.move_on_after(limits.IPFS_PROBE_S):
            try:
                return await identity()
            except IPFSError as error:
                return IPFSDescription(error=str(error))
        return IPFSDescription(error=TOO_SLOW)

    async def _describe_briefly(self, peer: PeerID) -> PeerDescription:
        if peer != self._consensus.peer_id:
            # Only a member of this version is known to accept the argument.
            is_alike = self.latest(peer).version == self.version
            return await self._ask(peer, is_brief=is_alike)
        ipfs = await self._describe_ipfs(self._ipfs.recent.identity)
        return PeerDescription(
            id=str(peer),
            addresses=self._addresses.own_lines(),
            version=self.version,
            ipfs=ipfs,
            peername=self.peername,
        )

    async def describe_peer(self, peer: PeerID) -> PeerDescription:
        """Ask ``peer`` for its description. If it does not answer, the result has an ``error``."""
        if peer == self._consensus.peer_id:
            return await self.describe_self()
        return await self._ask(peer, is_brief=False)

    async def _ask(self, peer: PeerID, *, is_brief: bool) -> PeerDescription:
        found = await ask_description(self._client, peer, is_brief=is_brief)
        if found.peername or not found.error:
            self._remember(peer, found.peername)
        # A member that answered earlier keeps its name.
        return replace(found, peername=self._names.get(peer, ""))

    def _remember(self, peer: PeerID, name: str) -> None:
        self._names.pop(peer, None)
        self._names[peer] = name
        if len(self._names) > MAX_FORMER_NAMES:
            members = self._consensus.peers()
            for former in [each for each in self._names if each not in members][:-MAX_FORMER_NAMES]:
                del self._names[former]

    async def describe_peers(self) -> Sequence[PeerDescription]:
        """Return the descriptions of all members, sorted by ID, as :meth:`describe_peer` does."""
        peers = sorted(self._consensus.peers())
        self._latest = dict(zip(peers, await call_each(self.describe_peer, peers), strict=True))
        return list(self._latest.values())
