"""Gathers the state of the whole cluster on any member (``GET /raft/overview``).

Only the leader knows how far the members lag, and only each peer knows whether its disk is full. So this
peer asks all members. Values of Go peers, and of peers that do not answer in time, are None.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import KW_ONLY, dataclass, replace
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final, Literal, TypeAlias

import trio
from msgspec import UNSET

from keys.peer_id import PeerID
from node import limits
from node.consensus.interface import pinset_of
from node.consensus.services import VERSION
from node.consensus.topology import Topology
from node.content.members.member_space import MemberSpace
from node.errors import Cause
from node.monitoring.balance_advice import balance_notes, room_notes
from node.monitoring.block_checks import checked_members, checks_view, notes_of
from node.monitoring.condition_monitor import IS_JOINING
from node.monitoring.connections import (
    add_reached,
    link_report,
    relayed_notes,
    relayed_views,
    unconnected_pairs,
    unconnected_problems,
)
from node.monitoring.content_overview import ContentSources, content_problems, copies_view
from node.monitoring.digest_check import pinset_problems, pinset_views
from node.monitoring.events import Event, Events
from node.monitoring.managed_kubo import kubo_notes
from node.monitoring.member_version import MemberVersion, version_of
from node.monitoring.overview_body import (
    EventView,
    LeaderView,
    MemberView,
    OverviewBody,
    PinningView,
    PinsView,
    WritesView,
)
from node.monitoring.raft_monitor import RaftMonitor
from node.monitoring.reachability import NOT_READY, longest_round_trip_s, member_reports
from node.monitoring.slow_disks import SLOW_S, describe_slow
from node.monitoring.survival import spread_notes
from node.monitoring.task_status import failing_tasks, task_problems
from node.monitoring.timeout_advice import lease_advice, timeout_advice
from node.monitoring.write_history import WriteHistory
from node.peers.absence_note import AbsenceNote
from node.peers.founders import Founders
from node.rpc.causes import causes_in
from node.rpc.client import RpcClient
from node.rpc.errors import RemoteError, RpcError
from node.rpc.methods import PEER_REPORT
from node.rpc.peer_description import SilentPeer
from node.rpc.peer_report import (
    MAX_BYTES,
    ContentReport,
    DiskReport,
    LeaderReport,
    PeerReport,
    PinsetReport,
    RelayReport,
    SpaceReport,
    why_not_ready,
)
from node.rpc.remote_method import Method
from node.rpc.wire import ErrorType
from node.space.advice import LIMIT_REACHED, LIMIT_REACHED_IN_0_4, without_moves
from node.space.disk_space import describe_low
from node.tracker.interface import PinTracker
from node.work.task import BackgroundTask
from pinstate.cid import cid_text
from pinstate.pin import NANOSECONDS_PER_S
from raft_over_libp2p.core.disk_pace import STALL_TIMEOUTS
from raft_over_libp2p.core.ready import Role
from raft_over_libp2p.errors import InconsistentState, RaftError
from raft_over_libp2p.raft.status import RaftStatus
from raft_over_libp2p.types import Server, ServerID, Suffrage

if TYPE_CHECKING:
    from node.consensus import Consensus
    from node.peers.directory import Directory

_Answers: TypeAlias = Mapping[PeerID, PeerReport | None]
"""The reports of the peers that answered; None of a Go peer."""
_Role: TypeAlias = Literal["leader", "voter", "learner", "nonvoter"]

_ROLES: Final[Mapping[Suffrage, _Role]] = {
    Suffrage.VOTER: "voter",
    Suffrage.STAGING: "learner",
    Suffrage.NONVOTER: "nonvoter",
}


@dataclass(eq=False, repr=False)
class Overview:
    """Gathers the overview, and answers the other members that do so."""

    _consensus: Consensus
    _directory: Directory
    _tracker: PinTracker
    _client: RpcClient
    _raft_monitor: RaftMonitor
    _events: Events
    _history: WriteHistory
    _other_space: MemberSpace
    _: KW_ONLY
    has_ipfs: bool
    content: ContentSources
    disk: Callable[[], DiskReport]
    absence: AbsenceNote
    """The file of this note exists while this peer asks to be added."""
    founders: Founders | None
    pinsets: Callable[[], Mapping[str, PinsetReport]] = dict
    relay: Callable[[], RelayReport] = RelayReport
    member_tasks: Callable[[], Sequence[BackgroundTask]] = tuple

    def methods(self) -> dict[str, Method]:
        """Return the RPC method that other peers call."""

        async def report(_caller: PeerID, _: None) -> PeerReport:
            await self.content.space.refresh()
            return self._own_report()

        return PEER_REPORT.handler(report)

    def _own_report(self) -> PeerReport:
        status, election = self._consensus.status(), self._raft_monitor.election
        leader = None
        if status.core.role is Role.LEADER and election is not None:
            leader = LeaderReport(
                since=_iso(election.since),
                reason=self._events.with_names(election.reason),
                commit_p99_s=self._history.latency.commit_p99_s(self._consensus.metrics()),
                members=member_reports(status),
                round_trip_s=longest_round_trip_s(status),
            )
        write_s, lease_s = status.core.disk_write_s, status.config.leader_lease_timeout_s
        return PeerReport(
            has_ipfs=self.has_ipfs,
            is_disk_full=status.is_disk_full,
            leader=leader,
            content=self.content.report(),
            links=link_report(status),
            version=VERSION,
            disk=self.disk(),
            pinsets=self.pinsets(),
            names=self._directory.names(),
            relay=self.relay(),
            not_ready=why_not_ready(status.core),
            failing_tasks=failing_tasks(self.member_tasks()),
            slow_write_s=write_s if write_s >= SLOW_S else None,
            expired_lease_s=lease_s if self._raft_monitor.has_lease_expired else None,
        )

    async def gather(self) -> OverviewBody:
        """Return the overview. This takes up to ``OVERVIEW_CALL_S`` if a member does not answer."""
        answers, refusing, reached_by_go = await self._ask_members()
        pins = self._pins()
        status, metrics = self._consensus.status(), self._consensus.metrics()
        core = status.core
        leader = PeerID.parse(core.leader) if core.leader else None
        report = answers.get(leader) if leader else None
        led = report.leader if report else None
        members = [self._member(each, status, answers, led) for each in core.configuration.servers]
        _add_pinsets(members, answers)
        links = {
            str(peer): each.links
            for peer, each in answers.items()
            if each and each.links is not None
        }
        relays = {str(peer): each.relay for peer, each in answers.items() if each and each.relay}
        down = [each["id"] for each in members if not each["is_reachable"]]
        topology = Topology(core.configuration.ids, links, relays, down)
        body = OverviewBody(
            id=core.server_id,
            peername=self._directory.name_of(self._consensus.peer_id),
            time=_iso(datetime.now(UTC)),
            leader=None,
            voters=len(core.configuration.voters),
            quorum=core.configuration.quorum(),
            may_fail=_may_fail(status, members, answers, led, topology),
            members=members,
            unconnected=unconnected_pairs(core.configuration.ids, links, reached_by_go),
            relayed=relayed_views(topology.relayed),
            pins=pins,
            writes=WritesView(
                committed=metrics.entries_applied,
                commit_p99_s=led.commit_p99_s if led else None,
                fsync_p99_s=self._history.latency.fsync_p99_s(metrics),
            ),
            problems=[],
            events=[_event(each) for each in self._events.latest(limits.MAX_OVERVIEW_EVENTS)],
        )
        if leader is not None:
            # A Go leader tells neither, but this peer may have observed its election.
            observed = self._raft_monitor.election
            since = _iso(observed.since) if observed else None
            reason = self._events.with_names(observed.reason) if observed else None
            body["leader"] = LeaderView(
                id=str(leader),
                name=self._directory.name_of(leader),
                term=core.term,
                since=led.since if led else since,
                reason=led.reason if led else reason,
            )
        contents = {str(p): each.content for p, each in answers.items() if each and each.content}
        checks = {peer: each.checks for peer, each in contents.items() if each.checks}
        counts = self.content.parts.counter.counts
        body["copies"] = copies_view(counts, body, self._consensus.raft.applied_index, checks)
        body["notes"] = [*notes_of(body), *spread_notes(body["copies"]), *relayed_notes(body)]
        body["notes"] += balance_notes(members, counts)
        body["notes"] += room_notes(counts)
        body["notes"] += kubo_notes(members, answers)
        body["notes"] += [
            note
            for peer, each in answers.items()
            if each and each.expired_lease_s
            for note in lease_advice(
                self._directory.name_of(peer), each.expired_lease_s, status.config
            )
        ]
        # A peer with an empty folder refuses everybody, and knows no members.
        lists = [self._directory.latest(peer).cluster_peers for peer in refusing]
        is_excluded = (
            leader is None
            and any(lists)
            and not any(core.server_id in members for members in lists)
        )
        body["problems"] = problems_of(
            body,
            content_problems(body, contents, counts),
            is_removed=self._raft_monitor.is_removed,
            is_excluded=is_excluded,
            is_loading=core.is_loading,
            can_elect=not status.obstacle,
        )
        reported = *_obstacles(members, answers), *task_problems(body, answers)
        body["problems"] += [_with_names(text, members) for text in reported]
        if not core.has_heard_leader and core.last_index > 1:
            has_applied = core.applied_index >= core.last_index
            lack = "heard from a leader since its start" if has_applied else "applied its whole log"
            body["problems"].append(f"this peer has not {lack}, so it may show too few pins")
        if status.has_lost_state:
            body["problems"] = [
                "this peer has lost its Raft state and does not vote; remove it on a member:",
                f"raft-node peers rm {core.server_id}",
            ]
        elif status.obstacle and core.last_index <= 1:
            body["problems"] = [status.obstacle]  # The other problems of a founder follow from it.
        elif leader is None and not core.configuration.has(core.server_id) and self.absence.exists:
            body["problems"] = [IS_JOINING]
        elif status.obstacle:
            body["problems"][:0] = _with_names(status.obstacle, members).split(". ")
        body["problems"][:0] = filter(None, [self.founders.conflict] if self.founders else [])
        # Without a leader, use what this peer measured when it led.
        round_trip_s = led.round_trip_s if led else longest_round_trip_s(status)
        body["problems"] += timeout_advice(round_trip_s, status.config)
        return body

    async def _ask_members(self) -> tuple[_Answers, Sequence[PeerID], set[str]]:
        """Return the reports of the connected members that answer in time, and this peer's.

        The second result lists the peers that refuse to answer, because they do not consider this peer a
        member. The third has the members that Go members reach. It is filled only if this peer is
        disconnected from some member.
        """
        refusing: list[PeerID] = []
        reached_by_go: set[str] = set()
        own = self._consensus.peer_id
        answers: dict[PeerID, PeerReport | None] = {}

        async def ask(peer: PeerID) -> None:
            try:
                answers[peer] = await PEER_REPORT.call(
                    self._client, peer, None, timeout_s=limits.OVERVIEW_CALL_S
                )
            except RemoteError as error:
                if error.error_type is ErrorType.AUTHORISATION:
                    refusing.append(peer)
                elif len(connected) < len(links):
                    nursery.start_soon(add_reached, self._client, peer, reached_by_go)
                answers[peer] = None  # A Go peer has no such method.
            except RpcError:
                return
            report = answers[peer]
            if report:
                self._directory.add_names(report.names)
            content = report.content if report else None
            space = content.space if content else None
            if space is None or (space.used_bytes is not None and _limit_bytes(space) is None):
                await self._other_space.check(peer, reads_errors=content is None)

        # Another task dials the members. To do it here, too, would delay every overview.
        links = self._consensus.status().links
        connected = [peer for peer, link in links.items() if link.is_connected]
        with trio.move_on_after(limits.OVERVIEW_CALL_S):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self.content.refresh)
                for peer in connected:
                    nursery.start_soon(ask, PeerID.parse(peer))
        return {own: self._own_report()} | answers, refusing, reached_by_go

    def _member(
        self, server: Server, status: RaftStatus, answers: _Answers, led: LeaderReport | None
    ) -> MemberView:
        peer = PeerID.parse(server.id)
        is_self, is_leader = server.id == status.core.server_id, server.id == status.core.leader
        report = answers.get(peer)
        unusable = status.unusable.get(server.id)
        seen = led.members.get(server.id) if led and not unusable else None
        is_reachable = peer in answers if seen is None or is_self else seen.is_reachable
        is_reachable = is_reachable and not unusable
        # Members report nothing to a removed peer.
        is_told = is_reachable and status.core.configuration.has(status.core.server_id)
        ipfs, ipfs_error = self._ipfs(peer, report) if is_told else (None, "")
        disk = (report.disk or DiskReport(is_full=report.is_disk_full)) if report else None
        not_ready = report.not_ready if report else None
        if report is None and seen and seen.is_reachable and seen.is_loading:
            not_ready = "loading"
        if unusable:
            problem = f"{unusable}; {_advice(status)}"
        elif report and report.slow_write_s and not (disk and disk.is_full):
            problem = describe_slow(report.slow_write_s)
            problem += f". Also, {ipfs_error}" if ipfs_error else ""
        elif not is_reachable:
            link = status.peers.get(server.id)
            cause = f": {link.last_error}" if link and link.last_error else ""
            problem = seen.problem if seen else f"does not respond{cause}"
        elif disk and disk.is_full:
            problem = "the disk is full; free some space, and it continues by itself"
            problem += f". Also, {ipfs_error}" if ipfs_error else ""
        elif not_ready == "loading" or (not_ready and status.core.leader):
            problem = NOT_READY[not_ready]
        elif seen and seen.problem:
            problem = seen.problem
        else:
            problem = ipfs_error
        content = report.content if report else None
        space = self._space(peer, content) if is_told and ipfs != "down" else SpaceReport()
        described = self._directory.latest(peer).version
        version = version_of(report, described) if peer in answers else MemberVersion()
        # The leader counts acknowledged entries, which say nothing about the pinset of such a member.
        lag = None if not_ready else seen
        seems_slow = Cause.SLOW_RAFT_DISK in causes_in(problem)  # The leader sends only a text.
        return MemberView(
            id=server.id,
            name=self._directory.name_of(peer),
            role="leader" if is_leader else _ROLES[server.suffrage],
            is_self=is_self,
            is_reachable=is_reachable,
            lag_entries=lag.lag_entries if lag else 0 if is_leader and led else None,
            lag_s=lag.lag_s if lag else 0.0 if is_leader and led else None,
            disk=None if disk is None else "full" if disk.is_full else "ok",
            ipfs=ipfs,
            ipfs_id=self._directory.latest(peer).ipfs.id or None,
            problem=problem,
            last_failure=seen.last_failure if seen else "",
            last_failure_s=seen.last_failure_s if seen else None,
            leftovers=content.leftovers if content else None,
            is_draining=content.is_draining if content else None,
            clock_offset_s=self.content.parts.clocks.offsets_s.get(peer),
            is_disk_low=report.disk.is_low if report and report.disk else None,
            is_disk_slow=bool(report and report.slow_write_s) or seems_slow,
            disk_free_bytes=disk.free_bytes if disk else None,
            implementation=version.implementation,
            version=version.version,
            checks=checks_view(content.checks, self._pin_name)
            if content and content.checks
            else None,
            repair_after_s=content.repair_after_s if content else None,
            used_bytes=space.used_bytes,
            free_bytes=0 if ipfs == "full" else space.free_bytes,
            limit_bytes=space.limit_bytes,
            pinned_bytes=space.pinned_bytes,
            unsized_pins=space.unsized_pins,
            largest_pin_bytes=space.largest_bytes,
            not_ready=not_ready,
        )

    def _space(self, peer: PeerID, content: ContentReport | None) -> SpaceReport:
        if space := content.space if content else None:
            if space.used_bytes is not None and _limit_bytes(space) is None:
                return replace(space, limit_bytes=self._other_space.report(peer).limit_bytes)
            return replace(space, limit_bytes=_limit_bytes(space))
        # A store has the ID of its member. Before the member has described itself, it may be a store.
        is_store = self._directory.latest(peer).ipfs.id in {str(peer), ""}
        return self._other_space.report(peer, is_store=is_store)

    def _pin_name(self, cid: str) -> str:
        with suppress(RaftError):
            if pin := pinset_of(self._consensus).get(cid):
                return pin.name
        return ""

    def _ipfs(
        self, peer: PeerID, report: PeerReport | None
    ) -> tuple[Literal["ok", "none", "down", "full"] | None, str]:
        """Return the state of the IPFS daemon of ``peer``, and why it is down or lacks room."""
        ipfs = self._directory.latest(peer).ipfs
        if report is not None and not report.has_ipfs:
            return "none", ""
        content = report.content if report else None
        if error := (content and content.ipfs_error) or ipfs.error:
            return "down", error
        if why_full := content.why_full if content else self._other_space.why_full(peer):
            why_full = LIMIT_REACHED if why_full == LIMIT_REACHED_IN_0_4 else why_full
            return "full", self._helpful(why_full, peer)
        # A Go member describes itself only after its IPFS daemon has answered.
        if report is None and isinstance(self._directory.latest(peer), SilentPeer):
            return None, "it did not describe itself in time; check whether its IPFS daemon hangs"
        why_waiting = self._helpful(content.why_waiting, peer) if content else ""
        return ("ok" if ipfs.id else None), why_waiting

    def _helpful(self, advice: str, peer: PeerID) -> str:
        """Return ``advice``, without a new member and a rebalance unless a copy of ``peer`` can move."""
        counts, can_move = self.content.parts.counter.counts, self.content.has_default_factor
        if counts and counts.movable is not UNSET:
            can_move = bool(counts.movable.get(str(peer)))
        return advice if can_move else without_moves(advice)

    def _pins(self) -> PinsView:
        total = None
        if not self._consensus.status().core.is_loading:
            with suppress(InconsistentState):
                total = len(pinset_of(self._consensus))
        failed, error = self._tracker.failures
        return PinsView(
            total=total,
            # Without an IPFS daemon the pins wait forever, which is not a problem.
            queued=self._tracker.queue_length if self.has_ipfs else 0,
            failed=failed,
            error=error,
            pinning=[
                PinningView(cid=cid_text(info.cid), name=info.pin.name, blocks=info.blocks)
                for info in self._tracker.pinning[: limits.MAX_OVERVIEW_PINNING]
            ],
        )


def _limit_bytes(space: SpaceReport) -> int | None:
    """Return the limit that ``space`` states or implies. A full member of 0.4 implies none."""
    if space.limit_bytes is None and space.used_bytes is not None and space.free_bytes:
        return min(space.used_bytes + space.free_bytes, MAX_BYTES)
    return space.limit_bytes


def _obstacles(members: Sequence[MemberView], answers: _Answers) -> Iterator[str]:
    for member in members:
        report = answers.get(PeerID.parse(member["id"]))
        content = report.content if report else None
        if content and content.gc_obstacle:
            yield f"{member['name']}: {content.gc_obstacle}"
        if content and content.kubo and (error := content.kubo.sync_error):
            yield (
                f"{member['name']}: its Kubo takes no pins until its disk works again, which may need "
                f"a new mount: {error}"
            )


def _add_pinsets(members: Sequence[MemberView], answers: _Answers) -> None:
    ids = {member["id"] for member in members}
    views = pinset_views(
        {
            str(peer): {other: each for other, each in report.pinsets.items() if other in ids}
            for peer, report in answers.items()
            if report and str(peer) in ids
        }
    )
    for member in members:
        member["pinset"] = views.get(member["id"])


def _may_fail(
    status: RaftStatus,
    members: Sequence[MemberView],
    answers: _Answers,
    led: LeaderReport | None,
    topology: Topology,
) -> int:
    """Count no voter as a spare one that has a full or hanging disk, or does not get the leader's entries.

    A voter with such a disk makes up the quorum until it refuses entries.
    """
    configuration = status.core.configuration
    stall_s = STALL_TIMEOUTS * status.config.election_timeout_s
    hanging = {
        str(p) for p, each in answers.items() if each and (each.slow_write_s or 0) >= stall_s
    }
    voters = [m for m in members if m["is_reachable"] and configuration.is_voter(ServerID(m["id"]))]
    refusing = {str(peer) for peer, report in answers.items() if report and report.is_disk_full}
    if sum(voter["id"] not in refusing for voter in voters) < configuration.quorum():
        return -1
    has_leader = any(member["role"] == "leader" for member in members)
    if not has_leader and not topology.can_elect([v["id"] for v in voters], configuration.quorum()):
        return -1
    slow = {voter["id"] for voter in voters if voter.get("is_disk_slow")}
    seen = led.members if led else {}
    behind = {peer for peer, each in seen.items() if each.lag_entries and each.problem} - slow
    # A Go leader tells no lag. A member that it cannot serve knows that it has got nothing.
    behind |= {v["id"] for v in voters if has_leader and v.get("not_ready") == "no-contact"}
    spare = [v["id"] for v in voters if v["disk"] != "full" and v["id"] not in hanging | behind]
    return topology.tolerance(spare, configuration.quorum())


def _with_names(text: str, members: Sequence[MemberView]) -> str:
    """Replace the IDs of members, which would fill a line of the terminal."""
    for member in members:
        text = text.replace(member["id"], member["name"])
    return text


def _advice(status: RaftStatus) -> str:
    """Return what to do about a member with a lost or a wrong folder."""
    configuration = status.core.configuration
    if len(set(configuration.voters) - status.unusable.keys()) >= configuration.quorum():
        return "remove it with `raft-node peers rm`"
    return "no majority is left: see `recover-cluster`"


def problems_of(
    body: OverviewBody,
    of_content: Iterable[str],
    *,
    is_removed: bool,
    is_excluded: bool,
    is_loading: bool = False,
    can_elect: bool = True,
) -> list[str]:
    """Return one sentence for each problem, the most likely cause first.

    ``is_excluded`` tells that other peers do not accept this peer as a member, although its log says
    that it is one. ``is_loading`` tells that this peer still loads its pinset. Without ``can_elect``, the
    caller names what prevents an election.
    """
    if not body["members"]:
        return ["this peer is in no cluster yet; run `raft-node peers add` on a member"]
    is_member = any(each["is_self"] for each in body["members"])
    if is_removed or (not is_member and body["leader"] is None):
        return ["this peer was removed; to add it again, run `raft-node peers add` on a member"]
    if is_excluded:
        return [
            "the other members removed this peer, or recovered the cluster without it",
            "move raft/ away, run `raft-node init --force --wait`, and add the peer again",
        ]
    members = [each for each in body["members"] if each["problem"]]
    members.sort(key=lambda each: (each["is_reachable"], each["disk"] != "full"))
    problems = [*pinset_problems(body), *(f"{each['name']}: {each['problem']}" for each in members)]
    names = {each["id"]: each["name"] for each in body["members"]}
    problems += unconnected_problems(body.get("unconnected", []), names)
    if body["leader"] is None and body["may_fail"] < 0:
        problems.append(
            f"no leader: {body['quorum']} voters must reach each other. Check the network and "
            "their daemons"
        )
    elif body["leader"] is None and can_elect:
        problems.append("no leader: the voters are electing one")
    problems += [
        f"{each['name']}: {describe_low(each.get('disk_free_bytes'))}"
        for each in body["members"]
        if each.get("is_disk_low") and each["disk"] != "full"
    ]
    pins = body["pins"]
    if pins["total"] is None and not is_loading:
        problems.append("the pinset of this peer is inconsistent; see `raft-node status --verbose`")
    damaged = sum(checks["damaged"] for each, checks in checked_members(body) if each["is_self"])
    if pins["failed"] > damaged:  # Damaged copies have a sentence of their own.
        noun = "pin" if pins["failed"] == 1 else "pins"
        problems.append(f"{pins['failed']} {noun} failed on this peer: {pins['error']}")
    return [*problems, *of_content]


def _event(event: Event) -> EventView:
    return EventView(
        time=_iso(datetime.fromtimestamp(event.time_ns / NANOSECONDS_PER_S, UTC)),
        level=event.level,
        component=event.component,
        text=event.text,
    )


def _iso(time: datetime) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ")
