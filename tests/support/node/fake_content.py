"""What RPC methods about content ask: a tracker, an IPFS daemon and a directory, all in one fake."""

from collections.abc import AsyncIterator
from contextlib import nullcontext
from dataclasses import dataclass, field
from functools import cached_property

import trio

from keys.identity import Identity
from keys.peer_id import PeerID
from node.account.space import SpaceAccount
from node.content.members.go_services import ContentServices
from node.ipfs.blocks import RemovedBlock, RepoStat
from node.ipfs.commands import Activity
from node.ipfs.pin_gate import PinGate
from node.rpc.peer_description import PeerDescription
from node.tracker.interface import PinInfo, TrackerStatus

OWN = Identity(bytes([2]) * 32).peer_id


@dataclass
class FakeContent:
    """Answers with what its fields say."""

    activity: Activity = field(default_factory=Activity)
    statuses: list[PinInfo] = field(default_factory=list)
    descriptions: list[PeerDescription] = field(
        default_factory=lambda: [PeerDescription(id=str(OWN))]
    )
    """Of all members, this peer first."""
    stat: RepoStat = field(default_factory=lambda: RepoStat(size_bytes=1, max_bytes=2))
    removed: tuple[RemovedBlock, ...] = ()
    ipfs_peers: list[PeerID] = field(default_factory=list)
    wanted: list[TrackerStatus | None] = field(default_factory=list)
    """The filters of ``status_all``."""
    blocks: list[tuple[bytes, bytes]] = field(default_factory=list)
    """The stored blocks, each with its CID."""
    account: SpaceAccount = field(default_factory=lambda: SpaceAccount(is_enforced=False))

    @cached_property
    def gate(self) -> PinGate:
        return PinGate(trio.lowlevel.checkpoint, upload_wait_s=1)

    def durably(self) -> nullcontext[None]:
        return nullcontext()

    def services(self) -> ContentServices:
        return ContentServices(self, self, self, self)  # type: ignore[arg-type]

    async def status(self, cid: bytes) -> PinInfo:
        for info in self.statuses:
            if info.cid == cid:
                return info
        return PinInfo(cid=cid, status=TrackerStatus.UNPINNED, since=0, peer=OWN)

    recover = status

    async def status_all(self, wanted: TrackerStatus | None = None) -> AsyncIterator[PinInfo]:
        self.wanted.append(wanted)
        for info in self.statuses:
            yield info

    async def recover_all(self) -> AsyncIterator[PinInfo]:
        for info in self.statuses:
            yield info

    async def repo_stat(self) -> RepoStat:
        return self.stat

    async def collect_garbage(self) -> AsyncIterator[RemovedBlock]:
        for block in self.removed:
            yield block

    async def absent_among(self, cids: list[bytes]) -> set[bytes]:
        return set(cids) - {cid for cid, _ in self.blocks}

    async def swarm_peers(self) -> list[PeerID]:
        return self.ipfs_peers

    async def put_blocks(self, blocks: list[tuple[bytes, bytes]]) -> None:
        self.blocks += blocks

    def latest(self, peer: PeerID) -> PeerDescription:
        return PeerDescription(id=str(peer))

    def keeps_uploads(self, peer: PeerID) -> bool:
        return False

    def may_have_go_member(self) -> bool:
        return False

    async def describe_self(self) -> PeerDescription:
        return self.descriptions[0]

    async def describe_peers(self) -> list[PeerDescription]:
        return self.descriptions
