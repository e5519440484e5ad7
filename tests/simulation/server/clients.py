"""Calls of the public API, each with the check of its outcome."""

import math
import traceback
from collections.abc import Awaitable, Callable
from functools import partial

import trio

from raft_over_libp2p import NoLeader, NotLeader, OutcomeUnknown, ProposalRefused
from raft_over_libp2p.limits import BURST_APPENDS, RETRY_S, TIMEOUT_PRECISION_S
from tests.simulation.server.cluster import Cluster
from tests.simulation.server.server import MEMBER_FILE, Process

NOT_DONE = (NotLeader, NoLeader, ProposalRefused)
_SLACK_S = TIMEOUT_PRECISION_S + 0.001


async def call(
    process: Process,
    name: str,
    *args: object,
    timeout_s: float = 3.0,
    cancel_after_s: float = math.inf,
) -> object:
    """Call the method ``name`` of ``Raft``, and return its result or its error."""
    server, begun = process.server, trio.current_time()
    journal = server.cluster.journal
    outcome: object = OutcomeUnknown("the call was cancelled")
    options = {"apply_s": 0.2} if name == "propose_if" else {}
    with trio.move_on_after(min(cancel_after_s, timeout_s + 1)):
        try:
            outcome = await getattr(process.raft, name)(*args, timeout_s=timeout_s, **options)
        except (*NOT_DONE, OutcomeUnknown) as error:
            outcome = error
        except Exception:  # noqa: BLE001 - reported as a violation
            journal.fail("only documented errors", traceback.format_exc())
    if process.has_crashed:
        return OutcomeUnknown("the server crashed")
    taken_s = trio.current_time() - begun
    shown = [str(arg).strip() for arg in args if not callable(arg)]
    result = type(outcome).__name__ if isinstance(outcome, Exception) else "done"
    journal.note(server.id, f"{name} {result}", f"{shown} after {taken_s:.3f} s: {outcome!s:.400}")
    message = f"{name} on {server.id} took {taken_s:.3f} s of {timeout_s} s"
    journal.check(taken_s <= timeout_s + _SLACK_S, "every call ends", message)
    _check_ends_with_server(process, name, begun)
    return outcome


async def write(
    process: Process, name: str = "propose", size_bytes: int = 0, **limits: float
) -> bool:
    server, history = process.server, process.history
    value = server.cluster.rng.getrandbits(48)
    history.proposed.add(value)
    condition = []
    if name == "propose_if":
        history.conditions[value] = len(process.ledger.values)
        condition = [b"%d" % history.conditions[value]]
    op = str(value).ljust(size_bytes) if size_bytes else value
    outcome = await call(process, name, op, *condition, **limits)
    if isinstance(outcome, NOT_DONE):
        history.refused(value)
    elif outcome is None:
        history.promised(value)
    elif isinstance(outcome, int):
        history.acknowledged(value, outcome)
        if server.process is process and not server.is_foreign:
            server.is_whole, server.has_lost = True, False
            has_file = server.files.exists(MEMBER_FILE)
            server.cluster.journal.check(has_file, "a member has its file", f"{server.id} has none")
    return isinstance(outcome, int)


async def read(process: Process, **limits: float) -> bool:
    known = len(process.history.order)
    seen = await call(process, "read", lambda: process.ledger.values, **limits)
    if isinstance(seen, tuple):
        _check_fresh(process, "reads are linearisable", len(seen), known)
        process.history.applied(process.server.id, seen)
    return isinstance(seen, tuple)


async def sync(process: Process, **limits: float) -> None:
    known = len(process.history.order)
    if await call(process, "wait_for_sync", **limits) is None:
        _check_fresh(process, "in sync is true", len(process.ledger.values), known)


def _check_fresh(process: Process, checker: str, seen: int, known: int) -> None:
    message = f"{process.server.id} has {seen} of {known} writes"
    process.server.cluster.journal.check(seen >= known, checker, message)


async def observe(process: Process, **_limits: float) -> None:
    """Check that an observer ends with its server, and so does one that begins after that."""
    with trio.move_on_after(3):
        for _ in range(2):
            begun = trio.current_time()
            with process.raft.observe(lambda _: False) as observer:
                async for _observed in observer:
                    pass
    _check_ends_with_server(process, "observe", begun)


def _check_ends_with_server(process: Process, name: str, begun: float) -> None:
    late_s = trio.current_time() - max(begun, process.ended_at)
    message = f"{name} waited {late_s:.3f} s after {process.server.id} had stopped"
    process.server.cluster.journal.check(late_s <= 2 * RETRY_S, "every call ends", message)


_WEIGHTS: dict[Callable[..., Awaitable[object]], float] = {
    write: 10,
    partial(write, name="apply"): 2,
    partial(write, name="propose_if"): 4,
    read: 4,
    sync: 4,
    observe: 1,
    partial(call, name="snapshot"): 1.5,
    partial(call, name="leadership_transfer"): 1,
    partial(call, name="barrier"): 0.5,
    partial(call, name="wait_for_leader"): 0.5,
}


async def _write_burst(process: Process, **limits: float) -> None:
    for _ in range(3 * BURST_APPENDS):
        if not await write(process, **limits):
            return


async def keep_calling(cluster: Cluster) -> None:
    """Call random servers, also those of other clusters, and sometimes cancel the call."""
    rng = cluster.rng
    while True:
        await trio.sleep(rng.expovariate(6))
        server = rng.choice(cluster.servers)
        (kind,) = rng.choices(list(_WEIGHTS), list(_WEIGHTS.values()))
        if cluster.profile.bursts and rng.random() < 0.05:
            kind = _write_burst
        for _ in range(rng.choice([1, 1, 1, 3]) if server.raft else 0):
            limits = {"timeout_s": rng.choice([0.03, 0.5, 3.0, 6.0])}
            if rng.random() < 0.15:
                limits["cancel_after_s"] = rng.choice([0, 0.003, 0.05, 1]) * rng.random()
            cluster.nursery.start_soon(partial(kind, server.process, **limits))
