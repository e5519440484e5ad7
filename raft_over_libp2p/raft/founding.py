"""Bootstrap a folder only if its cluster is new.

Contract
--------
A founder that lost its folder must not start again as if nothing had happened: it has forgotten its
votes and the entries that it acknowledged. To tell it from a founder that only starts late, all founders
pass two stages together:

1. A blank founder bootstraps when all others have responded, and none of them is active.
2. A bootstrapped founder starts Raft when all others are bootstrapped, or one of them is active.

So no founder becomes active before every founder has a durable log. If a blank founder finds an active
one, it has lost its data, and raises ``ClusterExists``. The stage is derived from the folder, so a
founder can crash at any point. A new cluster needs all founders once; after that a majority is enough.

Founders without known IDs
--------------------------
``ListFounding`` passes the same stages with a list of addresses. A server that lost its key looks new
there, so a founder is a ``Seat``: a key together with one folder.

1. A blank server bootstraps when it is listed, and all listed servers are blank, have the same list, and
   saw the same seats. It also bootstraps when another server has bootstrapped with its seat.
2. A bootstrapped server starts Raft when all listed servers answer, and each that has a seat is
   bootstrapped. It also starts when one of them is active.
3. A blank server that finds an active one founds nothing. It joins, unless it finds several clusters.

So before a cluster acknowledges a write, each listed founder that still has its folder is bootstrapped.
A folder with a log never counts as blank, and an answer is never inferred from silence. So no second
cluster is founded while one listed member keeps its folder.

A recovery makes a second cluster if the servers that it left out return. Their settled IDs differ only in
the suffix. A server that does not tell its suffix is compared without it, so it causes no false alarm.
"""

import hashlib
import logging
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Protocol

import trio

from raft_over_libp2p import limits
from raft_over_libp2p.cluster_id import origin_of
from raft_over_libp2p.errors import ClusterExists
from raft_over_libp2p.gate.first_members import AskMembers
from raft_over_libp2p.gate.survivors import is_recovering
from raft_over_libp2p.raft.driver import Driver
from raft_over_libp2p.storage.cluster_store import cluster_store_of
from raft_over_libp2p.transport.founders import FounderReport, Stage
from raft_over_libp2p.types import Configuration, ServerID
from raft_over_libp2p.wire.configuration import encode_configuration

_log = logging.getLogger(__name__)


class Founding:
    """Takes the server of ``driver``, which does not run yet, through both stages."""

    def __init__(
        self,
        driver: Driver,
        founders: Configuration,
        ask: Callable[[ServerID], Awaitable[FounderReport | str]],
    ) -> None:
        self._driver = driver
        stored = driver.published.latest_configuration
        self._founders = stored if stored.servers else founders
        self._digest = hashlib.sha256(encode_configuration(self._founders)).digest()
        self._ask = ask

    def report(self) -> FounderReport:
        """Return how far this server is."""
        return FounderReport(_stage_of(self._driver), self._digest)

    async def advance(self) -> bool:
        """Ask the other founders once, and return whether Raft may start.

        Raises:
            ClusterExists: this folder is blank, and another founder is active.
            StateLost: this folder is blank, and this server was a member before.

        """
        driver, stage = self._driver, self.report().stage
        if stage is Stage.ACTIVE or not self._founders.has(driver.folder.server_id):
            return True
        if stage is Stage.BLANK and (cluster := cluster_store_of(driver.folder)) is not None:
            cluster.check_may_found()
        _finish_bootstrap(driver)
        others = [peer for peer in self._founders.ids if peer != driver.folder.server_id]
        answers = await ask_each(others, self._stage_at)
        for peer, answer in answers.items():
            if answer is Stage.ACTIVE:
                if stage is Stage.BLANK:
                    raise ClusterExists(driver.folder.path, driver.folder.server_id, peer)
                return True
        problems = [f"{peer} ({why})" for peer, why in answers.items() if isinstance(why, str)]
        if stage is Stage.BLANK and not problems:
            driver.bootstrap(self._founders)
        waiting = problems or [
            f"{peer} (it has not reached all founders yet)"
            for peer, answer in answers.items()
            if answer is Stage.BLANK
        ]
        driver.published.obstacle = (
            f"a new cluster needs all founders; waiting for {', '.join(waiting)}"
        )
        return not waiting

    async def finish(self) -> None:
        """Call :meth:`advance` until Raft may start, and log what it waits for."""
        logged = ""
        quiet_until = trio.current_time() + limits.ASK_FOUNDER_S
        while not await self.advance():
            if trio.current_time() >= quiet_until and logged != self._driver.published.obstacle:
                logged = self._driver.published.obstacle
                quiet_until = trio.current_time() + limits.ASK_FOUNDER_S
                _log.warning("%s", logged)
            await trio.sleep(limits.ASK_FOUNDERS_INTERVAL_S)
        if logged:
            _log.warning("all founders are there; the cluster starts")

    async def _stage_at(self, peer: ServerID) -> Stage | str:
        """Return the stage of another founder, or why it does not count."""
        report = await self._ask(peer)
        if isinstance(report, str):
            return report
        if report.stage is Stage.ACTIVE or report.digest == self._digest:
            return report.stage
        return "it has other founders or addresses; give all the same list"


