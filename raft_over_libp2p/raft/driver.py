"""The driver: one task that owns a core, and connects it to the disk, the network and callers.

The driver works in turns. A turn takes all events, proposals and reads that wait, hands them to the
core, and carries out what the core asks for: one write to the log, one message queue per peer, one batch for
the state machine. So the cost per entry stays small under load.

``inbox`` has the events for the next turn, ``published`` the state that callers see, and ``disk_recovery``
the reasons to make no turn.
"""

import math
import time
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager, suppress
from dataclasses import replace
from functools import partial
from itertools import islice
from random import SystemRandom
from typing import Any, Final
from weakref import WeakSet

import trio

from raft_over_libp2p import limits
from raft_over_libp2p.addresses import check_member_id
from raft_over_libp2p.changes import Changes
from raft_over_libp2p.config import RaftConfig
from raft_over_libp2p.core.events import (
    Applied,
    CallFailed,
    Event,
    Persisted,
    RequestReceived,
    ResponseReceived,
    SnapshotLost,
    SnapshotNotTaken,
    SnapshotRestored,
    SnapshotTaken,
)
from raft_over_libp2p.core.forks import DISPUTED
from raft_over_libp2p.core.interfaces import InitialState, Random
from raft_over_libp2p.core.machine import Machine
from raft_over_libp2p.core.membership_change import ChangeKind, MembershipChange
from raft_over_libp2p.core.messages import (
    AppendEntriesRequest,
    ErrorResponse,
    ForwardRequest,
    InstallSnapshotRequest,
    ReadIndexRequest,
)
from raft_over_libp2p.core.ready import (
    Alarm,
    ConfigurationChanged,
    LeaderChanged,
    Observation,
    Ready,
    Removed,
    Reply,
    Role,
    RoleChanged,
    SnapshotMeta,
    StoreSnapshot,
    TransferEnded,
)
from raft_over_libp2p.core.status import CoreStatus
from raft_over_libp2p.errors import (
    ChangeConflict,
    DiskFull,
    NotLeader,
    OutcomeUnknown,
    ProposalRefused,
    RaftError,
    StorageError,
)
from raft_over_libp2p.gate.admission import FIRST_ENTRY, log_end
from raft_over_libp2p.gate.gate import Gate
from raft_over_libp2p.gate.standing import Standing
from raft_over_libp2p.raft.conditions import Judge, unapplied_commands
from raft_over_libp2p.raft.disk_recovery import DISK_IS_FULL, PROBE_INTERVAL_S, DiskRecovery
from raft_over_libp2p.raft.disk_writer import PROBE, SNAPSHOT_IS_GONE, DiskWriter, DiskWriterThread
from raft_over_libp2p.raft.file_watch import FileWatch
from raft_over_libp2p.raft.forwarded import ForwardedBatches
from raft_over_libp2p.raft.forwarding import Forwarder
from raft_over_libp2p.raft.inbox import Inbox
from raft_over_libp2p.raft.leader_commits import LeaderCommits
from raft_over_libp2p.raft.leader_support import READ_INDEX, LeaderSupport
from raft_over_libp2p.raft.metrics import Metrics
from raft_over_libp2p.raft.pending import PendingProposals, PendingReads, Proposal, Waiter
from raft_over_libp2p.raft.published import PublishedState
from raft_over_libp2p.raft.request_ids import RequestTable
from raft_over_libp2p.raft.single_error import single_error
from raft_over_libp2p.raft.snapshots import SnapshotManager
from raft_over_libp2p.raft.state_machine import FSM, OpCodec, PersistentFSM, apply_batch
from raft_over_libp2p.raft.status import LogGrowth, RaftStatus, peer_statuses, stats_of
from raft_over_libp2p.raft.worker import Worker
from raft_over_libp2p.storage.bootstrap import bootstrap_cluster
from raft_over_libp2p.storage.interface import Stores
from raft_over_libp2p.storage.recovery import load_initial_state
from raft_over_libp2p.transport.host_claims import host_claim_of
from raft_over_libp2p.transport.interface import Transport
from raft_over_libp2p.types import (
    NO_INDEX,
    NO_TERM,
    CallID,
    Configuration,
    Index,
    LogEntry,
    LogType,
    ServerID,
    Term,
    WriteID,
)
from raft_over_libp2p.wire.configuration import GoConfigurationCodec
from raft_over_libp2p.wire.go_time import go_time
from raft_over_libp2p.wire.log_entry import encode_entry

