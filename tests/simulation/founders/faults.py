"""Removes one safeguard of the founding at a time. The simulation must notice each."""

from functools import partial

from tests.simulation.core.faults import Fault, fault_of
from tests.simulation.founders.seeds import run_seed

_in_library = partial(fault_of, package="raft_over_libp2p")
_in_node = partial(fault_of, package="node")
_HARSH = {"listed": 3, "unlisted": 0, "is_mild": False, "delay_s": 0.02, "pause_s": 4, "moves": 20}
_MILD = _HARSH | {"is_mild": True, "has_ip_entries": False, "moves": 8, "recovers": False}
_RECOVERY = _MILD | {"moves": 0, "power_fails": 0, "recovers": True}
_CLONES = _MILD | {"moves": 0, "power_fails": 0}

FAULTS = (
    _in_library(
        "a silent founder counts as blank",
        "raft.founding:ListFounding.advance",
        "    waiting = {entry: why for entry, why in answers.items() if isinstance(why, str)}\n",
        "    waiting = {}\n",
        "one cluster acknowledges",
        world=_HARSH,
        with_=(
            _in_library(
                "the silent founders are left out",
                "raft.founding:ListFounding._try_to_bootstrap",
                "reports[entry].seat for entry in entries",
                "each.seat for each in reports.values()",
            ),
        ),
    ),
    _in_library(
        "a founder starts before the others have a log",
        "raft.founding:ListFounding.advance",
        "if own.stage is Stage.BOOTSTRAPPED:",
        'if own.stage is Stage.BOOTSTRAPPED:\n        return ""\n    if False:',
        "every founder has a log first",
        world=_HARSH | {"pause_s": 20, "start_s": 1, "down_s": 30, "moves": 1, "power_fails": 0.5},
    ),
    _in_node(
        "the old ID stays a member",
        "peers.replacing:Replacing._replace",
        "await self._remove(old)",
        "pass",
        "the cluster heals",
        world=_MILD,
    ),
    _in_node(
        "a blank peer with the old key is not removed",
        "peers.replacing:Replacing._forget_blank",
        "await self._remove(peer)",
        "pass",
        "the cluster heals",
        world=_MILD,
    ),
    _in_library(
        "a report lacks the suffix of a recovery",
        "raft.founding:ListFounding.report",
        "current_id=cluster_id",
        "current_id=origin_of(cluster_id)",
        "two clusters are reported",
        world=_RECOVERY,
    ),
    _in_node(
        "an unfinished recovery counts as a second cluster",
        "peers.founders:Founders._compare_clusters",
        " if not r.is_recovering",
        "",
        "no false alarm",
        world=_RECOVERY,
    ),
    _in_library(
        "a blank peer joins one of two clusters",
        "raft.founding:ListFounding.advance",
        "return several_clusters(reports)",
        'return ""',
        "a blank peer waits",
        world=_RECOVERY,
    ),
    _in_node(
        "a peer with its main address looks everywhere",
        "peers.clones:CloneCheck.search",
        "if not last or last[0] not in self._addresses:",
        "if True:",
        "the original never stops",
        world=_CLONES,
    ),
    _in_node(
        "any peer at an old address counts as the original",
        "peers.clones:CloneCheck.search",
        " == self._own:",
        ":",
        "the original never stops",
        world=_CLONES,
    ),
    _in_node(
        "a clone records its addresses before the search",
        "peers.clones:CloneCheck.search",
        "    async def check(",
        "    self.record(())\n    async def check(",
        "a clone is refused",
        world=_CLONES,
    ),
    _in_node(
        "an address in common hides a clone",
        "peers.clones:CloneCheck.is_search_due",
        "set(self._recorded()) != set(self._addresses)",
        "set(self._recorded()).isdisjoint(self._addresses)",
        "a clone is refused",
        world=_CLONES,
    ),
    _in_node(
        "a clone forgets its refusal",
        "peers.clones:CloneCheck.is_search_due",
        "self._fs.exists(self._mark)",
        "False",
        "a refusal is remembered",
        world=_CLONES,
    ),
)


def search(fault: Fault) -> tuple[str, int]:
    """Return which of its checks finds ``fault``, or an empty text, and the last seed that ran."""
    with fault.seeded():
        for seed in range(fault.first_seed, fault.first_seed + fault.within_seeds):
            violation = run_seed(seed, **fault.world).violation
            if violation and violation.checker in fault.caught_by:
                return violation.checker, seed
    return "", seed
