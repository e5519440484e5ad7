"""What one server knows about its cluster and its peers, and which requests it allows therefore.

The rules are in ``identity``, ``admission``, ``first_members``, ``first_state`` and ``survivors``.
This module keeps their state.
"""

from collections.abc import Awaitable, Callable, Collection
from dataclasses import replace
from secrets import token_bytes
from typing import Protocol

import trio

from raft_over_libp2p import limits
from raft_over_libp2p.cluster_id import NONCE_BYTES, is_created_with, new_cluster_id
from raft_over_libp2p.config import RaftConfig
from raft_over_libp2p.core.messages import Greeting, Request, RequestVoteRequest
from raft_over_libp2p.core.ready import Role, Write
from raft_over_libp2p.core.status import CoreStatus
from raft_over_libp2p.errors import DiskFull, LocalProtocolError, TooManyOpenFiles
from raft_over_libp2p.gate import admission, first_members, first_state, identity
from raft_over_libp2p.gate.admission import FIRST_ENTRY, LeaderRequest, VoteRequest, log_end
from raft_over_libp2p.gate.survivors import Survivors, is_recovering
from raft_over_libp2p.storage.cluster_store import (
    FOUNDER,
    NO_FLOOR,
    ClusterRecord,
    ClusterStore,
    cluster_store_of,
)
from raft_over_libp2p.storage.interface import Stores
from raft_over_libp2p.types import NO_TERM, Index, LogPosition, ServerID, Term

_BEHIND = (
    "this server started without a log and has not caught up with a leader, so it does not vote: it may "
    "have lost entries. Start the other voters. If too many of them are lost for good, recover the cluster"
)
_SAME_STATE = "Give all founders the same state, and delete the folder of each one that had another"


class Server(Protocol):
    """The running server, as ``raft.driver.Driver`` implements it."""

    folder: Stores
    config: RaftConfig

    def core_status(self) -> CoreStatus: ...

    def alarm(self, peer: ServerID | None, message: str) -> None: ...