@dataclass(frozen=True, slots=True)
class Seat:
    """One key with one folder. The folder's ID is random, so a seat does not survive a loss."""

    server_id: ServerID
    folder_id: str = ""


@dataclass(frozen=True, slots=True)
class ListReport:
    """How far a server is in the founding by a list. The names of the fields are part of a protocol."""

    seat: Seat
    stage: Stage
    entries: tuple[str, ...] = ()
    seats: tuple[Seat, ...] = ()
    """Who is behind each entry: as a blank server last saw it, or as the server has bootstrapped."""
    refusal: str = ""
    """Why this blank server founds nothing."""
    cluster_id: str = ""
    """The settled ID that the cluster of an active server had before any recovery."""
    current_id: str = ""
    """The same with the suffix of the latest recovery, if there was one. Release 0.4 omits it."""
    is_recovering: bool = False
    """Whether this server was recovered, and waits for the first leader of its cluster."""


def several_clusters(reports: Mapping[str, ListReport]) -> str:
    """Return a text that names the clusters in ``reports`` if there are several, and otherwise ""."""
    origins = {name: each.cluster_id for name, each in reports.items() if each.cluster_id}
    current = {name: each.current_id for name, each in reports.items() if each.current_id}
    for ids in (origins, current):
        if len(set(ids.values())) > 1:
            return f"the list of founders leads to different clusters: {_grouped(ids)}"
    return ""


def _grouped(details: Mapping[str, str]) -> str:
    """Return the names in ``details``. Those with the same detail are followed by it once."""
    groups: dict[str, list[str]] = {}
    for name, detail in sorted(details.items()):
        groups.setdefault(detail, []).append(name)
    return "; ".join(f"{', '.join(names)} ({detail})" for detail, names in groups.items())


class FounderList(Protocol):
    """The addresses of the founders, and what a server has stored about them."""

    entries: tuple[str, ...]
    """Sorted."""

    @property
    def seats(self) -> tuple[Seat, ...]:
        """The argument of the last ``keep_seats``, also after a restart."""

    def keep_seats(self, seats: tuple[Seat, ...]) -> None:
        """Store who is behind each entry. Durable on return."""


class _Raft(Protocol):
    """``Raft``, whose module imports this one."""

    _driver: Driver


