"""Checks that no member ends, swells or blocks its Kubo."""

import trio

from pinstate.cid import cid_text
from tests.simulation.content.copies import is_allocated
from tests.simulation.content.journal import BLOCKS
from tests.simulation.content.machine import Machine

MAX_ENDS = 2
"""For each pin with a fatal block, in one scrub interval."""
_LOOK_EVERY_S = 2
_PIN_STEPS = 20
"""More steps than Kubo needs to pin any file whose blocks it has."""


async def watch_kubo(machine: Machine) -> None:
    cluster, kubo = machine.cluster, machine.kubo
    journal, seen, up_s = cluster.journal, 0, 0
    while True:
        await trio.sleep(_LOOK_EVERY_S)
        for end in kubo.ends[seen:]:
            text = f"{end.command} at {cid_text(end.cid)}"
            journal.note(machine, "has ended its Kubo", f"with {text}")
            is_injected = (machine, end.cid) in cluster.damage.fatal
            journal.check(is_injected, "no Kubo ends", f"{machine} ran {text}")
        seen, up_s = len(kubo.ends), up_s + _LOOK_EVERY_S if kubo.is_up else 0
        if kubo.has_swollen:
            journal.fail("no Kubo swells", f"{machine} exported {kubo.export_depth} levels")
        is_long = min(up_s, kubo.lock.wait_s) > 1 + _PIN_STEPS * cluster.profile.kubo_s
        if is_long and machine.can_verify:
            journal.fail(
                "no collection waits behind a fetch",
                f"{machine} goes on pinning {' '.join(map(cid_text, kubo.lock.pins))}",
            )


def check_ends(machine: Machine, block: bytes, since: float) -> None:
    """Check how often the fatal ``block`` has ended Kubo. No user has asked for it after ``since``."""
    cluster, kubo = machine.cluster, machine.kubo
    since = max(since, trio.current_time() - cluster.profile.scrub_interval_s)
    commands = [end.command for end in kubo.ends if end.at > since]
    pins = [pin for pin in cluster.pinset.state.list() if block in BLOCKS[pin.cid]]
    # A member stops verifying a pin after two crashes of Kubo, and stops trying to pin it after three.
    unfinished = sum(is_allocated(machine, pin) and pin.cid not in kubo.pins for pin in pins)
    third_attempts = min(unfinished, commands.count("pin/add"))
    readers = max(len(pins), 1) + ("repo/verify" in commands)
    cluster.journal.check(
        len(commands) <= MAX_ENDS * readers + third_attempts,
        "no Kubo ends",
        f"{cid_text(block)} is in {len(pins)} pins, and {machine} read it with {commands}",
    )
