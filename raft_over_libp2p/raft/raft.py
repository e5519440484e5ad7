"""The interface of a Raft server for programs (hashicorp/raft ``api.go``)."""

from __future__ import annotations

import math
import os
import threading
import time
from collections.abc import (
    AsyncGenerator,
    AsyncIterator,
    Awaitable,
    Callable,
    Collection,
    Iterable,
    Iterator,
    Sequence,
)
from contextlib import asynccontextmanager, contextmanager
from dataclasses import replace
from typing import TYPE_CHECKING, Any

import trio

from raft_over_libp2p import limits
from raft_over_libp2p.addresses import address_field
from raft_over_libp2p.changes import Changes
from raft_over_libp2p.config import RaftConfig, ReloadableConfig
from raft_over_libp2p.core.interfaces import Random
from raft_over_libp2p.core.membership import PlacedConfiguration
from raft_over_libp2p.core.membership_change import ChangeKind, MembershipChange
from raft_over_libp2p.core.ready import LeaderChanged, Role, RoleChanged
from raft_over_libp2p.deadlines import time_left_s
from raft_over_libp2p.deprecation import warn_deprecated
from raft_over_libp2p.errors import (
    ChangeConflict,
    LocalProtocolError,
    NoLeader,
    NotLeader,
    OutcomeUnknown,
    ProposalRefused,
)
from raft_over_libp2p.limits import CALL_TIMEOUT_S
from raft_over_libp2p.raft import choosing, deprecated_calls, joining, syncing, waiting
from raft_over_libp2p.raft.conditions import Judge
from raft_over_libp2p.raft.driver import Driver, run_driver
from raft_over_libp2p.raft.leader_support import LeaderSupport
from raft_over_libp2p.raft.metrics import RaftMetrics
from raft_over_libp2p.raft.observers import Observed, Observer
from raft_over_libp2p.raft.pending import Proposal
from raft_over_libp2p.raft.replay import Replay
from raft_over_libp2p.raft.request_ids import AppliedOnce, RequestID, RequestOutcome, RequestState
from raft_over_libp2p.raft.state_machine import (
    FSM,
    BytesCodec,
    DecodingFSM,
    GuardedFSM,
    OpCodec,
    StateMachine,
    encode_op,
)
from raft_over_libp2p.raft.status import RaftStatus
from raft_over_libp2p.storage.interface import SnapshotReader, Stores
from raft_over_libp2p.transport.interface import Transport
from raft_over_libp2p.types import NO_INDEX, Configuration, Index, LogEntry, LogType, ServerID, Term

if TYPE_CHECKING:
    from multiaddr import Multiaddr

    from raft_over_libp2p.transport.streams import Host