_CODEC: Final = GoConfigurationCodec()


@asynccontextmanager
async def run_driver(
    driver: Driver, *, after: Callable[[], Awaitable[None]] | None = None
) -> AsyncIterator[None]:
    """Run ``driver``, its transport and its log thread until the block ends.

    With ``after``, the block begins at once, and the driver when that function has returned.
    """
    if not driver.may_start.is_set():
        after = driver.may_start.wait
    with single_error():
        async with trio.open_nursery() as nursery:
            await nursery.start(_serve, driver, after, nursery.cancel_scope)
            timeouts = trio.CancelScope()
            nursery.start_soon(driver.enforce_timeouts, timeouts)
            try:
                yield
            finally:
                timeouts.cancel()
                driver.end("its block was left")


async def _serve(
    driver: Driver,
    after: Callable[[], Awaitable[None]] | None,
    block: trio.CancelScope,
    *,
    task_status: trio.TaskStatus[None],
) -> None:
    async def start() -> None:
        if after is not None:
            with driver.recording_failure():
                await after()
        driver.published.obstacle = ""
        await nursery.start(driver.run_transport)
        nursery.start_soon(driver.run)

    driver.disk_writer.start()
    try:
        async with trio.open_nursery() as nursery:
            driver.snapshots.run_in(nursery)
            if after is None:
                await start()
            else:
                nursery.start_soon(start)
            task_status.started()
            try:
                await driver.stop_requested.wait()
            except trio.Cancelled:
                block.cancel()  # If a task failed, its error is raised only after the last write.
                raise
            nursery.cancel_scope.cancel()
    finally:
        # The folder must stay open and locked while a thread writes to it.
        try:
            with trio.CancelScope(shield=True):
                await driver.files.close(driver.current_state, has_failed=bool(driver.failure))
        finally:
            driver.stopped.set()


