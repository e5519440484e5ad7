"""Collects the garbage of the members' IPFS daemons, and destroys nothing that is pinned.

The member that gets the request decides for all, with one survey. Invariants:

1. It decides with a pinset that has every write that was acknowledged before the request.
2. The holders first retry their lost and failed pins, and verify their copies for a limited time.
3. This module only gathers facts. ``node.space.collection_rules`` decides whether they allow a collection.
4. Memory is bounded: see ``MAX_EXPOSED_PINS`` and ``MAX_RESTORING_PINS``.

With ``force``, lost pins are still restored if that is possible. In any case, each member protects its own
running pins and uploads: see ``GarbageCollection.pins_paused``.

An *unattended* collection keeps all invariants but the second. Nobody retries a failed pin for it, and only
the collecting member verifies its copies. The survey still restores lost pins.
"""

import logging
import math
from collections import Counter
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from contextlib import aclosing, asynccontextmanager, suppress
from dataclasses import dataclass, field, replace
from typing import Final

import trio

from keys.peer_id import PeerID
from node import limits
from node.account.space import SpaceAccount
from node.consensus import Consensus
from node.consensus.interface import pinset_of
from node.consensus.loading import until_loaded
from node.content.members.holders import Holders
from node.content.members.member_trackers import MemberTrackers
from node.content.placement.copy_rules import as_holder_of, is_without_ipfs, with_failure_shown
from node.content.status.survey_result import Survey
from node.content.status.surveyor import Surveyor
from node.errors import Cause, IPFSError
from node.ipfs.awaited_pins import AWAITED_S, Upload
from node.ipfs.blocks import RemovedBlock
from node.ipfs.daemon import IPFSDaemon
from node.ipfs.pin_gate import DaemonBusy
from node.ipfs.repo_info import REFUSED, REPO_GC, REPO_GC_UNLESS, PeerGarbage, Refusal
from node.peers.directory import Directory
from node.pinset.holders import is_holder
from node.pinset.stored_state import look_up, pages_of, reading
from node.rpc.asking import ask_all
from node.rpc.client import RpcClient
from node.rpc.errors import MethodMissing, causes_of, reason_of
from node.rpc.iteration import closing
from node.rpc.limits import MAX_LISTED_GARBAGE
from node.rpc.streaming import StreamingMethod
from node.space.collection_rules import Facts, Obstacle, Reason, Risk, obstacle_to, risk_of
from node.tracker.interface import PinInfo, TellsStatuses, TrackerStatus
from node.tracker.verification import Finding
from node.work.backoff import Backoff
from node.work.batches import batched
from pinstate.pin import Pin, PinType
from pinstate.pin_protobuf import decode_pin
from raft_over_libp2p.errors import RaftError

logger = logging.getLogger(__name__)

UNLISTED: Final = " more blocks are not listed"
"""The suffix of the last item in a truncated list of removed blocks. That item does not report a failure."""
VERIFY_S: Final = 10.0
"""For the holders to verify their copies. Later copies count as their last verification found them."""
SETTLE_S: Final = 10.0
"""The wait for unfinished pins ends when none of them has been stored for this time."""
RESTORE_S: Final = 120.0
"""That wait ends after this time in any case."""
MAX_EXPOSED_PINS: Final = 1000
MAX_RESTORING_PINS: Final = 256
"""Of the pins that one member has yet to restore, the first ones stand for all."""
LAST_SETTLE_S: Final = 2.0
"""An unattended collection surveys again after a longer wait, and then waits only this long."""
COMMIT_S: Final = 2.0
"""For the pin that follows pushed blocks to be committed. A later pin gets its blocks again."""
GO_COMMIT_S: Final = 30.0
"""How long other uploads are held for the pin of an upload through Go. Then the collection is put off."""
VERIFIED_GAP_S: Final = 60.0
"""The verification of a large copy outlasts an attempt to collect. So it counts for the following attempts,
until this peer has collected, or has not asked for this time."""
GAP_S: Final = 5.0
"""How long a member looks for a moment in which none of its unfinished pins has blocks."""
_GAP_POLL_S: Final = 0.01
_BATCH_PINS: Final = 32
_PAUSES: Final = Backoff(0.1, 2.0)