class Raft[Op, Result](deprecated_calls.DeprecatedCalls):
    """A running server of a cluster. Create one with :meth:`serve`.

    ``Op`` is the type of operations, and ``Result`` the type of their results.

    Call all methods from the trio run that opened the server. If a call returns, its operation is
    *done*. ``NotLeader``, ``NoLeader``, ``ProposalRefused`` and ``LocalProtocolError`` mean
    *definitely not done*, and ``OutcomeUnknown`` means *unknown*. A call that exceeds ``timeout_s``
    raises one of these errors, too. A cancelled operation may still be committed.
    """

    _forms_without_trio = "AsyncioRaft.serve or BlockingRaft.serve"
    _follows_confirmed_members = False
    """Whether the members in :meth:`confirm_removal` may lead a server that has no secret.

    A joining daemon is given one member, and learns the others from it.
    """

    @staticmethod
    @asynccontextmanager
    async def serve[T, R](
        host: Host,
        folder: str | os.PathLike[str],
        state_machine: StateMachine[T, R, Any],
        codec: OpCodec[T] | None = None,
        *,
        founders: Iterable[object] = (),
        config: RaftConfig | None = None,
    ) -> AsyncIterator[Raft[T, R]]:
        """Run a server on libp2p until the block ends. A leader then hands over its leadership.

        The block begins without waiting for other servers to run. Only a founder with an empty folder first
        asks the other founders once whether their cluster exists, which takes some seconds if one is
        unreachable. A new cluster elects its first leader when all founders run. After that, a majority is
        enough.

        Args:
            host: a running py-libp2p host, or a context manager that runs one (``node.open_host``).
            folder: the data folder of this server. It is created if necessary.
            state_machine: a new state machine. The snapshot and the log bring it up to date.
            codec: encodes operations; by default ``JSONCodec``.
            founders: the first voters, as multiaddrs with ``/p2p/<ID>``, or as IDs if the host knows
                their addresses. Give all founders the same list. A server that is not in its list
                waits for :meth:`join`. The default is a cluster of one.
            config: timeouts and limits; the defaults suit a local network.

        Raises:
            ClusterExists: this founder's folder is empty, but another founder has a log.
            StateLost: this founder was a member before, and has lost its folder. If its old cluster
                shows that only later, the block is cancelled.
            LogForked: the leader contradicts committed entries. This cancels the block, and ends each
                later start on this folder.
            LocalProtocolError: ``host`` runs another Raft server, and one of the two has or awaits
                other members. Or ``folder`` has a cluster that never had another member, and
                ``founders`` names other servers. See also :meth:`open`.
            StorageError: see :meth:`open`.

        """
        from raft_over_libp2p.raft.serving import serve_driver  # imports py-libp2p, which is slow

        fsm = DecodingFSM(state_machine, codec)
        async with serve_driver(host, folder, fsm, founders, config) as driver:
            yield Raft(driver)

    @staticmethod
    @asynccontextmanager
    async def open[T, R](
        *,
        folder: Stores,
        transport: Transport,
        state_machine: StateMachine[T, R, Any],
        codec: OpCodec[T] | None = None,
        config: RaftConfig | None = None,
        rng: Random | None = None,
        sync_inline: bool = False,
        clock_ns: Callable[[], int] = time.time_ns,
    ) -> AsyncIterator[Raft[T, R]]:
        """Run a server on ``folder`` and ``transport`` until the block ends.

        ``state_machine`` must be empty, and the same on every server. The server restores its state
        from the snapshot and the log in ``folder``.

        When the block ends, waiting calls fail, the transport stops, and pending writes are finished.
        ``folder`` stays open.

        Args:
            folder: the log, the vote and the snapshots of this server.
            transport: carries messages to the other servers.
            state_machine: applies the committed operations.
            codec: encodes operations.
            config: timeouts and limits; the defaults suit a local network.
            rng: the source of random election timeouts.
            sync_inline: write in this thread. This is faster if an fsync takes less time than the
                switch to another thread, and necessary for tests with a fake clock.
            clock_ns: returns the time for new entries, in nanoseconds since 1970.

        Raises:
            CorruptLog: the log or the vote is damaged.
            CorruptSnapshot: the state machine cannot decode the newest snapshot.
            DurabilityLost: a write failed while running; the block is cancelled.
            LocalProtocolError: a committed entry does not decode with ``codec``, or the state
                machine raised; the block is cancelled.

        """
        fsm = DecodingFSM(state_machine, codec)
        driver = Driver(
            folder,
            transport,
            fsm,
            config,
            fsm.codec,
            rng,
            sync_inline=sync_inline,
            clock_ns=clock_ns,
        )
        async with run_driver(driver):
            yield Raft(driver)

    @staticmethod
    @asynccontextmanager
    async def open_fsm[R](
        *,
        folder: Stores,
        transport: Transport,
        fsm: FSM[R, Any],
        config: RaftConfig | None = None,
        rng: Random | None = None,
        sync_inline: bool = False,
        check: Callable[[bytes], object] | None = None,
    ) -> AsyncIterator[Raft[bytes, R]]:
        """Run a server like :meth:`open`, with an ``fsm`` that receives log entries.

        The operations are bytes. A leader refuses a forwarded operation if ``check`` raises an error.
        """
        driver = Driver(
            folder,
            transport,
            GuardedFSM(fsm),
            config,
            BytesCodec(),
            rng,
            sync_inline=sync_inline,
            check_forwarded=check,
        )
        async with run_driver(driver):
            yield Raft(driver)

    def __init__(self, driver: Driver, codec: OpCodec[Op] | None = None) -> None:
        if codec is not None:
            warn_deprecated("Raft(driver, codec)", "Raft.open(codec=...)")
        self._driver = driver
        self._codec: OpCodec[Op] = driver.codec if codec is None else codec
        self._trio_token = trio.lowlevel.current_trio_token()

    def check_caller(self) -> None:
        """Raise unless the caller is a task of the trio run that opened this server.

        Every method that changes something calls this first. Otherwise it could act before its
        first ``await`` fails outside of trio.

        Raises:
            LocalProtocolError: the caller is in asyncio, another thread or another trio run.

        """
        token = self._trio_token
        if trio.lowlevel.in_trio_task() and trio.lowlevel.current_trio_token() is token:
            return
        raise LocalProtocolError(
            f"nothing was done: thread {threading.current_thread().name!r} called from outside the "
            f"trio run that opened this server; use {self._forms_without_trio} instead"
        )

    def _check_open(self) -> None:
        self.check_caller()
        self._driver.check_running()

    async def shutdown(self) -> None:
        """Stop this server, and return when all of its tasks have ended (``Shutdown``).

        Waiting calls get their outcome, and later calls are refused. Leaving the block of
        :meth:`serve` or :meth:`open` does the same.
        """
        self.check_caller()
        await self._driver.stop("shutdown was called")

    # -- operations

    async def propose(self, op: Op, *, timeout_s: float = CALL_TIMEOUT_S) -> Result:
        """Apply ``op`` at most once, and return its result. Works on any member.

        A follower forwards the operation to the leader. If the leader fails, the call finds out whether
        the operation was committed, and otherwise sends it to the next leader. When this returns, the
        operation is durable on a majority, and this server has applied it.

        Raises:
            NoLeader: definitely not applied: no leader took it within ``timeout_s``.
            ForwardingUnsupported: definitely not applied: the leader is a Go peer.
            ProposalRefused, LocalProtocolError: definitely not applied; see :meth:`apply`.
            OutcomeUnknown: it was sent to a leader, and then ``timeout_s`` expired, this server
                stopped, or this server lagged so far that it got a snapshot.

        """
        self._check_open()
        data = (encode_op(self._codec, op),)

        def attempt(left_s: float) -> Awaitable[list[Result]]:
            proposal = Proposal(data, LogType.COMMAND, b"", is_for_any_leader=True)
            return self._driver.propose(proposal, timeout_s=left_s)

        return (await waiting.with_retries(self._driver, attempt, timeout_s))[0]

    async def propose_if(
        self, op: Op, condition: bytes, *, timeout_s: float, apply_s: float
    ) -> None:
        """Commit ``op`` from any member, if the leader sees at once that ``condition`` holds.

        This makes one attempt (``raft.conditions``). ``NotLeader`` and ``ProposalRefused`` mean that the
        operation was not applied, and say nothing about the condition. A follower that has heard of the
        commit waits at most ``apply_s`` until it has applied the operation.

        :meta private:
        """
        self._check_open()
        data = (encode_op(self._codec, op),)
        await choosing.propose_if(self._driver, data, condition, timeout_s, apply_s)

    def judge_conditions_by(self, judge: Judge) -> None:
        """Check the conditions of :meth:`propose_if` with ``judge`` while this server leads.

        :meta private:
        """
        self._driver.judge = judge

    async def apply(
        self, op: Op, *, timeout_s: float = CALL_TIMEOUT_S, extensions: bytes = b""
    ) -> Result:
        """Commit and apply ``op`` on the leader, and return its result (hashicorp/raft ``Apply``).

        When this returns, the operation is durable on a majority. ``extensions`` are stored in the
        same log entry (``ApplyLog``). If ``codec.encode`` raises an error, nothing was proposed.

        Raises:
            LocalProtocolError: definitely not applied: ``codec`` does not return bytes, or cannot
                decode what it encoded; or the call comes from outside the trio run.
            NotLeader: definitely not applied; names the leader if it is known.
            ProposalRefused: definitely not applied: the operation is too large, too many are
                waiting, or this server is shut down.
            OutcomeUnknown: leadership was lost or ``timeout_s`` expired after the operation was
                appended.

        """
        proposal = Proposal((encode_op(self._codec, op),), LogType.COMMAND, extensions)
        result: Result = (await self._propose(proposal, timeout_s))[0]
        return result

    async def apply_many(
        self, ops: Sequence[Op], *, timeout_s: float = CALL_TIMEOUT_S, extensions: bytes = b""
    ) -> list[Result]:
        """Commit ``ops`` in order, without other operations between them.

        Raises the errors of :meth:`apply`. After ``OutcomeUnknown``, some of the first operations may
        be applied.
        """
        if not ops:
            return []
        data = tuple([encode_op(self._codec, op) for op in ops])
        return await self._propose(Proposal(data, LogType.COMMAND, extensions), timeout_s)

    async def apply_chosen(
        self, choose: Callable[[Sequence[LogEntry]], Sequence[Op]], *, timeout_s: float
    ) -> list[Result]:
        """Commit the operations that ``choose`` returns, directly after the entries that it saw.

        ``choose`` gets the commands in the leader's log that the state machine has not applied yet. It
        is called at most once, and must not block. Raises the errors of :meth:`apply_many`.

        :meta private:
        """
        self._check_open()

        def encoded(entries: Sequence[LogEntry]) -> tuple[bytes, ...]:
            return tuple([encode_op(self._codec, op) for op in choose(entries)])

        return await choosing.apply_chosen(self._driver, encoded, timeout_s)

    def may_apply_soon(self, text: bytes) -> bool:
        """Tell whether an entry that is not applied yet contains ``text``, or if there are too many to look.

        :meta private:
        """
        self._check_open()
        if self._driver.is_restoring:
            return True
        return self.last_index - self.applied_index > limits.MAX_APPEND_ENTRIES or any(
            text in entry.data for entry in self._driver.core.entries_after(self.applied_index)
        )

    async def barrier(self, *, timeout_s: float = CALL_TIMEOUT_S) -> Index:
        """Wait until this leader has applied all earlier entries, and return an index (``Barrier``).

        The index is that of the barrier's entry. Raises the errors of :meth:`apply`.
        """
        proposal = Proposal((b"",), LogType.BARRIER, b"")
        await self._propose(proposal, timeout_s)
        return proposal.first

    def _propose(self, proposal: Proposal, timeout_s: float) -> Awaitable[list[Any]]:
        self.check_caller()
        return self._driver.propose(proposal, timeout_s)

    # -- operations that can be repeated safely

    async def new_request_id(self, *, timeout_s: float = CALL_TIMEOUT_S) -> RequestID:
        """Return an ID for one operation, which is valid for every leader of this cluster.

        Works on any member. It asks the leader for the commit index, because that of a follower may
        be so old that the leader's log no longer reaches back to it. If you know a recent index, use
        ``RequestID.new`` instead and save the round trip.

        Raises:
            NotLeader, ProposalRefused: no ID was created; see :meth:`read_index`.

        """
        self._check_open()
        with trio.move_on_after(timeout_s):
            return RequestID.new(await waiting.read_index(self._driver))
        raise ProposalRefused(f"no majority confirmed a leader within {timeout_s:g} s")

    async def apply_once(
        self,
        op: Op,
        request: RequestID,
        *,
        timeout_s: float = CALL_TIMEOUT_S,
        extensions: bytes = b"",
    ) -> AppliedOnce[Result]:
        """Commit and apply ``op`` like :meth:`apply`, but at most once for the same ``request``.

        Create the ID with :meth:`new_request_id`. While the outcome is unknown, repeat the call with
        the same ``op`` and ID, on this or another server. The ID is stored in the entry's
        extensions, before yours. A Go leader ignores it.

        Raises:
            NotLeader: this call appended nothing; the outcome of earlier calls is unchanged.
            ProposalRefused: as ``NotLeader``; see :meth:`apply` for the reasons.
            OutcomeUnknown: see :meth:`apply`. Repeat the call with the same ``request``.
            RequestExpired: this call appended nothing. The outcome of earlier calls is unknown.

        """
        self.check_caller()
        deprecated_calls.check_request_id(request)
        deadline = trio.current_time() + timeout_s
        data = encode_op(self._codec, op)
        proposal = Proposal((data,), LogType.COMMAND, extensions, request)
        results = await self._propose(proposal, timeout_s)
        if proposal.repeats is None:
            return AppliedOnce(
                index=proposal.first, is_new=True, has_result=True, result=results[0]
            )
        await waiting.wait_for_request(self._driver, request, proposal.repeats, deadline)
        requests = self._driver.requests
        has_result = requests.has_result(request)
        return AppliedOnce(
            index=proposal.repeats,
            is_new=False,
            has_result=has_result,
            result=requests.result(request) if has_result else None,
        )

    async def outcome(
        self, request: RequestID, *, timeout_s: float = CALL_TIMEOUT_S
    ) -> RequestOutcome:
        """Return whether the operation with this ID was applied. Requires the leader.

        Raises:
            NotLeader: this server is not the leader, or stopped leading during the call.
            OutcomeUnknown: the operation is in the log, but was not committed within ``timeout_s``,
                or was replaced by another leader's entry. Call this again.
            ProposalRefused: no majority confirmed this leader in time, or it is shut down.

        """
        self.check_caller()
        deprecated_calls.check_request_id(request)
        deadline = trio.current_time() + timeout_s
        # A leader is verified only after it committed an entry of its term. An older entry that is
        # not in its log then can never be committed.
        await self.verify_leader(timeout_s=timeout_s)
        requests = self._driver.requests
        index = requests.find(request)
        if index is not None:
            await waiting.wait_for_request(self._driver, request, index, deadline)
            return RequestOutcome(RequestState.DONE, index)
        if requests.reaches(request):
            return RequestOutcome(RequestState.NOT_DONE)
        return RequestOutcome(RequestState.TOO_OLD)

    # -- reads

    async def read[T](self, view: Callable[[], T], *, timeout_s: float = CALL_TIMEOUT_S) -> T:
        """Call ``view`` when the state contains every write that was acknowledged before this call.

        Works on any member, and waits for a leader. ``view`` reads your state machine and must not
        change it. Raises ``NoLeader``, or the errors of :meth:`read_index`.
        """
        self._check_open()
        await waiting.with_retries(
            self._driver, lambda left_s: self.read_index(timeout_s=left_s), timeout_s
        )
        return view()

    async def read_index(self, *, timeout_s: float = CALL_TIMEOUT_S) -> Index:
        """Wait until this server's state contains every write acknowledged before the call.

        Works on any member: a follower asks the leader. Reads made at the same time share one
        request and one round of heartbeats (thesis 6.4).

        Raises:
            NotLeader: nothing was read: no leader is known, or leadership was lost before the read
                was confirmed; names the leader known now.
            ReadIndexUnsupported: nothing was read: the leader is a Go peer. (Its followers cannot
                use a barrier either: only the leader can append one.)
            ProposalRefused: nothing was read: too many reads wait, no majority confirmed the
                leader in ``timeout_s``, or this server had not applied the confirmed index.

        """
        self._check_open()
        with trio.move_on_after(max(timeout_s, 0)):
            index = await waiting.read_index(self._driver)
            await self.wait_applied(index, timeout_s=math.inf)
            return index
        raise ProposalRefused(
            f"no majority confirmed a read within {timeout_s} s; nothing was read"
        )

    async def verify_leader(self, *, timeout_s: float = CALL_TIMEOUT_S) -> None:
        """Wait until a majority of voters confirms that this server is the leader.

        Only responses to requests that are sent after the call count. hashicorp/raft's
        ``VerifyLeader`` also counts earlier ones, those of nonvoters, and a leader without a vote.

        Raises:
            NotLeader: this server is not the leader, or stopped leading during the call.
            ProposalRefused: no majority responded within ``timeout_s``, or too many reads are waiting.

        """
        self._check_open()
        published = self._driver.published
        began_in = published.role_changed
        with trio.move_on_after(max(timeout_s, 0)):
            if began_in.role is Role.LEADER:
                await self._driver.read_index()
            if published.role is not Role.LEADER or published.role_changed != began_in:
                raise NotLeader(published.leader)
            return
        raise ProposalRefused(f"no majority confirmed this leader within {timeout_s} s")

    async def wait_applied(self, index: Index, *, timeout_s: float = CALL_TIMEOUT_S) -> None:
        """Wait until the state machine has applied ``index``.

        Raises:
            ProposalRefused: ``timeout_s`` expired before that.

        """
        self.check_caller()
        with trio.move_on_after(timeout_s):
            while self._driver.applied_index < index:
                await self.changed()
            return
        raise ProposalRefused(f"entry {index} was not applied within {timeout_s} s")

    def send_commit_promptly(self, server_id: str) -> bool:
        """Send the commit index to a follower without ``commit_timeout_s``. False unless this server leads.

        :meta private:
        """
        if self.is_leader:
            self._driver.core.send_commit_promptly(ServerID(server_id))
            self._driver.inbox.wake()
        return self.is_leader

    async def wait_for_sync(self, *, timeout_s: float = CALL_TIMEOUT_S) -> None:
        """Wait until this server has applied everything that its leader had committed.

        Under a Python leader, this is a linearisable read. Under a Go leader, it waits for the commit
        index of a request that the leader built after this call, which takes three requests.

        Raises:
            NoLeader, ProposalRefused: this server was not in sync within ``timeout_s``.

        """
        self._check_open()
        await syncing.wait_for_sync(self._driver, timeout_s)

    @property
    def is_in_sync(self) -> bool:
        """Whether :meth:`wait_for_sync` has returned since this server last lost or changed its leader.

        It is also false while a Go leader sends only heartbeats, and while the server receives or loads a
        snapshot. A server that is in sync may still lack the latest writes; call :meth:`wait_for_sync`
        before you rely on the absence of one.
        """
        return syncing.is_in_sync(self._driver)

    @property
    def is_loading(self) -> bool:
        """Whether this server still decodes a leader's snapshot, or applies the entries that came meanwhile.

        It stores entries and votes, but its state machine is out of date or empty. The leader does not
        promote it, does not hand over to it, and refuses a change of voters whose majority would need it.
        """
        return self._driver.core.is_loading

    @property
    def has_partial_state(self) -> bool:
        """Whether this server receives or loads a snapshot, or replays the log after its start or its join.

        :meta private:
        """
        driver = self._driver
        return driver.is_loading or driver.snapshots.holds_any or driver.core.is_replaying

    @property
    def replay(self) -> Replay:
        """Tells whether this server has caught up after a restart or a join.

        :meta private:
        """
        return Replay(self._driver)

    # -- members

    async def check_new_member(self, server_id: str, *, timeout_s: float = CALL_TIMEOUT_S) -> None:
        """Check the folder of a server, as the calls that add members do. Works on any member.

        A Go peer passes, and so does a server that cannot be reached.

        Raises:
            PeerNotAdded: it has the log of another cluster, or is a voter that lost its state.

        """
        self._check_open()
        await joining.check_new_member(self._driver, ServerID(str(server_id)), timeout_s)

    async def confirm_removal(self, members: Collection[str]) -> None:
        """Tell a server without a log that its cluster has committed ``members``, which exclude it.

        A server that lost its folder needs this before a Go leader can add it again. A Python leader
        confirms the removal by itself.

        Raises:
            LocalProtocolError: this server is among ``members``.

        """
        self._check_open()
        members = [members] if isinstance(members, str) else list(map(str, members))
        if self.server_id in members:
            raise LocalProtocolError(f"{self.server_id} is still a member; remove it first")
        if self._follows_confirmed_members:
            config = self._driver.config
            leaders = frozenset(members).union(config.trusted_peers or ())
            self._driver.reload_config(replace(config, trusted_peers=leaders))
        if len(members) == 1:
            await self._driver.transport.greet(ServerID(*members))
        await self._driver.standing.confirm_removal(members)

    async def add_voter(
        self,
        server_id: str,
        *,
        timeout_s: float = CALL_TIMEOUT_S,
        prev_index: Index = NO_INDEX,
        address: str = "",
    ) -> Index:
        """Add a voter at once (hashicorp/raft ``AddVoter``); :meth:`join` is safer.

        The server counts for the quorum before it has the log. Until it has caught up, it cannot stand
        in for a voter that is down. If it loses all but its key during this call, it may count twice.

        Returns the index of the new configuration, which is then committed, and durable on a
        majority of its voters. With ``prev_index``, the change is refused unless the latest
        configuration has that index. ``address`` is deprecated.

        Raises:
            NotLeader: definitely not changed.
            ProposalRefused: definitely not changed: another change is not committed yet, or the new
                configuration is invalid, or relies on a member that :attr:`is_loading`.
            OutcomeUnknown: leadership was lost or ``timeout_s`` expired after the change was
                appended.

        """
        deprecated_calls.check_address_argument(address)
        return await self._change(ChangeKind.ADD_VOTER, server_id, timeout_s, prev_index, address)

    async def add_nonvoter(
        self,
        server_id: str,
        *,
        timeout_s: float = CALL_TIMEOUT_S,
        prev_index: Index = NO_INDEX,
        address: str = "",
    ) -> Index:
        """Add a member that gets the log and has no vote (``AddNonvoter``), as :meth:`add_voter`."""
        deprecated_calls.check_address_argument(address)
        return await self._change(
            ChangeKind.ADD_NONVOTER, server_id, timeout_s, prev_index, address
        )

    async def demote_voter(
        self, server_id: str, *, timeout_s: float = CALL_TIMEOUT_S, prev_index: Index = NO_INDEX
    ) -> Index:
        """Make a voter a nonvoter (``DemoteVoter``), as :meth:`add_voter`."""
        return await self._change(ChangeKind.DEMOTE_VOTER, server_id, timeout_s, prev_index)

    async def remove_server(
        self, server_id: str, *, timeout_s: float = CALL_TIMEOUT_S, prev_index: Index = NO_INDEX
    ) -> Index:
        """Remove a member (``RemoveServer``), as :meth:`add_voter`.

        A leader that removes itself takes no further writes, and hands over its leadership when its removal
        is committed. :meth:`propose` then repeats a write under the successor.
        """
        return await self._change(ChangeKind.REMOVE_SERVER, server_id, timeout_s, prev_index)

    async def _change(
        self,
        kind: ChangeKind,
        server_id: str,
        timeout_s: float,
        prev_index: Index,
        address: str = "",
    ) -> Index:
        self.check_caller()
        deadline = trio.current_time() + timeout_s
        if self.is_leader and kind not in {ChangeKind.REMOVE_SERVER, ChangeKind.DEMOTE_VOTER}:
            await self.check_new_member(server_id, timeout_s=timeout_s / 4)
        # A change needs a committed entry of this term (thesis 4.1) and a majority that answers.
        # Without them nothing is appended.
        await self.verify_leader(timeout_s=round(time_left_s(deadline), 3))
        member = ServerID(str(server_id))
        change = MembershipChange(kind, member, address or self.configuration().address(member))
        return await self._driver.change_membership(change, prev_index, deadline)

    async def join(
        self,
        server_id: str,
        addresses: Sequence[str | Multiaddr] = (),
        *,
        timeout_s: float = CALL_TIMEOUT_S,
        prev_index: Index = NO_INDEX,
    ) -> Index:
        """Add a member that becomes a voter when it has caught up. Requires the leader.

        Until then, and while it :attr:`is_loading`, it does not count for the quorum. Returns the index
        of the configuration in which it votes. If it does not respond for ``join_timeout_s``, it is
        removed again.

        ``addresses`` are stored in the log, and all servers of :meth:`serve` dial them. If a member
        moves, call this again with its new addresses.

        Raises:
            NotLeader, ProposalRefused, LocalProtocolError: nothing was changed.
            PeerNotAdded: it has the log of another cluster, or must be removed first.
            OutcomeUnknown: it may be a member, and may become a voter later.

        """
        self.check_caller()
        deadline = trio.current_time() + timeout_s
        member = ServerID(str(server_id))
        address = address_field(member, addresses) if addresses else ""
        await self._change(ChangeKind.ADD_STAGING, member, timeout_s, prev_index, address)
        return await joining.wait_for_promotion(self._driver, member, deadline, timeout_s)

    # -- administration

    async def leadership_transfer(
        self, target: ServerID | None = None, *, timeout_s: float = CALL_TIMEOUT_S
    ) -> ServerID:
        """Transfer leadership to ``target``, or to the best voter, and return the new leader.

        A voter that :attr:`is_loading` is not chosen, and is refused as ``target``.

        Raises:
            NotLeader: this server is not the leader.
            ProposalRefused: this server is still the leader, or another server than ``target`` won
                the election.
            OutcomeUnknown: ``timeout_s`` expired, this server stopped, or its disk became full.

        """
        self._check_open()
        target = None if target is None else ServerID(str(target))
        with trio.move_on_after(timeout_s):
            leader = await self._driver.transfer_leadership(target)
            if target is not None and leader != target:
                raise ChangeConflict(f"leadership went to {leader}, not to {target}")
            return leader
        raise OutcomeUnknown(f"the transfer did not end within {timeout_s:g} s")

    def depose_leader(self) -> bool:
        """Start an election although there is a leader. False if this server may not campaign.

        :meta private:
        """
        self._check_open()
        driver = self._driver
        driver.inbox.wake()
        return not driver.recovery.drop_reason and driver.core.depose_leader(trio.current_time())

    async def snapshot(self, *, timeout_s: float = CALL_TIMEOUT_S) -> Index:
        """Take a snapshot now, compact the log, and return the index of the snapshot.

        Raises:
            ProposalRefused: nothing was applied since the last one, or it could not be taken.
            OutcomeUnknown: ``timeout_s`` expired, this server stopped, or its log found the disk full.

        """
        self._check_open()
        with trio.move_on_after(timeout_s):
            return await self._driver.take_snapshot()
        raise OutcomeUnknown(f"the snapshot was not written within {timeout_s:g} s")

    async def open_snapshot(self, *, timeout_s: float = CALL_TIMEOUT_S) -> SnapshotReader:
        """Open a verified snapshot of everything that this server has applied, to copy it.

        Takes a snapshot first if the newest one is older. The caller closes the reader.

        Raises:
            ProposalRefused: nothing was applied yet, or no snapshot could be taken.
            OutcomeUnknown: the snapshot is still being written or verified after ``timeout_s``.
            StorageError: the snapshot is damaged.

        """
        self._check_open()
        applied = self.applied_index
        if applied == NO_INDEX:
            raise ProposalRefused("this server has applied no entry yet, so there is no snapshot")
        deadline = trio.current_time() + timeout_s
        while (core := self.status().core).snapshot_index < applied:
            # The snapshot that is already being written may be older, so this can take two of them.
            await self.snapshot(timeout_s=time_left_s(deadline))
        with trio.move_on_at(deadline):
            snapshots = self._driver.snapshots
            return await snapshots.open_snapshot(core.snapshot_index, core.snapshot_term)
        raise OutcomeUnknown(f"the snapshot was not verified within {timeout_s:g} s")

    def reloadable_config(self) -> ReloadableConfig:
        """Return the settings that :meth:`reload_config` can change (``ReloadableConfig``)."""
        return self._driver.config.reloadable

    def reload_config(self, reloadable: ReloadableConfig) -> None:
        """Use ``reloadable`` from now on (``ReloadConfig``).

        Timers that are longer than the new times allow are set again, and a leader sends heartbeats
        at once. ``trailing_logs`` counts from the next snapshot on. The timeouts of the servers may
        differ (``RaftConfig.heartbeat_timeout_s``). The transport keeps its own times
        (``TransportTiming``).

        Raises:
            LocalProtocolError: nothing was changed, because a value is out of range, or conflicts with
                a setting that cannot be reloaded. The message names the field.
            ProposalRefused: this server is shut down.

        """
        self._check_open()
        self._driver.reload_config(self._driver.config.reloaded(reloadable))

    # -- events

    def changes[T](self, view: Callable[[], T]) -> Changes[T, Op]:
        """Subscribe to the operations that this server applies from now on.

        Each change has the operations, their results, and what ``view`` returns after them. ``view``
        reads your state machine. See :class:`Changes` for restarts, snapshots and slow subscribers.
        """
        self.check_caller()
        changes: Changes[T, Op] = Changes(view, self.changed, self.replay)
        self._driver.subscriptions.add(changes)
        return changes

    async def changed(self) -> None:
        """Wait for the next change of the leader, role, configuration or applied index.

        Raises:
            ProposalRefused: this server is shut down.

        """
        self._check_open()
        await self._driver.published.changed()
        self._check_open()

    async def observed(self) -> None:
        """Wait as :meth:`changed`, but not for the applied index. A burst of writes then wakes nobody.

        :meta private:
        """
        self._check_open()
        await self._driver.published.observed()
        self._check_open()

    async def wait_for_leader(self, *, timeout_s: float = CALL_TIMEOUT_S) -> ServerID:
        """Wait until this server knows a leader, and return it.

        Raises:
            NoLeader: ``timeout_s`` expired. The message names the voters that this server cannot
                reach, with the reasons.

        """
        self.check_caller()
        with trio.move_on_after(timeout_s):
            while (leader := self._driver.published.leader) is None:
                await self.changed()
            return leader
        raise self.no_leader(f"no leader was elected within {round(timeout_s, 3):g} s")

    @contextmanager
    def observe(
        self, is_wanted: Callable[[Observed], bool] = lambda _observation: True
    ) -> Iterator[Observer]:
        """Return an iterator over observations from now on (``RegisterObserver``).

        The filter ``is_wanted`` runs in the driver, so it must neither block nor raise exceptions. A
        slow observer loses observations, see ``Observer``.
        """
        self.check_caller()
        with self._driver.published.observe(is_wanted) as observer:
            yield observer

    def leader_changes(self) -> AsyncGenerator[LeaderChanged]:
        """Yield the current leader, and then each change, until the server shuts down.

        Between two steps of the iteration, only the newest change is kept. The last item describes the
        stopped server: a follower without a leader.
        """
        return self._newest(lambda: self._driver.published.leader_changed)

    def state_changes(self) -> AsyncGenerator[RoleChanged]:
        """Yield this server's role and term, and then each change, as :meth:`leader_changes`.

        If leadership was lost and won again between two steps, the term shows it. (hashicorp/raft's
        ``LeaderCh`` reports only leadership, without the term.)
        """
        return self._newest(lambda: self._driver.published.role_changed)

    async def _newest[T](self, current: Callable[[], T]) -> AsyncGenerator[T]:
        seen: T | None = None
        while not self._driver.published.end_reason:
            if (value := current()) != seen:
                seen = value
                yield value
            else:
                await self._driver.published.observed()
        if seen is not None and seen != current():
            yield current()

    # -- the current state of this server

    @property
    def server_id(self) -> ServerID:
        return self._driver.folder.server_id

    def leader(self) -> ServerID | None:
        """Return the leader, or None if this server does not know it."""
        return self._driver.published.leader

    def leader_with_id(self) -> tuple[str, ServerID] | None:
        """Return the leader's address in the configuration and its ID, or None (``LeaderWithID``)."""
        leader = self._driver.published.leader
        return None if leader is None else (self.configuration().address(leader), leader)

    @property
    def state(self) -> Role:
        """The role of this server (``State``)."""
        return self._driver.published.role

    @property
    def is_leader(self) -> bool:
        return self._driver.published.role is Role.LEADER

    @property
    def is_disk_full(self) -> bool:
        """Whether this server takes no entries and no operations until its disk has space."""
        return self._driver.recovery.is_disk_full

    @property
    def applied_index(self) -> Index:
        """Index of the newest entry that the state machine has applied."""
        return self._driver.applied_index

    @property
    def commit_index(self) -> Index:
        """Index of the newest entry known to be committed (``CommitIndex``)."""
        return self._driver.core.commit_index

    @property
    def last_index(self) -> Index:
        """Index of the newest entry in the log, committed or not (``LastIndex``)."""
        return self._driver.core.last_index

    @property
    def current_term(self) -> Term:
        """The newest term that this server knows of (``CurrentTerm``)."""
        return self._driver.core.term

    @property
    def _leader_support(self) -> LeaderSupport:
        """The record of what the leader lacks. ``node.consensus`` adds its RPC methods to it."""
        return self._driver.leader_support

    def last_contact(self) -> float | None:
        """Return the seconds since the last contact with a leader; None if there was none.

        On the leader it is 0. (hashicorp/raft's ``LastContact`` returns the time itself.)
        """
        return 0.0 if self.is_leader else self._driver.core_status().last_leader_contact_s

    def get_configuration(self) -> PlacedConfiguration:
        """Return the latest configuration and the index of its entry (``GetConfiguration``).

        ``status().core.configuration_committed`` tells whether it is committed. The index is the
        ``prev_index`` of calls that change members.
        """
        core = self._driver.core_status()
        return PlacedConfiguration(core.configuration_index, core.configuration)

    def configuration(self) -> Configuration:
        """Return the latest configuration, which may not be committed yet."""
        return self._driver.published.latest_configuration

    def is_member(self, server_id: ServerID) -> bool:
        """Return whether ``server_id`` is in the latest or in the committed configuration."""
        return str(server_id) in self._driver.published.members

    def status(self) -> RaftStatus:
        """Return the status of this server and of its connections to peers."""
        return self._driver.status()

    def stats(self) -> dict[str, str]:
        """Return hashicorp/raft's ``Stats``: its keys, and its values as text."""
        return self._driver.stats()

    def metrics(self) -> RaftMetrics:
        """Return counters and durations since this server started."""
        return self._driver.metrics.snapshot()

    def no_leader(self, message: str) -> NoLeader:
        """Return a ``NoLeader`` error with the reason: no cluster, or voters that cannot be reached."""
        return waiting.no_leader(self._driver, message)