class ListFounding:
    """Takes a server that ``MemberFile.waits_for_founders`` holds back through the stages."""

    def __init__(self, raft: _Raft, founders: FounderList) -> None:
        self._driver = driver = raft._driver  # noqa: SLF001 - no part of the public API
        self._list = founders
        self._cluster = cluster_store_of(driver.folder)
        folder_id = self._cluster.log_identity.log_id if self._cluster else ""
        self._seat = Seat(driver.folder.server_id, folder_id)
        self._seen: tuple[Seat, ...] = ()

    def report(self) -> ListReport:
        """Return how far this server is."""
        driver, entries, stage = self._driver, self._list.entries, _stage_of(self._driver)
        if stage is Stage.BOOTSTRAPPED and self._seat in self._list.seats:
            return ListReport(self._seat, stage, entries, self._list.seats)
        if stage is not Stage.BLANK:  # It may have got its first entry in another way.
            record = driver.standing.record
            cluster_id = record.cluster_id if record.is_settled else ""
            return ListReport(
                self._seat,
                Stage.ACTIVE,
                entries,
                cluster_id=origin_of(cluster_id),
                current_id=cluster_id,
                is_recovering=is_recovering(driver.core_status()),
            )
        refusal = ""
        if self._cluster is None or self._cluster.member_of is not None:
            refusal = "it was a member of a cluster, and has lost its Raft state"
        elif driver.may_start.is_set():
            refusal = "it is joining a cluster"
        return ListReport(self._seat, stage, entries, self._seen, refusal)

    @property
    def is_over(self) -> bool:
        """Whether this server has no more part in a founding, so that :meth:`start` is due."""
        own = self.report()
        return own.stage is Stage.ACTIVE or bool(own.refusal) or self._driver.may_start.is_set()

    def advance(self, answers: Mapping[str, ListReport | str]) -> str:
        """Take the report at each entry, or why there is none. Return what to wait for, or "" to start."""
        reports = {entry: each for entry, each in answers.items() if isinstance(each, ListReport)}
        _finish_bootstrap(self._driver)
        if any(each.stage is Stage.ACTIVE for each in reports.values()):
            self._seen = ()
            return several_clusters(reports)
        waiting = {entry: why for entry, why in answers.items() if isinstance(why, str)}
        count = Counter(each.seat.server_id for each in reports.values())
        for entry, each in reports.items():
            if count[each.seat.server_id] > 1:
                waiting[entry] = f"another entry leads to {each.seat.server_id}, too"
        if self.report().stage is Stage.BLANK:
            if not waiting and self._seat not in [each.seat for each in reports.values()]:
                self._seen = ()
                return "this peer is not among the founders, and joins when they have a cluster"
            waiting |= self._try_to_bootstrap(reports, is_complete=not waiting)
        own = self.report()
        if own.stage is Stage.BOOTSTRAPPED:
            waiting |= {
                entry: "it has not stored the same founders yet"
                for entry, each in reports.items()
                if each.seat in own.seats
                and each.seat != own.seat
                and (each.stage, each.seats) != (own.stage, own.seats)
            }
        names = _grouped(waiting)
        return names and f"a new cluster needs all founders; waiting for {names}"

    def _try_to_bootstrap(
        self, reports: Mapping[str, ListReport], *, is_complete: bool
    ) -> dict[str, str]:
        """Bootstrap if ``reports`` allow it. Otherwise return the entries to wait for, with the reasons."""
        entries = self._list.entries
        self._seen = tuple(reports[entry].seat for entry in entries) if is_complete else ()
        waiting = {}
        for entry, each in reports.items():
            if each.stage is Stage.BOOTSTRAPPED and self._seat in each.seats:
                self._bootstrap(each.seats)
                return {}
            if each.stage is Stage.BOOTSTRAPPED:
                waiting[entry] = (
                    "it has founded a cluster without this folder, and has no leader yet. If a "
                    "majority of its voters is lost, recover that cluster"
                )
            elif each.entries != entries:
                waiting[entry] = "it has another list of founders; give all the same list"
            elif each.refusal:
                waiting[entry] = each.refusal
            elif is_complete and each.seat != self._seat and each.seats != self._seen:
                waiting[entry] = "it has not reached the same founders yet"
        if is_complete and not waiting:
            self._bootstrap(self._seen)
        return waiting

    def _bootstrap(self, seats: tuple[Seat, ...]) -> None:
        self._list.keep_seats(seats)
        self._driver.bootstrap(Configuration.of_voters(*(seat.server_id for seat in seats)))

    def hold(self, obstacle: str) -> None:
        """Show ``obstacle`` in the server's status until it starts."""
        self._driver.published.obstacle = obstacle

    def start(self) -> None:
        """Let Raft run. A server that is still blank never bootstraps after this."""
        self._driver.published.obstacle = ""
        self._driver.may_start.set()


def compare_founders_by(raft: _Raft, ask_members: AskMembers) -> None:
    """Let a founder ask Go peers for their members before the first election (``gate.first_members``)."""
    raft._driver.standing.first_members.ask_members = ask_members  # noqa: SLF001


def _stage_of(driver: Driver) -> Stage:
    core = driver.core_status()
    if core.term > 1 or core.last_index > 1:
        return Stage.ACTIVE
    return Stage.BOOTSTRAPPED if core.last_index else Stage.BLANK


def _finish_bootstrap(driver: Driver) -> None:
    """Admit a founder if a crash interrupted ``Driver.bootstrap``."""
    if _stage_of(driver) is Stage.BOOTSTRAPPED and not driver.standing.is_admitted:
        driver.standing.load(is_founder=True)


async def ask_each[K, V](keys: Iterable[K], ask: Callable[[K], Awaitable[V]]) -> dict[K, V]:
    """Call ``ask`` for all ``keys`` at the same time, and return the results in the order of the keys."""
    wanted, answers = list(keys), dict[K, V]()

    async def ask_one(key: K) -> None:
        answers[key] = await ask(key)

    async with trio.open_nursery() as nursery:
        for key in wanted:
            nursery.start_soon(ask_one, key)
    return {key: answers[key] for key in wanted}
