"""Checks that the verdict of ``status`` promises no more than the disks hold."""

from collections.abc import Mapping
from typing import Any

import trio

from pinstate.pin import Pin
from tests.simulation.content.copies import EVIDENCE_S, has_copy
from tests.simulation.content.machine import Machine
from tests.simulation.content.pinset import describe, label_of
from tests.simulation.core.violation import violated

CHECK = "the verdict is no better than the disks"


async def check_verdict(asked: Machine) -> None:
    """Raise ``Violation`` if the status of ``asked`` promises more safety than the intact copies give."""
    cluster, view = asked.cluster, await _view_of(asked)
    for pin in cluster.pinset.state.list() if view else ():
        if text := _false_promise(view, pin, [m for m in cluster.machines if has_copy(m, pin)]):
            violated(CHECK, f"{asked} {text}")


async def check_verdict_during_faults(asked: Machine) -> None:
    """Accept a verdict that ignores unreported damage, and what has happened since its count."""
    cluster, began_at = asked.cluster, trio.current_time()
    if not (view := await _view_of(asked)):
        return
    since = began_at - (view["age_s"] or 0) - EVIDENCE_S
    for pin in cluster.pinset.state.list():
        if all(v and label_of(v) == label_of(pin) for v in cluster.pinset.versions(pin.cid, since)):
            holders = cluster.copies.holders_since(pin.cid, since)
            copies = [m for m in holders if not cluster.damage.is_known(m, pin, since)]
            if text := _false_promise(view, pin, copies):
                cluster.journal.fail(CHECK, f"{asked} {text}")


async def _view_of(asked: Machine) -> Mapping[str, Any] | None:
    reply = await asked.request("GET /raft/overview")
    if not reply.is_success:
        return None
    view = reply.objects[0]["copies"]
    asked.cluster.journal.events[f"verdict {view['verdict']}"] += 1
    return view


def _false_promise(view: Mapping[str, Any], pin: Pin, copies: list[Machine]) -> str:
    is_false = {
        "verdict": view["verdict"] == "safe" and len(copies) < max(1, pin.replication_factor_min),
        # The value 0 is a warning, and no promise.
        "survives_members": len(copies) <= (view["survives_members"] or -1),
        "survives_group": view["survives_group"] and len({m.group for m in copies}) < 2,
    }
    false = {name: view[name] for name in is_false if is_false[name]}
    return f"says {false}, but {describe(pin)} has copies on {copies}" if false else ""
