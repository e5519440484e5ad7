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
"""

from __future__ import annotations

import hashlib
import logging
from collections.abc import Awaitable, Callable

import trio

from raft_over_libp2p import limits
from raft_over_libp2p.errors import ClusterExists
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
        self._founders = driver.latest_configuration if driver.members else founders
        self._digest = hashlib.sha256(encode_configuration(self._founders)).digest()
        self._ask = ask

    def report(self) -> FounderReport:
        """Return how far this server is."""
        core = self._driver.core_status()
        if core.term > 1 or core.last_index > 1:
            return FounderReport(Stage.ACTIVE, self._digest)
        return FounderReport(Stage.BOOTSTRAPPED if core.last_index else Stage.BLANK, self._digest)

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
        if stage is Stage.BOOTSTRAPPED and not driver.standing.is_admitted:
            driver.standing.load(is_founder=True)  # A crash interrupted ``Driver.bootstrap``.
        answers = await self._ask_all()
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
        driver.obstacle = f"a new cluster needs all founders; waiting for {', '.join(waiting)}"
        return not waiting

    async def finish(self) -> None:
        """Call :meth:`advance` until Raft may start, and log what it waits for."""
        logged = ""
        quiet_until = trio.current_time() + limits.ASK_FOUNDER_S
        while not await self.advance():
            if trio.current_time() >= quiet_until and logged != self._driver.obstacle:
                logged = self._driver.obstacle
                quiet_until = trio.current_time() + limits.ASK_FOUNDER_S
                _log.warning("%s", logged)
            await trio.sleep(limits.ASK_FOUNDERS_INTERVAL_S)
        if logged:
            _log.warning("all founders are there; the cluster starts")

    async def _ask_all(self) -> dict[ServerID, Stage | str]:
        """Return the stage of each other founder, or why it does not count."""
        others = [peer for peer in self._founders.ids if peer != self._driver.folder.server_id]
        answers: dict[ServerID, Stage | str] = dict.fromkeys(others, "")

        async def ask(peer: ServerID) -> None:
            report = await self._ask(peer)
            if isinstance(report, str):
                answers[peer] = report
            elif report.stage is Stage.ACTIVE or report.digest == self._digest:
                answers[peer] = report.stage
            else:
                answers[peer] = "it has other founders or addresses; give all the same list"

        async with trio.open_nursery() as nursery:
            for peer in others:
                nursery.start_soon(ask, peer)
        return answers