class Driver:
    """Runs one core; ``Raft`` is its public face.

    All methods run on the trio thread, between two turns or within one. So no state needs a lock.
    """

    is_served = False
    """Whether ``Raft.serve`` runs it: members need peer IDs, and :meth:`stop` hands over."""
    failure = ""
    """What :meth:`run` raised."""
    synced_with: LeaderChanged | None = None
    """The contact with a leader during which ``Raft.wait_for_sync`` last returned."""
    applied_term = NO_TERM
    """The term of the entry at ``applied_index``. It may be ``NO_TERM`` until an entry is applied."""
    judge: Judge | None = None
    """Checks the conditions of operations. Without it, this leader refuses such operations."""

    def __init__(
        self,
        folder: Stores,
        transport: Transport,
        fsm: FSM[Any, Any],
        config: RaftConfig | None,
        codec: OpCodec[Any],
        rng: Random | None = None,
        *,
        sync_inline: bool = False,
        check_forwarded: Callable[[bytes], object] | None = None,
        clock_ns: Callable[[], int] = time.time_ns,
        persistent: PersistentFSM[Any, Any] | None = None,
    ) -> None:
        """``persistent`` is ``fsm`` again, if it stores its state by itself."""
        self._persistent = persistent
        self.folder = folder
        self._clock_ns = clock_ns
        self.config = config or RaftConfig()
        self.published = PublishedState()
        self.metrics = Metrics()
        self.stop_requested = trio.Event()
        """Set when the driver is to stop."""
        self.stopped = trio.Event()
        """Set when all tasks and threads of the driver have ended."""
        self._fsm = fsm
        self._rng = rng or SystemRandom()
        self.inbox = Inbox(self._send_errors)
        self.worker = Worker(is_inline=sync_inline)
        load = partial(load_initial_state, folder, _CODEC)
        self.recovery = DiskRecovery(self.inbox, self.worker, load)
        writer = DiskWriter if sync_inline else DiskWriterThread
        self.disk_writer = writer(
            folder.log, folder.stable, persisted=self._on_persisted, failed=self.recovery.note_error
        )
        self.files = FileWatch(folder, self.disk_writer, self.worker)
        self._to_apply: deque[LogEntry] = deque()
        self._proposals = PendingProposals(self._check_conditions)
        self.leader_support = LeaderSupport()
        self._forwarder = Forwarder(self.leader_support)
        self._forwarded = ForwardedBatches(check_forwarded or codec.decode, self._check_conditions)
        self.codec = codec
        self.subscriptions: WeakSet[Changes[Any, Any]] = WeakSet()
        self._reads = PendingReads()
        self._transfer: Waiter[ServerID] | None = None
        """Waits for the end of the transfer of leadership."""
        self._growth = LogGrowth()
        self.leader_commits = LeaderCommits()
        self.snapshots = SnapshotManager(
            folder.snapshots,
            fsm,
            deliver=self.inbox.deliver,
            fail=self.recovery.note_error,
            restored=self._on_restored,
            alarm=partial(self.alarm, None),
            is_worth_receiving=self._is_worth_receiving,
            is_inline=sync_inline,
        )
        self.standing = Standing(self, getattr(transport, "greeting_key", b""), self.worker.run)
        self.host_claim = host_claim_of(transport)
        self.transport = Gate(transport, self.standing, self.snapshots.drop)
        self._open(load())

    def _open(self, initial: InitialState) -> None:
        if self._persistent is None:
            self.snapshots.restore_newest(initial.snapshot)
        else:
            initial = replace(initial, applied_index=self._persistent.applied_index)
        self.applied_index = initial.applied_index
        self.started_at = trio.current_time()
        self._start_core(initial, self.started_at)
        self.opened_end = log_end(self.core_status())
        """The end of the log with which this server started."""
        if self.applied_index == self.opened_end.index:
            self.applied_term = self.opened_end.term
        self.standing.load()
        self.may_start = trio.Event()
        """Unset while ``raft.founding.ListFounding`` holds this server back."""
        if not self.standing.waits_for_founders:
            self.may_start.set()

    def _start_core(self, initial: InitialState, now: float) -> None:
        self.core = core = Machine(
            server_id=self.folder.server_id,
            config=self.config,
            log=self.folder.log,
            initial=initial,
            rng=self._rng,
            codec=_CODEC,
            now=now,
        )
        if initial.snapshot is not None:
            self.snapshots.note_size(initial.snapshot, initial.snapshot_bytes)
        self.requests = RequestTable.of_log(self.folder.log)
        """The request IDs in the log."""
        status = core.status(now)
        self.published.restart(status.term, status.configuration)
        self.transport.set_members(self.published.members)

    def bootstrap(self, configuration: Configuration) -> None:
        """Write the first configuration to the blank folder. The driver must not run yet."""
        bootstrap_cluster(self.folder, configuration)
        self._start_core(load_initial_state(self.folder, _CODEC), trio.current_time())
        self.opened_end = FIRST_ENTRY
        self.standing.load(is_founder=True)

    # -- what Raft asks for

    def propose(self, proposal: Proposal, timeout_s: float) -> Awaitable[list[Any]]:
        """Have the operations of ``proposal`` committed; return their results (``Raft.apply``)."""
        if self.published.end_reason or self.recovery.is_disk_full:
            self.check_running()
            raise ProposalRefused("the disk is full; free some space on this peer or ask another")
        return self._proposals.propose(proposal, self.inbox.wake, timeout_s=timeout_s)

    async def append(self, proposal: Proposal, deadline: float) -> list[Any]:
        """As :meth:`propose`, but append before the first checkpoint, ahead of queued proposals."""
        self._check_core()
        now = trio.current_time()
        index, term = self.core.propose(proposal.data, now, appended_at=go_time(self._clock_ns()))
        self.inbox.wake()
        return await self._proposals.await_appended(proposal, index, term, timeout_s=deadline - now)

    def check_running(self) -> None:
        """Raise ``ProposalRefused`` if the driver has ended."""
        if self.published.end_reason:
            raise ProposalRefused(f"this server is shut down: {self.published.end_reason}")

    def _check_core(self) -> None:
        """Refuse a leader's call after the core was dropped. That core may still claim to lead."""
        self.check_running()
        if self.recovery.drop_reason:
            raise NotLeader(None)

    async def read_index(self) -> Index:
        """Return an index that a linearisable read must wait for (``Raft.read_index``)."""
        return await self._reads.read_index(self.inbox.wake)

    async def change_membership(
        self, change: MembershipChange, prev_index: Index, deadline: float
    ) -> Index:
        """Commit ``change`` and return its index (``Raft.change_membership``)."""
        is_new = change.server_id not in self.published.members
        if self.is_served or (is_new and "/p2p/" in change.server_id):
            check_member_id(change.server_id)
        now = trio.current_time()
        if now >= deadline:
            raise ProposalRefused("no time was left to change the members; nothing was changed")
        self._check_core()
        if change.kind not in {ChangeKind.REMOVE_SERVER, ChangeKind.DEMOTE_VOTER}:
            self.host_claim.check_may_add(change.server_id)
        index, term = self.core.change_membership(change, now, prev_index=prev_index)
        # Tell the claim now. Until the next turn, a second server would take this one for a cluster of one.
        self.host_claim.note_members({*self.published.members, change.server_id})
        self.inbox.wake()
        entry = Proposal((b"",), LogType.CONFIGURATION, b"")
        await self._proposals.await_appended(entry, index, term, timeout_s=deadline - now)
        return index

    async def transfer_leadership(self, target: ServerID | None) -> ServerID:
        """Hand over leadership and return the new leader (``Raft.leadership_transfer``)."""
        self._check_core()
        self.core.transfer_leadership(target, trio.current_time())
        self._transfer = Waiter()
        self.inbox.wake()
        return await self._transfer.wait()

    async def take_snapshot(self) -> Index:
        """Take a snapshot and return its index (``Raft.snapshot``)."""
        if self.recovery.drop_reason:
            raise ProposalRefused(f"no snapshot was taken: {self.recovery.drop_reason}")
        if not self.core.snapshot_now(trio.current_time()):
            raise ProposalRefused("nothing new to snapshot")
        self.inbox.wake()
        return await self.snapshots.taken(self.applied_index)

    def current_state(self) -> tuple[SnapshotMeta, Iterator[bytes]] | None:
        """Return a snapshot of the state machine, or None if that has no state of this log."""
        meta = self.core.describe_applied()
        has_state = meta.index == self.applied_index > NO_INDEX and not self.is_restoring
        return (meta, self._fsm.snapshot()) if has_state else None

    def reload_config(self, config: RaftConfig) -> None:
        """Use ``config`` from now on."""
        self.config = config
        self.core.reload_config(config, trio.current_time())
        self.inbox.wake()

    @property
    def is_restoring(self) -> bool:
        """Whether the core has adopted a leader's snapshot that the state machine still lacks."""
        held = self.recovery.held
        return (held is not None and not held.is_contradicted) or self.snapshots.is_restoring

    @property
    def is_loading(self) -> bool:
        """As :attr:`is_restoring`, or the entries that were committed meanwhile are not applied yet."""
        return self.is_restoring or self.core.is_loading

    def core_status(self) -> CoreStatus:
        """Return a picture of the core. A dropped core appears as a follower without a leader."""
        status = self.core.status(trio.current_time())
        if self.recovery.drop_reason:
            status = replace(status, role=Role.FOLLOWER, leader=None)
        elif not self.is_restoring:
            return status
        return replace(status, applied_index=self.applied_index)

    def status(self) -> RaftStatus:
        """Return a picture of this server and of its connections."""
        core, links = self.core_status(), self.transport.links()
        obstacle = self.standing.obstacle or self.published.obstacle
        return RaftStatus(
            core=core,
            links=links,
            config=self.config,
            is_disk_full=self.recovery.is_disk_full,
            peers=peer_statuses(core, links, self._growth, trio.current_time()),
            cluster_id=self.standing.record.cluster_id,
            obstacle=DISPUTED if self.core.is_disputed else obstacle,
            has_lost_state=bool(self.standing.loss),
            unusable=self.standing.unusable_members(),
            incoming_snapshot=self.snapshots.incoming,
        )

    def stats(self) -> dict[str, str]:
        """Return hashicorp/raft's ``Stats``."""
        return stats_of(self.core_status(), fsm_pending=len(self._to_apply))

    # -- running

    async def enforce_timeouts(self, scope: trio.CancelScope) -> None:
        """Fail the proposals whose time is over, until ``scope`` is cancelled."""
        try:
            with scope:
                await self._proposals.expire()
        finally:
            self.end("its block was left")  # Shielded callers must not wait for a cancelled driver.

    async def stop(self, why: str) -> None:
        """Call :meth:`end`, and return when all tasks and threads have ended."""
        try:
            if self.is_served and self.published.role is Role.LEADER:
                with trio.move_on_after(self.config.election_timeout_s), suppress(RaftError):
                    await self.transfer_leadership(None)
        finally:
            self.end(why)
        await self.stopped.wait()

    def end(self, why: str) -> None:
        """Stop, and fail all waiting callers with ``why``; only the first call counts.

        If :meth:`run` raised an error, that error is the reason.
        """
        if self.published.end_reason:
            return
        why = self.failure or why
        self.published.end(why)
        self.stop_requested.set()
        self._fail_callers(why)

    def _fail_callers(self, why: str) -> None:
        """Take the core out of use, and end every call that waits for it."""
        self.recovery.drop_reason = why
        self._forwarder.fail_all(why)
        self._proposals.fail_all(why)
        self._reads.fail_all(why)
        self.snapshots.fail_all(why)
        if self._transfer is not None:
            self._transfer.set_error(OutcomeUnknown(f"leadership may not be handed over: {why}"))
        self.published.announce_change()

    async def run(self) -> None:
        """Make turns until the driver ends or is cancelled.

        Raises:
            StorageError: a write failed, so that nothing on the disk can be trusted.
            LogForked: the leader contradicts committed entries.

        """
        with self.recording_failure():
            await self._run()

    async def run_transport(self, task_status: trio.TaskStatus[None]) -> None:
        """Run the transport until cancelled. Raises ``StateLost`` in a second cluster."""
        with self.recording_failure(), single_error():
            await self.transport.run(self.inbox.deliver, self.snapshots, task_status=task_status)

    @contextmanager
    def recording_failure(self) -> Iterator[None]:
        """Make an error of the block the reason that callers get when the driver ends."""
        try:
            yield
        except Exception as error:
            self.failure = str(error) or repr(error)
            raise

    async def _run(self) -> None:
        while not self.published.end_reason:
            self.inbox.wake()
            held = self.recovery.held
            if held and held.is_contradicted:
                await self._store_contradiction(replace(held, is_contradicted=False))
            elif self.recovery.error:
                await self._replace_core()
            elif held and held.adopt_snapshot:
                await self._adopt_snapshot(held.adopt_snapshot, replace(held, adopt_snapshot=None))
            else:
                # One cancel scope serves many turns. It may end before a timer is due, never after.
                with trio.CancelScope() as timer:
                    await self._make_turns(timer)
        self.recovery.raise_if_fatal()

    async def _make_turns(self, timer: trio.CancelScope) -> None:
        """Make turns until the driver ends, has to wait for the disk, or ``timer`` expires."""
        inbox, recovery, wake_at = self.inbox, self.recovery, math.inf
        while not recovery.is_blocked():
            if inbox.has_work.is_set() or (self._to_apply and self._has_room()):
                await trio.lowlevel.checkpoint()
            else:
                due = min(self.core.next_timer(), recovery.next_probe_at, self._forwarder.resend_at)
                due = min(due, self.files.check_at)
                if self._to_apply and not recovery.is_disk_full:
                    due = min(due, trio.current_time() + limits.ROOM_CHECK_S)
                if due < wake_at:
                    timer.deadline = wake_at = due
                await inbox.has_work.wait()
            # Apply last: a fast disk has finished by then, and the leader waits for our response.
            self._step(self._take_input)
            if inbox.events:
                self._step(self._take_input)
            if self._to_apply and self._has_room():
                self._step(self._apply)

    def _has_room(self) -> bool:
        try:
            return self._persistent is None or self._persistent.has_room()
        except DiskFull as error:
            if not self.recovery.is_disk_full:
                self.recovery.note_error(error)
            return False

    def _reach(self, index: Index, term: Term) -> None:
        self.applied_index, self.applied_term = index, term
        if self._persistent is not None:
            self._persistent.reached(index, term)

    def _step(self, work: Callable[[float], bool]) -> None:
        """Run a part of a turn, which returns whether it changed what callers wait for."""
        if self.recovery.is_blocked():
            return
        begun = trio.current_time()
        if work(begun):
            self.published.announce_change()
        self.metrics.turned(begun, trio.current_time())
        self.disk_writer.flush()

    # -- a turn

    def _take_input(self, now: float) -> bool:
        """Hand all events, timers, proposals and reads to the core, and do what it asks for."""
        core = self.core
        for event in self.inbox.take():
            self._handle(event, now)
        # Events come before timers: one of them may be a heartbeat of the leader (rule 22).
        if core.next_timer() <= now:
            core.handle_timer(now)
        if self.recovery.take_probe(now) and self._has_room():
            self.disk_writer.probe()
        if self.files.check_at <= now:
            self.files.check(now)
        self._forward(now)
        if self._forwarded.held:
            self.transport.send(self._forwarded.release(core, now))
        has_changed = False
        if self._proposals.has_new:
            if self._proposals.has_requests:
                # The table of request IDs must know what the events of this turn did to the log.
                has_changed = self._process(core.take_ready(), now)
                if self.recovery.is_blocked():
                    return has_changed
            self._proposals.submit(core, self.requests, now, go_time(self._clock_ns()))
        if self._reads.has_new:
            self._reads.submit(core, now)
        return self._process(core.take_ready(), now) or has_changed

    def _apply(self, now: float) -> bool:
        batch = list(islice(self._to_apply, limits.MAX_APPLY_BATCH_ENTRIES))
        command = LogType.COMMAND
        commands = [entry for entry in batch if entry.type is command]
        if self._persistent and (count := self._persistent.prepare(commands)) < len(commands):
            del batch[commands[count].index - batch[0].index :], commands[count:]
        if not batch:
            return False
        self.core.handle(Applied(self._apply_some(batch, commands, now)), now)
        self._process(self.core.take_ready(), now)
        return True

    def _handle(self, event: Event, now: float) -> None:
        """Pass ``event`` to the core, unless it is about forwarded operations."""
        if isinstance(event, RequestReceived):
            if isinstance(event.request, ForwardRequest):
                self._answer_forward(event, event.request, now)
                return
            if isinstance(event.request, ReadIndexRequest):
                self.core.send_commit_promptly(event.peer)
            elif isinstance(event.request, AppendEntriesRequest):
                if self.recovery.has_lost_commits and event.request.is_heartbeat:
                    # An idle leader sends the commit index again only after a failure.
                    self.recovery.has_lost_commits = False
                    self.inbox.refuse([event.call], DISK_IS_FULL)
                    return
                self._note_append(event.peer, event.request, now)
        elif isinstance(event, (ResponseReceived, CallFailed)) and event.call < 0:
            self._forwarder.handle(event, now)
            return
        elif isinstance(event, (SnapshotTaken, SnapshotNotTaken)):
            self.snapshots.answer_waiters(event)
        elif isinstance(event, SnapshotRestored):
            self.published.announce_change()  # The core may stop loading.
        self.core.handle(event, now)

    def _note_append(self, peer: ServerID, request: AppendEntriesRequest, now: float) -> None:
        if self.published.leader is None:
            self._report_if_untrusted(peer)
        elif (
            self.leader_support.lacks(READ_INDEX, request.term)
            and (peer, request.term) == (self.published.leader, self.published.leader_changed.term)
            and not request.is_heartbeat
            and self.leader_commits.add(request.leader_commit_index, self.config, now)
        ):
            self.published.announce_change()

    def _report_if_untrusted(self, peer: ServerID) -> None:
        """Say once why the core refuses ``peer``, which claims to lead."""
        trusted, published = self.config.trusted_peers, self.published
        if trusted is None or peer in trusted | published.members or published.obstacle:
            return
        published.obstacle = (
            f"{peer} claims to lead, but this server knows it neither as a member nor as trusted; "
            "if it is a member, add it to trusted_peers, or to the list of founders"
        )
        self.alarm(peer, published.obstacle)

    def alarm(self, peer: ServerID | None, message: str) -> None:
        """Report a fault that the operator must know about."""
        self._observe(Alarm(peer, message))
        self.published.announce_change()

    def _answer_forward(self, event: RequestReceived, request: ForwardRequest, now: float) -> None:
        self.inbox.unanswered.discard(event.call)  # A full disk must not refuse what was appended.
        appended_at = go_time(self._clock_ns())
        response = self._forwarded.append(
            self.core, self.requests, event, request, now, appended_at
        )
        if response is not None:
            self.transport.send([Reply(event.call, response)])

    def _check_conditions(
        self, ops: Sequence[bytes], conditions: Sequence[bytes], now: float
    ) -> bool:
        if self.judge is None or self.is_loading:
            return False
        commands = unapplied_commands(self.core, self.applied_index, now)
        return commands is not None and self.judge(commands, ops, conditions)

    def _forward(self, now: float) -> None:
        """Send operations to the leader: new ones, and those whose request was lost."""
        forwarder = self._forwarder
        if forwarder.committed is not None:
            self.core.learn_commit(forwarder.committed)
        if forwarder.resend_at <= now:
            self.transport.send(forwarder.resend())
        if self._proposals.has_new and self.published.role is not Role.LEADER:
            self.transport.send(forwarder.forward(self._proposals.take_forwardable(), self.core))

    def _process(self, ready: Ready, now: float) -> bool:
        """Do what ``ready`` asks for, except applying; return whether waiters must look again.

        After a storage error, nothing that this core asks for may be done (``core.machine``).
        """
        loses_applied = ready.write is not None and self.standing.is_contradicted_by(ready.write)
        is_contradicted = bool(ready.fork or ready.is_contradicted or loses_applied)
        if is_contradicted or ready.adopt_snapshot is not None:
            self.recovery.held = replace(ready, is_contradicted=is_contradicted)
        if self.recovery.is_blocked():
            return False
        if ready.send:
            self.transport.send(list(map(self.snapshots.with_size, ready.send)))
            self.inbox.unanswered.difference_update(
                output.call for output in ready.send if isinstance(output, Reply)
            )
        size_bytes = 0
        if ready.write is not None:
            size_bytes = sum(
                [len(entry.encoded or encode_entry(entry)) for entry in ready.write.append]
            )
            if ready.write.truncate_from:
                self.standing.note_new_state()
            self.requests.follow(ready.write, self.core.last_index - self.config.trailing_logs)
            self.metrics.written(ready.write, size_bytes, now)
            self.disk_writer.submit(ready.write)
        self._process_snapshots(ready)
        self._to_apply.extend(ready.committed)
        for read in ready.read_states:
            self._reads.resolve(read)
        for observation in ready.observations:
            self._observe(observation)
        if ready.write is not None and ready.write.append and self.published.role is Role.LEADER:
            self._growth.grew(ready.write.append[-1].index, size_bytes, now)
        return bool(ready.observations)

    def _process_snapshots(self, ready: Ready) -> None:
        if ready.take_snapshot is not None:
            self.metrics.totals.snapshots_begun += 1
            self.snapshots.take(ready.take_snapshot, makes_room=self.recovery.is_disk_full)
        for stored in ready.store_snapshot:
            self.snapshots.store(stored)
        for call in ready.drop_snapshot:
            self.snapshots.drop(call)
        if self.snapshots.holds_any:
            for output in ready.send:
                if isinstance(output, Reply):
                    self.snapshots.drop(output.call)

    async def _adopt_snapshot(self, stored: StoreSnapshot, rest: Ready) -> None:
        """Adopt a leader's snapshot, and then do the ``rest`` of what the core asked for."""
        async with self.inbox.refusing_requests("this server waits for its disk"):
            try:
                await self.snapshots.adopt(stored)
            except StorageError as error:
                self.recovery.note_error(error)
            else:
                self.recovery.held = None
                self._to_apply.clear()  # These entries are older than the snapshot.
                if self.snapshots.is_restoring and self.applied_index >= stored.meta.index:
                    self.applied_index = NO_INDEX  # The old state was never committed (rule 11).
                self._step(partial(self._process, rest))

    async def _store_contradiction(self, ready: Ready) -> None:
        """Store the leader's contradiction. Raise ``LogForked`` if it proves a fork, else do ``ready``."""
        why = "this server waits for its disk"
        if ready.fork:
            why = f"the cluster's log has forked: {ready.fork}"
            self._fail_callers(why)
            self._observe(RoleChanged(Role.FOLLOWER, self.published.role_changed.term))
            self._observe(LeaderChanged(None, self.published.leader_changed.term))
            self.published.obstacle = why
        async with self.inbox.refusing_requests(why):
            while not await self.standing.note_contradiction(ready.fork):  # noqa: ASYNC110 - no event tells
                await trio.sleep(PROBE_INTERVAL_S)
        self.recovery.held = None
        self._step(partial(self._process, ready))

    def _on_restored(self, snapshot: SnapshotMeta) -> None:
        self.standing.note_snapshot(snapshot.index)
        self._reach(snapshot.index, snapshot.term)
        self._forwarder.fail_all("this server lagged, and got a snapshot instead of the entries")
        self._proposals.on_snapshot_adopted(snapshot)
        for changes in self.subscriptions:
            changes.add(None)
        self.metrics.totals.snapshots_adopted += 1
        self.published.announce_change()

    def _apply_some(self, batch: list[LogEntry], commands: list[LogEntry], now: float) -> Index:
        """Apply the committed ``batch``, whose command entries are ``commands``. Return the last index."""
        for _ in batch:
            self._to_apply.popleft()
        results: Sequence[Any] = ()
        begun = ended = now
        if commands:
            begun = trio.current_time()
            results = apply_batch(self._fsm, commands)
            ended = trio.current_time()
            if self._persistent is None:  # Its results are states, which hold rows on its disk.
                self.requests.applied(commands, results)
            if self.subscriptions:
                self._notify_subscribers(commands, results)
        self.metrics.applied(len(commands), batch[-1].index, begun, ended)
        self._reach(batch[-1].index, batch[-1].term)
        self._proposals.resolve(batch, results, self.published.leader)
        self._forwarder.resolve(commands, results, batch[-1].term)
        return self.applied_index

    def _notify_subscribers(self, commands: Sequence[LogEntry], results: Sequence[Any]) -> None:
        # Decode again: the state machine may keep its operations, and modify them later.
        ops = [self.codec.decode(entry.data) for entry in commands]
        size_bytes = sum([len(entry.data) for entry in commands])
        for changes in self.subscriptions:
            changes.add(ops, results, size_bytes)

    def _observe(self, observation: Observation) -> None:
        if self.published.end_reason:
            return
        self.metrics.observed(observation)
        if isinstance(observation, RoleChanged):
            if self.published.role is Role.LEADER and observation.role is not Role.LEADER:
                # Callers of committed entries keep waiting. The disk of a leader that removed itself
                # may be the last to hold its removal, which is applied only then.
                self._proposals.on_leadership_lost(self.core.commit_index)
            self._growth.restart()
            self.transport.look_again()
        self.published.publish(observation)
        if isinstance(observation, ConfigurationChanged):
            self.transport.set_members(self.published.members)
        elif isinstance(observation, TransferEnded):
            self._on_transfer_ended(observation)
        elif isinstance(observation, Removed) and self.config.shutdown_on_remove:
            self.end(f"it was removed from the cluster by entry {observation.index}")

    def _on_transfer_ended(self, ended: TransferEnded) -> None:
        waiter, self._transfer = self._transfer, None
        if waiter is None:
            return
        status = self.core.status(trio.current_time())
        if ended.error:
            waiter.set_error(
                ChangeConflict(f"leadership stays here: {ended.error}")
                if status.role is Role.LEADER
                else ProposalRefused(f"leadership was lost: {ended.error}")
            )
        else:
            # Another server than the target may have won the election.
            waiter.set_value(status.leader or ended.target)

    def _is_worth_receiving(self, peer: ServerID, request: InstallSnapshotRequest) -> bool:
        now = trio.current_time()
        return not self.recovery.drop_reason and self.core.is_worth_receiving(peer, request, now)

    # -- the disk

    def _on_persisted(self, write: WriteID) -> None:
        if write == PROBE:
            self.recovery.note_space()
        elif write == SNAPSHOT_IS_GONE:
            self.inbox.deliver(SnapshotLost("the newest snapshot was deleted or cut"))
        else:
            self.metrics.persisted(write, trio.current_time())
            self.inbox.deliver(Persisted(write))

    def _send_errors(self, calls: list[CallID], why: str) -> None:
        self.transport.send([Reply(call, ErrorResponse(error=why)) for call in calls])
        for call in calls:
            self.snapshots.drop(call)

    async def _replace_core(self) -> None:
        """Raise the storage error, or after a full disk start a new core from what is durable."""
        self.metrics.write_failed()
        durable = None
        while not self.published.end_reason:
            self.recovery.raise_if_fatal()
            self._drop_core()  # Again after each wait, for the events that arrived meanwhile.
            if durable is not None:
                restart = replace(
                    durable,
                    applied_index=self.applied_index,
                    first_call=self.core.next_call,
                    first_write=self.core.next_write,
                    is_disk_full=True,
                    is_restoring=self.snapshots.is_restoring,
                )
                self._start_core(restart, trio.current_time())
                self.recovery.resume()
                return
            durable = await self.recovery.reload(self.disk_writer)

    def _drop_core(self) -> None:
        """Ignore everything that this core still asks for, and fail all that wait for it."""
        self._fail_callers(DISK_IS_FULL)
        self.transport.send(self._forwarded.release_all())
        self.recovery.begin(loses_commits=bool(self._to_apply))
        self._to_apply.clear()
        if self.published.role is not Role.FOLLOWER:
            self._observe(RoleChanged(Role.FOLLOWER, self.published.role_changed.term))
        if self.published.leader is not None:
            self._observe(LeaderChanged(None, self.published.leader_changed.term))
