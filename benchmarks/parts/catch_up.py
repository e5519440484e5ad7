"""The time that a restarted follower needs for the entries that it missed."""

from typing import Final

import trio

from benchmarks.contenders import GO, PYTHON, Contender
from benchmarks.plan import Part, Plan
from benchmarks.raft_cluster import open_cluster
from benchmarks.results import Metric, Results
from benchmarks.validity import SETTLE_S

_TOTAL: Final = Metric("listening to last entry", "s")
_TRANSFER: Final = Metric("first to last entry", "s")
_DOWN: Final = Metric("down time before that", "s")
_ENTRIES_PER_S: Final = 8000
"""Sets the same down time for all contenders. A Go leader retries less often the longer it fails."""


def _measure(plan: Plan, results: Results) -> None:
    for contender in plan.turns(plan.selected(PYTHON, GO)):
        trio.run(_run_round, contender, plan, results)


async def _run_round(contender: Contender, plan: Plan, results: Results) -> None:
    # Without a fork, its imports would keep the Python follower down for longer than the Go follower.
    async with open_cluster(contender, plan, may_fork=True) as cluster:
        leader, follower = await cluster.leader(), await cluster.follower()
        await follower.kill()
        killed_at = trio.current_time()
        await cluster.commit(plan.missed_entries)
        last = (await leader.status()).last_index
        await trio.sleep_until(killed_at + plan.missed_entries / _ENTRIES_PER_S)

        await follower.start()
        listening_at = trio.current_time()
        await follower.wait(applied=last - plan.missed_entries + 1, timeout_s=SETTLE_S)
        first_at = trio.current_time()
        await follower.wait(applied=last, timeout_s=SETTLE_S)
        results.add(_TOTAL, contender.name, trio.current_time() - listening_at)
        results.add(_TRANSFER, contender.name, trio.current_time() - first_at)
        results.add(_DOWN, contender.name, listening_at - killed_at)


PART: Final = Part("catch-up", "A follower that missed {plan.missed_entries} entries", _measure)