@dataclass(slots=True)
class _Risks:
    """What one survey has found."""

    by_cid: dict[bytes, Risk] = field(default_factory=dict)
    failures: dict[PeerID, str] = field(default_factory=dict)
    """Why members did not tell which pins they lack."""
    without_ipfs: set[PeerID] = field(default_factory=set)
    has_more_exposed: bool = False
    has_more_restoring: bool = False
    error: RaftError | None = None
    """Why there was no survey."""
    others_until: float = -math.inf
    """Until when copies are verified for the pins that wait for room on other members."""

    def facts(self, peer: PeerID, *, is_forced: bool = False) -> Facts:
        """Return the findings that concern a collection on ``peer``."""
        return Facts(
            is_forced=is_forced,
            survey_error=self.error,
            has_daemon=peer not in self.without_ipfs,
            failure=self.failures.get(peer, ""),
            risks={cid: risk for cid, risk in self.by_cid.items() if peer in risk.members},
            has_more_exposed=self.has_more_exposed,
        )


@dataclass(eq=False, repr=False)
class GarbageCollection:
    """The cluster's garbage collection."""

    _consensus: Consensus
    _directory: Directory
    _client: RpcClient
    _ipfs: IPFSDaemon
    _account: SpaceAccount
    _surveyor: Surveyor
    _trackers: MemberTrackers

    def __post_init__(self) -> None:
        self._verified_from = self._verified_at = -math.inf

    async def collect(self, *, is_local: bool = False, force: bool = False) -> list[PeerGarbage]:
        """Have all members, or only this peer, delete the blocks that no pin needs.

        Returns a result for each member. It has an error if the member failed, or is a ``Refusal``.
        """
        members = [self._consensus.peer_id] if is_local else self._consensus.peers()
        try:
            risks = await self._prepare(is_local=is_local, verifies=not force)
        except RaftError as error:
            risks = _Risks(error=error)

        def failure(peer: PeerID, error: Exception) -> PeerGarbage:
            has_nothing = isinstance(error, MethodMissing) or Cause.NO_DAEMON in causes_of(error)
            return self._result(
                peer, error="" if has_nothing and not is_local else reason_of(error)
            )

        found = await ask_all(
            sorted(members), lambda peer: self._collect(peer, risks.facts(peer, is_forced=force))
        )
        return [
            failure(p, each) if isinstance(each, Exception) else each for p, each in found.items()
        ]

    async def collect_unattended(self, patience_s: float) -> PeerGarbage:
        """Collect on this peer. New uploads wait meanwhile, also those that send blocks to this peer.

        Running uploads and this peer's unfinished pins get ``patience_s``. Exposed pins may never be stored,
        so they get only ``SETTLE_S``. Raises ``RaftError`` and ``IPFSError``.
        """
        own, until = self._consensus.peer_id, trio.current_time() + patience_s
        async with self._ipfs.gate.uploads_held(patience_s=patience_s, commit_s=COMMIT_S):
            while self._go_uploads():
                if obstacle := obstacle_to(Facts(late_upload=self.late_upload())):
                    return self._refusal(own, obstacle)
                await trio.sleep(_PAUSES.first_s)
            await self._consensus.wait_for_sync(timeout_s=limits.TRACKER_SYNC_S)
            surveyed_at = trio.current_time()
            risks = await self._find_risks(surveyed_at + SETTLE_S, settle_s=SETTLE_S, member=own)
            if not any(risk.is_exposed for risk in risks.by_cid.values()):
                await self._settle(risks, until, patience_s)
            is_refused = obstacle_to(Facts(risks=risks.facts(own).risks))
            if not is_refused and trio.current_time() > surveyed_at + LAST_SETTLE_S:
                # Meanwhile a user may have pinned content of which only this daemon has the blocks.
                await self._consensus.wait_for_sync(timeout_s=limits.TRACKER_SYNC_S)
                until = trio.current_time() + LAST_SETTLE_S
                risks = await self._find_risks(until, settle_s=LAST_SETTLE_S, member=own)
            return await self._collect(own, risks.facts(own))

    def late_upload(self) -> str:
        """Describe an upload through Go that has had no pin for ``GO_COMMIT_S``, or return nothing."""
        for sender, _, ended_at in self._go_uploads():
            if trio.current_time() >= ended_at + GO_COMMIT_S:
                return (
                    f"an upload through {self._directory.name_of(sender)} has no pin yet; "
                    f"its blocks are kept for up to {AWAITED_S / 60:g} minutes"
                )
        return ""

    def _go_uploads(self) -> list[Upload]:
        # The version of a Python member may have been unknown when it sent its blocks.
        uploads = self._ipfs.gate.awaited_pins.uploads()
        return [upload for upload in uploads if not self._directory.keeps_uploads(upload.sender)]

    async def verify_own_copies(self) -> None:
        """Verify the copies that show no error, for ``VERIFY_S``. Raises ``RaftError`` and ``IPFSError``."""
        await self._consensus.wait_for_sync(timeout_s=limits.TRACKER_SYNC_S)
        with trio.move_on_after(VERIFY_S), suppress(trio.TooSlowError):
            await self._verify(self._consensus.peer_id, spares_failed=True)

    async def still_blocking(self, pins: Mapping[bytes, str]) -> dict[bytes, str]:
        """Return the ``pins`` of this peer's ``Refusal``, without the first ones whose risk has ended.

        This asks only about single pins, and stops at the first batch that has a risk.
        """
        left = dict(pins)
        for batch in batched(pins, _BATCH_PINS):
            risks = await self._ask(batch, _Risks())
            found = {r.pin.cid: r.reason for r in risks if self._consensus.peer_id in r.members}
            ended = [cid for cid in batch if found.get(cid) != pins[cid]]
            for cid in ended:
                del left[cid]
            if len(ended) < len(batch):
                break
        return left

    # -- finding the risks

    async def _prepare(self, *, is_local: bool, verifies: bool) -> _Risks:
        """Restore what can be restored, and return the remaining risks. Raises ``RaftError``."""
        await self._consensus.wait_for_sync(timeout_s=limits.TRACKER_SYNC_S)
        recovery = await self._surveyor.recover(is_local=is_local)
        await recovery.table.aclose()
        with trio.move_on_after(VERIFY_S):
            await ask_all(self._consensus.peers() if verifies else (), self._verify)
        return await self._find_risks(trio.current_time() + RESTORE_S, settle_s=SETTLE_S)

    async def _find_risks(
        self, until: float, *, settle_s: float, member: PeerID | None = None
    ) -> _Risks:
        """Return the risks that remain after a wait. With ``member``, only that one is to collect."""
        while True:
            risks = await self._survey(others_until=-math.inf if member else until)
            if member:
                risks.by_cid = {c: r for c, r in risks.by_cid.items() if member in r.members}
            count = len(risks.by_cid)
            await self._settle(risks, until, settle_s)
            has_more = risks.has_more_exposed or risks.has_more_restoring
            if not has_more or len(risks.by_cid) == count:
                return risks

    async def _verify(self, peer: PeerID, *, spares_failed: bool = False) -> None:
        """Have ``peer`` verify its copies. Its statuses then show the damage that it cannot heal."""
        began = trio.current_time()
        async for page in pages_of(pinset_of(self._consensus)):
            pins = (decode_pin(value, cid) for cid, value in page)
            cids = [p.cid for p in pins if p.type != PinType.META and is_holder(peer, p)]
            if spares_failed:  # A request to verify a damaged copy ends the pause of its healing.
                asking = self._trackers.status_pages(peer, cids, timeout_s=limits.STATUS_S)
                infos = [info async for some in asking for info in some]
                cids = [info.cid for info in infos if info.status is TrackerStatus.PINNED]
            # This call raises if the member is down, so it is not asked about the other pages.
            found = await self._trackers.verify(peer, dict.fromkeys(cids, began))
            if any(result.finding is Finding.UNSUPPORTED for result in found.values()):
                return
            pending = [cid for cid in cids if found[cid].finding is Finding.PENDING]
            async for _ in self._trackers.verifications({peer: pending}, began):
                pass

    async def _survey(self, *, others_until: float) -> _Risks:
        survey = await self._surveyor.unusual(is_fresh=True)
        async with aclosing(survey.table):
            risks = _Risks(
                failures={m.peer: m.failure for m in survey.members if m.failure},
                without_ipfs={m.peer for m in survey.members if not m.has_ipfs},
                others_until=others_until,
            )
            exposed_count, restoring = 0, Counter[tuple[PeerID, bool]]()
            async for batch in reading(survey.state, batched(self._suspects(survey), _BATCH_PINS)):
                found = [risk for risk in batch if risk and not risk.is_exposed]
                found = await self._spare_waiting(found, risks)
                found += await self._ask([r.pin.cid for r in batch if r and r.is_exposed], risks)
                for risk in found:
                    # Pins that wait for room must not take the places of those that are being fetched.
                    lanes = [(peer, peer in risk.without_room) for peer in risk.members]
                    restoring.update(() if risk.is_exposed else lanes)
                    exposed_count += risk.is_exposed
                    if risk.is_exposed or any(
                        restoring[lane] <= MAX_RESTORING_PINS for lane in lanes
                    ):
                        risks.by_cid[risk.pin.cid] = risk
                    else:
                        risks.has_more_restoring |= bool(risk.members)
                if exposed_count > MAX_EXPOSED_PINS:
                    risks.has_more_exposed = True
                    break
        return risks

    def _suspects(self, survey: Survey) -> Iterator[Risk | None]:
        """Yield the risks that remain if only proven silence counts, and None for other pins."""
        proven = {m.peer for m in survey.members if m.is_proven and not m.failure}
        has_storage = any(member.has_ipfs for member in survey.members)

        def told_risk(pin: Pin, infos: Mapping[PeerID, PinInfo]) -> Risk | None:
            told = {
                peer: info
                for peer, info in infos.items()
                if peer in proven or info.status is not TrackerStatus.PINNED
            }
            return risk_of(pin, told, self._consensus.peers())

        for info in survey.reported():
            yield told_risk(info.pin, info.peers) if info.cid in survey.state else None
        if has_storage and len(proven) == len(survey.members):
            return
        for page in survey.state.pages():
            for cid, value in page:
                pin = decode_pin(value, cid)
                has_copy = any(
                    m.peer in proven and m.has_ipfs and is_holder(m.peer, pin)
                    for m in survey.members
                )
                is_known = has_copy or survey.table.get(cid)
                yield None if is_known else told_risk(pin, {})

    async def _ask(self, cids: Sequence[bytes], risks: _Risks) -> list[Risk]:
        """Ask the holders about the current pins of a batch of ``cids``, and return the risks."""
        await until_loaded(self._consensus, cids)
        await look_up(pinset_of(self._consensus), cids)
        pins = {cid: pin for cid in cids if (pin := pinset_of(self._consensus).get(cid))}
        infos: dict[bytes, dict[PeerID, PinInfo]] = {cid: {} for cid in pins}

        async def ask(peer: PeerID) -> None:
            held = [cid for cid, pin in pins.items() if is_holder(peer, pin)]
            async for page in self._trackers.status_pages(peer, held, timeout_s=limits.STATUS_S):
                for report in page:
                    info = as_holder_of(pins[report.cid], with_failure_shown(report))
                    infos[info.cid][peer] = info
                    if info.status is TrackerStatus.CLUSTER_ERROR or is_without_ipfs(info):
                        risks.failures[peer] = info.error or "it cannot tell which pins it has"

        asked = [peer for peer in self._consensus.peers() if peer not in risks.failures]
        for peer, error in (await ask_all(asked, ask)).items():
            if error is not None:
                risks.failures[peer] = reason_of(error) or type(error).__name__
        members = self._consensus.peers()
        found = [risk for cid, pin in pins.items() if (risk := risk_of(pin, infos[cid], members))]
        return await self._spare_waiting(found, risks)

    async def _spare_waiting(self, found: list[Risk], risks: _Risks) -> list[Risk]:
        """Return ``found`` without the members that wait for room, and whose blocks no pin relies on."""
        own, now = self._consensus.peer_id, trio.current_time()
        # A small member may wait for most of the pinset. Only the pins that it has begun cost a verification.
        if here := [risk.pin.cid for risk in found if own in risk.without_room]:
            with suppress(IPFSError):
                absent = await self._ipfs.absent_among(here)
                found = [r.sparing([own]) if r.pin.cid in absent else r for r in found]
        served = set(self._consensus.peers()) if now < risks.others_until else {own}
        if pins := [risk.pin for risk in found if risk.without_room & served]:
            if now > self._verified_at + VERIFIED_GAP_S:
                self._verified_from = now
            self._verified_at = now
            began = {pin.cid: self._verified_from for pin in pins}
            holders = Holders(self._consensus, self._trackers)
            whole = await holders.verified(pins, began, needed=lambda _pin: 1)
            found = [r.sparing(r.members) if whole.get(r.pin.cid) else r for r in found]
        return [risk for risk in found if risk.members or risk.is_exposed]

    async def _settle(self, risks: _Risks, until: float, settle_s: float) -> None:
        """Wait while the ``risks`` get fewer, with at most ``settle_s`` between two changes."""
        pauses, progress_at = iter(_PAUSES), trio.current_time()
        while risks.by_cid and trio.current_time() < min(until, progress_at + settle_s):
            await trio.sleep(next(pauses))
            cids, left = list(risks.by_cid), []
            for batch in batched(cids, _BATCH_PINS):
                left += await self._ask(batch, risks)
            if len(left) < len(cids):
                progress_at = trio.current_time()
            risks.by_cid = {risk.pin.cid: risk for risk in left}

    # -- collecting

    async def _collect(self, peer: PeerID, facts: Facts) -> PeerGarbage:
        """Have ``peer`` collect, unless ``facts`` or its blocks forbid it. Raises one of ``CALL_FAILED``."""
        if obstacle := obstacle_to(facts):
            return self._refusal(peer, obstacle)
        # Only the member can tell which root blocks it has, and a block can arrive at any time. So the
        # member gets the roots as a condition, which it checks while its pins are paused.
        result = await self._collect_unless(peer, [] if facts.is_forced else list(facts.risks))
        if isinstance(result, PeerGarbage):
            return replace(result, peer=peer)
        if obstacle := obstacle_to(replace(facts, present=set(result))):
            return self._refusal(peer, obstacle)
        raise IPFSError("nothing was collected: the member named no block that it was asked about")

    async def _collect_unless(self, peer: PeerID, cids: list[bytes]) -> PeerGarbage | list[bytes]:
        """Return those of the blocks ``cids`` that ``peer`` may have. If there is none, it collects."""
        if peer == self._consensus.peer_id:
            return await self._collect_here_unless(cids)
        timeout_s = max(limits.GARBAGE_COLLECTION_S, self._ipfs.repogc_timeout_s)
        try:
            return await REPO_GC_UNLESS.call(self._client, peer, cids, timeout_s=timeout_s)
        except MethodMissing:
            return cids or await REPO_GC.call(self._client, peer, None, timeout_s=timeout_s)

    async def _collect_here_unless(self, cids: list[bytes]) -> PeerGarbage | list[bytes]:
        if present := await self._present_among(cids):  # This refusal pauses no pin.
            return present
        own = self._consensus.peer_id
        try:
            async with self.pins_paused():
                if present := await self._present_among(cids):
                    return present
                return self._result(own, removed=await self._remove_garbage())
        except DaemonBusy as error:
            peername = self._directory.latest(own).peername
            return Refusal(peer=own, peername=peername, error=f"{REFUSED} {error}")

    async def _remove_garbage(self) -> list[RemovedBlock]:
        """Collect, and measure what is left. The caller pauses pins and uploads, which would add to it."""
        ipfs, account, before_bytes = self._ipfs, self._account, self._ipfs.activity.block_bytes
        self._verified_at = -math.inf
        with account.garbage.collecting():
            removed = await removed_blocks(ipfs)
        if account.is_enforced:  # Another Kubo may need minutes to tell its size.
            await ipfs.repo_stat()
        pushed_bytes = ipfs.activity.block_bytes - before_bytes  # `ipfs gc` holds no push.
        account.garbage.note_collected(account.size_bytes - pushed_bytes)
        return removed

    @asynccontextmanager
    async def pins_paused(self) -> AsyncIterator[None]:
        """Pause this peer's pins and uploads during the block, which may remove any unpinned block.

        The retry of a failed pin is no obstacle. Otherwise one incomplete pin could keep a disk full.
        If any other unfinished pin already has its root block, a collection could delete that block. This
        method then resumes the pins and pauses them again later, for up to ``GAP_S``. Without these further
        attempts, a steady stream of pins would prevent every collection.

        Raises:
            DaemonBusy: the gate does not close, or the daemon has the root block of a paused pin.

        """
        gate, tracker, until = self._ipfs.gate, self._trackers.own_tracker, math.inf
        while True:
            async with gate.closed(waits_for_uploads=True):
                failed = {info.cid for info in tracker.pinning if info.error}
                begun = await self._present_among([c for c in gate.unfinished if c not in failed])
                if not (obstacle := obstacle_to(Facts(begun=begun))):
                    yield
                    return
            until = min(until, trio.current_time() + GAP_S)
            with trio.move_on_at(until):
                while not set(begun).isdisjoint(gate.unfinished):
                    if isinstance(tracker, TellsStatuses):
                        tracker.hurry(begun[:_BATCH_PINS])
                    await trio.sleep(_GAP_POLL_S)
            if trio.current_time() >= until:
                raise DaemonBusy(
                    f"{obstacle.text}; try again when that pin is stored, has failed or is removed"
                )

    async def _present_among(self, cids: list[bytes]) -> list[bytes]:
        absent = await self._ipfs.absent_among(cids)
        return [cid for cid in cids if cid not in absent]

    def _result(
        self, peer: PeerID, *, removed: Sequence[RemovedBlock] = (), error: str = ""
    ) -> PeerGarbage:
        peername = self._directory.latest(peer).peername
        return PeerGarbage(peer=peer, peername=peername, removed=removed, error=error)

    def _refusal(self, peer: PeerID, obstacle: Obstacle) -> PeerGarbage:
        """Return the result of a member that may not collect. Raise ``IPFSError`` if it has no daemon."""
        if obstacle.reason is Reason.NO_DAEMON:
            raise IPFSError("this peer has no IPFS daemon", Cause.NO_DAEMON)
        if obstacle.reason is Reason.SILENT_MEMBER:
            return self._result(peer, error=f"nothing was collected: {obstacle.text}")
        peername = self._directory.latest(peer).peername
        error = f"{REFUSED} {obstacle.text}; `raft-node ipfs gc --force` collects anyway"
        logger.warning("garbage collection on %s: %s", peername or peer, error)
        return Refusal(peer=peer, peername=peername, error=error, pins=obstacle.pins)

    # -- calls of other members

    def streams(self) -> dict[str, StreamingMethod]:
        """Return the RPC methods. They have one argument and one reply, but may take minutes."""
        local = REPO_GC.stream_handler(self._serve_local)
        return local | REPO_GC_UNLESS.stream_handler(self._serve_unless)

    async def _serve_local(self, _: None) -> AsyncIterator[PeerGarbage]:
        own = await self._directory.describe_self()
        [garbage] = await self.collect(is_local=True)
        yield replace(garbage, peername=own.peername)

    async def _serve_unless(self, cids: list[bytes]) -> AsyncIterator[PeerGarbage | list[bytes]]:
        yield await self._collect_here_unless(cids)


async def removed_blocks(ipfs: IPFSDaemon) -> list[RemovedBlock]:
    """Collect the garbage of ``ipfs``, and return at most ``MAX_LISTED_GARBAGE`` removed blocks.

    If there are more, the last item has no CID, and says how many.
    """
    listed: list[RemovedBlock] = []
    unlisted, cause = 0, ""
    try:
        async with closing(ipfs.collect_garbage()) as blocks:
            async for block in blocks:
                cause = cause or block.error
                if len(listed) < MAX_LISTED_GARBAGE:
                    listed.append(block)
                else:
                    unlisted += 1
    except IPFSError as error:
        if not cause:
            raise
        raise IPFSError(f"{error}: {cause}") from error  # Kubo's last error names no block.
    if unlisted:
        listed.append(RemovedBlock(cid=b"", error=f"{unlisted}{UNLISTED}"))
    return listed