class Standing:
    """The record of one server, and the latest greeting of each peer."""

    def __init__(
        self,
        server: Server,
        key: bytes,
        run_on_disk: Callable[[Callable[[], None]], Awaitable[None]],
    ) -> None:
        """``key`` is a secret that stays the same when the server loses its folder.

        It is empty if the transport carries no greetings.
        """
        folder = server.folder
        store = cluster_store_of(folder)
        self._keeps_id = store is not None
        """An ID that a restart forgets could be taken for that of another cluster."""
        self._store = store or ClusterStore(folder.path, folder.server_id)
        self._server = server
        self._key = key
        self._run_on_disk = run_on_disk
        self._saving = trio.Lock()
        self._started_at = trio.current_time()
        self.record = self._store.record
        self.members: frozenset[ServerID] = frozenset()
        self.greetings: dict[ServerID, Greeting] = {}
        self.first_members = first_members.FirstMembers(server.core_status)
        self._unsupported_at: dict[ServerID, float] = {}
        """When each peer without a greeting rejected the protocol."""
        self._added_in: dict[ServerID, Term] = {}
        """The term in which this server, as the leader, added each member."""
        self._voters: tuple[ServerID, ...] = ()
        self._grew_in = NO_TERM
        """The term of the latest change of the voters, if this server was the only one before."""
        is_new_folder = self.record.floor is None
        self._has_lost = is_new_folder and self._store.member_of is not None
        self._must_be_added = self._has_lost or (
            is_new_folder and self._store.member_file.is_joining
        )
        self._applied_before = min(self._store.member_file.applied_index(), folder.log.last_index())
        self._is_stopping = False
        self._has_refused_vote = False
        self._survivors = Survivors(self.mismatch)
        self._reported: dict[ServerID | None, str] = {}

    def load(self, *, is_founder: bool = False) -> None:
        """Adapt the record to the log, before the server runs. Raises ``StateLost``.

        ``is_founder`` means that the caller knows the cluster to be new.
        """
        if is_founder:
            self._store.save(FOUNDER)
        core = self._server.core_status()
        self._grew_in = admission.term_of_growth(self._server.folder)
        record = admission.record_at_start(self._store, core, self._server.folder.stable.load())
        if identity.was_always_alone(core) and record.floor == NO_FLOOR:
            record = self._as_leader(record, core)
        # An earlier admission stays on disk: it shows that no folder was lost.
        if record.floor is not None:
            self._store.save(record)
        self.record = record

    # -- this server

    @property
    def is_admitted(self) -> bool:
        return self.record.floor is not None

    @property
    def is_caught_up(self) -> bool:
        """Whether the log reaches the floor."""
        floor = self.record.floor
        return floor is not None and log_end(self._server.core_status()) >= floor

    @property
    def votes_freely(self) -> bool:
        """Whether the rules of Raft alone are enough for elections."""
        return self.is_caught_up and not is_recovering(self._server.core_status())

    @property
    def waits_for_founders(self) -> bool:
        is_new = log_end(self._server.core_status()) <= FIRST_ENTRY
        return is_new and self._store.member_file.waits_for_founders

    @property
    def loss(self) -> str:
        """What happened and what to do, while this server waits for its removal. Otherwise empty."""
        if self.is_admitted or not self._has_lost:
            return ""
        return f"{self._store.loss} It does not vote. {self._store.advice}"

    @property
    def obstacle(self) -> str:
        """Why this server keeps its cluster from electing a leader, or an empty text."""
        odd_leader = filter(None, [self.first_members.odd_leader])
        peers = sorted({*self.members, *self.greetings, *odd_leader})
        reasons = [self.mismatch(peer) for peer in peers if self._differ(peer)] + [
            doubt
            for peer in peers
            if (doubt := self.first_members.doubt(peer)) and self.is_unproven(peer)
        ]
        if reasons and self._server.core_status().leader is None:
            return reasons[0]
        behind = _BEHIND if self._has_refused_vote and not self.is_caught_up else ""
        return self.loss or behind or self._survivors.obstacle(self._server.core_status())

    def unusable_members(self) -> dict[ServerID, str]:
        """Return the members whose latest greeting shows a lost or a wrong folder, with the reasons."""
        unusable = {}
        for peer in sorted(self.members):
            if self._is_foreign(peer):
                unusable[peer] = "belongs to another cluster"
            elif self._has_other_state(peer):
                unusable[peer] = "was founded with another state"
            elif self._differ(peer):
                unusable[peer] = "was founded with another list of members"
            elif peer in self.greetings and self.greetings[peer].has_lost_state:
                unusable[peer] = "has lost its Raft state"
        return unusable

    def set_members(self, members: Collection[ServerID]) -> None:
        core = self._server.core_status()
        others = frozenset(members) - {core.server_id}
        self._added_in = {peer: term for peer, term in self._added_in.items() if peer in others}
        if core.role is Role.LEADER:
            self._added_in.update(dict.fromkeys(others - self.members, core.term))
        self.members = others
        if core.configuration.voters != self._voters:
            has_grown = core.role is Role.LEADER and self._voters == (core.server_id,)
            self._voters = core.configuration.voters
            self._grew_in = core.term if has_grown else NO_TERM

    async def confirm_removal(self, members: Collection[str]) -> None:
        """Let any leader admit this server, which is not among the committed ``members``."""
        self._has_lost = self._must_be_added = False
        if len(members) == 1 and set(members).isdisjoint(self.greetings):
            # A Go peer cannot claim the exception for a cluster of two in a greeting.
            await self._admit(ClusterRecord(floor=NO_FLOOR))

    async def _admit(self, record: ClusterRecord) -> str:
        """Admit this server, with at least the floor of an admission before its restart."""
        floor = max(record.floor or NO_FLOOR, self._store.record.floor or NO_FLOOR)
        record = replace(record, floor=floor)
        return await self._update(lambda old: old if self.is_admitted else record)

    async def _update(self, change: Callable[[ClusterRecord], ClusterRecord]) -> str:
        """Make ``change`` durable, and then use it. Return why that failed, or an empty text."""
        async with self._saving:
            record = change(self.record)
            if not self._keeps_id:
                record = replace(record, cluster_id="", is_settled=False)
            if record != self.record:
                try:
                    await self._run_on_disk(lambda: self._store.save(record))
                except (DiskFull, TooManyOpenFiles) as error:
                    return self._report(None, str(error))
                self.record = record
        return ""

    def _report(self, peer: ServerID | None, message: str) -> str:
        """Tell the operator ``message``, unless it is the last one about ``peer``, and return it."""
        if self._reported.get(peer) != message:
            self._reported[peer] = message
            self._server.alarm(peer, message)
        return message

    # -- forks

    def is_contradicted_by(self, write: Write) -> bool:
        """Return whether ``write`` is the first to replace an entry that was applied before this start."""
        replaced = write.reset_to - 1 if write.reset_to else write.truncate_from
        if replaced is None or replaced > self._applied_before:
            return False
        self._applied_before = replaced - 1
        return True

    async def note_contradiction(self, proof: str) -> bool:
        """Store that the leader contradicts this server. Return False if the disk has no room for that.

        Raises:
            LogForked: there is a ``proof``, and the folder now has its mark.

        """
        try:
            await self._run_on_disk(self._store.note_contradiction)
        except (DiskFull, TooManyOpenFiles) as error:
            what = proof or "a leader contradicts this server"
            self._report(None, f"{what}. This server does nothing until it can store that: {error}")
            return False
        failure = await self._update(lambda record: replace(record, fork=proof))
        self._store.check_no_fork()
        return not failure

    def note_new_state(self) -> None:
        """Note that the leader has replaced the state or the entries that it may have contradicted."""
        self._store.fork_id = self._store.next_fork_id

    def note_snapshot(self, index: Index) -> None:
        """Note that the leader's snapshot at ``index`` has replaced the state."""
        self.note_new_state()
        # After a later snapshot, the state no longer stems from this server's own first state.
        is_first = index == FIRST_ENTRY.index
        self._store.first_state = (
            first_state.fingerprint_of(self._server.folder) if is_first else None
        )

    # -- greetings

    def greeting_for(self, peer: ServerID, asked: Greeting | None = None) -> Greeting:
        """Return this server's greeting for ``peer``, or its response to the greeting ``asked``."""
        core, record = self._server.core_status(), self.record
        admits = (
            asked is not None
            and core.configuration.has(peer)
            and admission.is_confirmed_without(core, peer, asked.uptime_s)
        )
        return Greeting(
            cluster_id=record.cluster_id,
            is_settled=record.is_settled,
            is_founder=record.is_founder,
            has_lost_state=bool(self.loss),
            first_members=first_members.digest_of(core),
            first_state=self._store.first_state,
            uptime_s=trio.current_time() - self._started_at,
            lists_you=peer in self.members,
            lists_only_you=self._is_second_voter(peer, core),
            counts_your_vote=core.configuration.is_voter(peer) and log_end(core) > FIRST_ENTRY,
            log_end=log_end(core) if admits else None,
            takes_you_as_new=admits and self.is_new(peer),
            last_entry=log_end(core),
        )

    def _is_second_voter(self, peer: ServerID, core: CoreStatus) -> bool:
        """Return whether this server was the only voter until it added ``peer``, who has not led since.

        A configuration of two is not enough. It may be outdated, or it may never have been committed.
        """
        are_two = set(core.configuration.voters) == {core.server_id, peer}
        return are_two and self._grew_in == core.last_log_term and self.is_caught_up

    def is_new(self, peer: ServerID) -> bool:
        """Return whether this leader relies on no entry and no vote of ``peer``."""
        core = self._server.core_status()
        if core.configuration_committed and not core.configuration.is_voter(peer):
            return True
        has_acknowledged = any(each.match_index for each in core.peers if each.peer == peer)
        return self._added_in.get(peer) == core.term and not has_acknowledged

    def knows(self, peer: ServerID) -> bool:
        """Return whether ``peer`` has greeted this server, or does not support greetings."""
        return peer in self.greetings or peer in self._unsupported_at

    def hear(self, peer: ServerID, greeting: Greeting | None) -> None:
        """Keep the greeting of ``peer``. None means that it does not support greetings."""
        for table in (self.greetings, self._unsupported_at, self._reported):
            if len(table) > len(self.members) + limits.MAX_PEERS_COUNTED:
                del table[next(known for known in table if known and known not in self.members)]
        if greeting is None:
            self.greetings.pop(peer, None)
            self._unsupported_at[peer] = trio.current_time()
        else:
            self.greetings[peer] = greeting
            self._warn_of_other_state(peer)
            if greeting.last_entry is not None:
                self._survivors.hear(self._server.core_status(), peer, greeting.last_entry)

    def is_greeting_due(self, peer: ServerID) -> bool:
        """Return whether the member ``peer`` was not greeted yet, or may have another ID."""
        greeting, own = self.greetings.get(peer), self.record
        if greeting is None:
            return not self.knows(peer)
        agrees = (greeting.cluster_id, greeting.is_settled) == (own.cluster_id, own.is_settled)
        return greeting.has_lost_state or not agrees

    # -- the cluster's ID

    def mismatch(self, peer: ServerID) -> str:
        """Return the reason if ``peer`` has the log of another cluster, or an empty text."""
        own = self._store.server_id
        if self._is_foreign(peer):
            return (
                f"{peer} belongs to another cluster ({self.greetings[peer].cluster_id}) than {own} "
                f"({self.record.cluster_id}); one of the two runs on the wrong folder"
            )
        if self._has_other_state(peer):
            return f"{peer} was founded with another state than {own}. {_SAME_STATE}"
        if self._differ(peer):
            members = ", ".join(self._server.core_status().configuration.ids)
            return (
                f"{peer} was founded with another list of members than {own}, which has {members}. "
                f"The two do not work together. {self._store.member_file.refounding_advice}"
            )
        return ""

    def _is_foreign(self, peer: ServerID) -> bool:
        greeting, is_member = self.greetings.get(peer), peer in self.members
        return bool(greeting and identity.is_foreign(self.record, greeting, is_member=is_member))

    def _differ(self, peer: ServerID) -> bool:
        has_other_members = self.first_members.differ(peer, self.greetings.get(peer))
        return has_other_members or self._has_other_state(peer)

    def _has_other_state(self, peer: ServerID) -> bool:
        own, greeting = self._store.first_state, self.greetings.get(peer)
        return first_state.differs(own, self._server.core_status, greeting)

    def _cannot_share_state(self, peer: ServerID) -> bool:
        own, core = self._store.first_state, self._server.core_status()
        is_founder = bool(self._key) and peer in self.members and not self.is_admitted
        return is_founder and first_state.cannot_share(own, core, self.greetings.get(peer))

    def _check_first_state(self, odd_leader: ServerID | None = None) -> None:
        """Apply rule 3 of ``first_state``. ``odd_leader`` has sent another first snapshot."""
        found = [odd_leader] if odd_leader else filter(self._has_other_state, self.greetings)
        if not (odd := list(filter(self._is_trusted, found))):
            return
        core = self._server.core_status()
        has_led = odd_leader or any(self.greetings[peer].counts_your_vote for peer in odd)
        is_outvoted = len({*core.configuration.voters} - {*odd}) < core.configuration.quorum()
        if log_end(core) == FIRST_ENTRY and (has_led or is_outvoted):
            raise LocalProtocolError(
                f"this founder cannot work with {', '.join(odd)}: they were founded with different "
                f"states. {_SAME_STATE}. Nothing was committed in {self._store.path}"
            )

    def is_unproven(self, peer: ServerID) -> bool:
        """Return whether this server has only its first entry, and that of ``peer`` may differ."""
        return self.first_members.is_unproven(self.greetings.get(peer))

    async def agree(self) -> None:
        """Apply the rules of ``identity`` to the latest greetings.

        Raises:
            StateLost: this server founded a second cluster.
            LocalProtocolError: its cluster has another first state.

        """
        for peer, greeting in list(self.greetings.items()):
            if self.record.is_founder and self._is_claim(peer, greeting):
                await self._stop(peer)
        self._check_first_state()
        # A server that has left its cluster adopts no cluster ID. Otherwise it could take a newly
        # founded cluster for the one that wrote its log.
        if self.is_admitted and not (self.record.is_settled or self._store.member_file.has_left()):
            await self._update(self._agreed)
        core = self._server.core_status()
        if core.role is Role.CANDIDATE and (waiting := self._survivors.obstacle(core)):
            self._report(None, waiting)

    def _agreed(self, record: ClusterRecord) -> ClusterRecord:
        for peer in sorted(self.members & self.greetings.keys()):
            record = identity.merged(record, self.greetings[peer])
        core = self._server.core_status()
        return self._as_leader(record, core) if core.role is Role.LEADER else record

    def _as_leader(self, record: ClusterRecord, core: CoreStatus) -> ClusterRecord:
        if record.is_settled or not self._keeps_id:
            return record
        if not core.configuration.has(core.server_id):
            return record  # Members that have its removal would not take its ID.
        own = record.cluster_id or new_cluster_id(token_bytes(NONCE_BYTES), self._key)
        now = trio.current_time()
        unsupported_for_s = {peer: now - at for peer, at in self._unsupported_at.items()}
        is_settled = identity.is_unanimous(own, core, self.greetings, unsupported_for_s)
        return replace(record, cluster_id=own, is_settled=is_settled)

    def _is_claim(self, peer: ServerID, greeting: Greeting | None) -> bool:
        """Return whether ``peer`` shows that this founder has a vote in an older cluster.

        Without a ``greeting``, the peer has sent a request that only members get.
        """
        if greeting is not None and (
            not greeting.counts_your_vote or greeting.cluster_id == self.record.cluster_id
        ):
            return False
        is_credible = self._is_trusted(peer) or (
            greeting is not None and is_created_with(greeting.cluster_id, self._key)
        )
        if is_credible and identity.was_always_alone(self._server.core_status()):
            return True  # No other server can have this log.
        return (
            greeting is not None
            and self._keeps_id
            and identity.is_older_cluster(
                self.record, greeting, self._key, is_member=peer in self.members
            )
        )

    def _is_trusted(self, peer: ServerID) -> bool:
        trusted = self._server.config.trusted_peers
        return trusted is None or peer in trusted or peer in self.members

    async def _stop(self, peer: ServerID) -> None:
        if self._is_stopping:  # Two errors would reach the caller as an exception group.
            await trio.sleep_forever()
        self._is_stopping = True
        await self._update(lambda record: replace(record, claimed_by=peer))
        raise admission.second_cluster(self._store, peer)

    # -- requests

    def allows_all(self, peer: ServerID) -> bool:
        """Return whether only the requests for votes between this server and ``peer`` need a check."""
        is_known = self.is_admitted and self.knows(peer) and not self.is_unproven(peer)
        return is_known and not self.mismatch(peer) and not self._lacks_proof(peer)

    def _lacks_proof(self, peer: ServerID) -> bool:
        """Return whether this server has left its cluster, and ``peer`` does not have that cluster's ID."""
        greeting, own = self.greetings.get(peer), self.record.cluster_id
        has_same_id = own and greeting and greeting.cluster_id == own
        return not has_same_id and self._store.member_file.has_left()

    async def check_inbound(self, peer: ServerID, request: Request) -> str:
        """Return why the core must not get ``request`` of ``peer``, who was just greeted, or "".

        Raises:
            StateLost: this server founded a second cluster.
            LocalProtocolError: ``peer`` leads, and has another first state.

        """
        greeting = self.greetings.get(peer)
        is_for_members = isinstance(request, VoteRequest | LeaderRequest)
        if is_for_members and self.record.is_founder and self._is_claim(peer, greeting):
            await self._stop(peer)
        if is_for_members and self._cannot_share_state(peer):
            raise LocalProtocolError(
                f"the founder {peer} runs Go, and would not get the state of this founder. Delete "
                f"{self._store.path}, open it without a state, and commit the state afterwards"
            )
        if first_state.is_other_snapshot(self._store.first_state, request):
            self._check_first_state(odd_leader=peer)
        if is_for_members and self.is_unproven(peer) and self._is_trusted(peer):
            self.first_members.compare_entry(peer, request)
        if why := await self._check_founding(peer, request):
            return why
        refusal = ""
        if isinstance(request, VoteRequest):
            core, end = self._server.core_status(), _end_of(request)
            self._survivors.hear(core, peer, end)
            waiting = self._survivors.refusal(core, end, core.server_id)
            refusal = waiting or await self._check_candidate(peer, request)
        elif isinstance(request, LeaderRequest) and not self.is_admitted:
            refusal = await self._check_leader(peer, request)
        return self._check_cluster(peer) or refusal

    async def check_outbound(self, peer: ServerID, request: Request) -> str:
        """Return why ``request`` must not be sent to ``peer``, or an empty text."""
        if mismatch := self._check_cluster(peer) or await self._check_founding(peer, request):
            return mismatch
        if isinstance(request, VoteRequest):
            # Without greetings, only this request tells the voter where this server's log ends.
            core = self._server.core_status()
            waiting = self._survivors.refusal(core, _end_of(request), peer) if self._key else ""
            return waiting or ("" if self._may_elect(request) else _BEHIND)
        if isinstance(request, LeaderRequest):  # Without admission, it has won the first election.
            return await self._admit(FOUNDER)
        return ""

    async def _check_founding(self, peer: ServerID, request: Request) -> str:
        if self._differ(peer):
            return self._check_cluster(peer)
        self._warn_of_other_state(peer)
        if self._cannot_share_state(peer):
            return f"{peer} sends no greeting, so it would not get the state of this founder"
        if isinstance(request, VoteRequest) and self.is_unproven(peer):
            return await self.first_members.check_vote(peer, request)
        return ""

    def _warn_of_other_state(self, peer: ServerID) -> None:
        if peer in self.members and self.knows(peer) and not self._has_other_state(peer):
            core, greeting = self._server.core_status(), self.greetings.get(peer)
            if why := first_state.doubt(self._store.first_state, core, greeting):
                self._report(peer, f"{peer} {why}, so the states of the two may differ")

    def _check_cluster(self, peer: ServerID) -> str:
        mismatch = self.mismatch(peer)
        if not mismatch and self._lacks_proof(peer):
            return (
                f"{self._store.server_id} has left its cluster, and {peer} lacks that cluster's ID"
            )
        return self._report(peer, mismatch) if mismatch and self._is_trusted(peer) else mismatch

    def _may_elect(self, request: VoteRequest) -> bool:
        end = _end_of(request)
        if self.record.floor is not None:
            return end >= self.record.floor
        has_run = self._store.record.floor is not None or any(
            greeting.is_settled and greeting.counts_your_vote and self._is_trusted(peer)
            for peer, greeting in self.greetings.items()
        )
        return end <= FIRST_ENTRY and not has_run

    async def _check_candidate(self, peer: ServerID, request: VoteRequest) -> str:
        is_second_voter = peer in self.greetings and self.greetings[peer].lists_only_you
        if not self.is_admitted and not self._is_trusted(peer):
            why = (
                f"{peer} is neither a member nor trusted; if it is a member, add it to trusted_peers, "
                "or to the list of founders"
            )
            return self._report(peer, why) if is_second_voter else why
        if not self.is_admitted and self._must_be_added:
            return self._note_loss()
        if self._may_elect(request):
            return await self._admit(FOUNDER) if isinstance(request, RequestVoteRequest) else ""
        if is_second_voter:
            return ""
        if self._server.folder.stable.load().vote == peer:  # The exception has applied before.
            return ""
        self._has_refused_vote = True
        return self._report(None, _BEHIND)

    async def _check_leader(self, peer: ServerID, request: LeaderRequest) -> str:
        if not self._is_trusted(peer):
            return ""  # The core refuses this leader, and says why.
        leader = self.greetings.get(peer)
        if leader is None:
            if self._must_be_added:
                return self._note_loss()
            floor = admission.floor_of(request)
            return await self._admit(ClusterRecord(floor=floor)) if floor else ""
        if self._must_be_added and leader.log_end and not leader.takes_you_as_new:
            return self._note_loss()
        if leader.log_end is None:
            return (
                self.loss
                or "this server has no log, and waits until other voters confirm the leader"
            )
        if leader.is_settled and not leader.takes_you_as_new:
            self._report(
                None,
                f"this server is a voter, but {self._store.path} has no log: it may have lost its "
                "folder. It gets the log from the leader, and does not vote until it has caught up",
            )
        # A blank server gets this leader's first state.
        if not self._server.core_status().last_index:
            self._store.first_state = leader.first_state
        return await self._admit(admission.admitted_by(leader))

    def _note_loss(self) -> str:
        """Record that the cluster counts on this server, which has no log."""
        self._has_lost = True
        return self.loss


def _end_of(request: VoteRequest) -> LogPosition:
    return LogPosition(request.last_log_term, request.last_log_index)
