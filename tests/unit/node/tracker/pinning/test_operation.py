"""The transitions of an operation, as a table."""

import ast
from dataclasses import astuple, fields

import pytest

from node.errors import Cause
from node.tracker.pinning.operation import Failure, Operation, State
from tests.support.node.tracker_rig import cid, pin
from tests.support.paths import PROJECT

PIN = pin("a", timestamp=10**18)


def run(operation: Operation) -> None:
    with operation.running(PIN if operation.is_pin else None):
        pass


def successor(old: Operation, *, keeps_error: bool) -> Operation:
    new = Operation(old.cid, is_pin=True)
    new.take_over(old, keeps_error=keeps_error)
    return new


STEPS = {
    "take": Operation.enter_batch,
    "batch": lambda o: o.enter_batch(PIN),
    "leave": Operation.leave_batch,
    "run": run,
    "interrupt": Operation.interrupt,
    "give-way": Operation.give_way,
    "miss-root": Operation.await_root,
    "renew": Operation.renew,
    "refuse": lambda o: o.fail("refused", Cause.NO_SPACE | Cause.JOURNAL_FAILED),
    "miss-block": lambda o: o.fail("stalled", how=Failure.INCOMPLETE),
    "outage": lambda o: o.meet_outage(has_daemon_stopped=False),
    "death": lambda o: o.meet_outage(has_daemon_stopped=True),
    "wait": lambda o: o.note_wait("waits"),
    "block": lambda o: o.note_blocks(o.blocks + 1, 0),
    "listed": lambda o: o.note_listing(is_held=True),
    "replace": lambda o: successor(o, keeps_error=False),
    "retry": lambda o: successor(o, keeps_error=True),
}
TWO_DEATHS = "pin run death replace run death replace run"
# The steps, and then the state, the supply, the failure and the status.
TABLE = {
    "pin": "QUEUED USUAL - PIN_QUEUED",
    "pin batch": "BATCHED USUAL - PIN_QUEUED",
    "pin batch leave": "QUEUED USUAL - PIN_QUEUED",
    "pin batch interrupt": "BATCH_INTERRUPTED USUAL - PIN_QUEUED",
    "pin batch interrupt leave": "BATCH_INTERRUPTED USUAL - PIN_QUEUED",
    "pin batch renew": "BATCH_INTERRUPTED USUAL - PIN_QUEUED",
    "pin refuse": "FAILED USUAL REFUSED PIN_ERROR",
    "pin run": "RUNNING USUAL - PINNING",
    "pin run interrupt interrupt": "RUN_INTERRUPTED USUAL - PINNING",
    "pin run interrupt replace": "QUEUED USUAL - PIN_QUEUED",
    "pin run interrupt refuse": "RUN_INTERRUPTED USUAL REFUSED PIN_ERROR",
    "pin run give-way": "RUN_INTERRUPTED SLOW - PINNING",
    "pin run give-way replace wait": "QUEUED SLOW - PIN_ERROR",
    "pin run give-way replace wait renew": "QUEUED USUAL - PIN_QUEUED",
    "pin run give-way replace run miss-root": "QUEUED NO_ROOT - PIN_QUEUED",
    "pin miss-root wait run": "RUNNING NO_ROOT - PIN_ERROR",
    "pin miss-root wait run renew": "RUN_INTERRUPTED USUAL - PINNING",
    "pin miss-root run refuse": "FAILED NO_ROOT REFUSED PIN_ERROR",
    "pin miss-root run refuse retry take": "BATCHED USUAL REFUSED PIN_ERROR",
    "pin miss-root run refuse retry batch": "BATCHED USUAL - PIN_QUEUED",
    "pin run refuse wait listed": "FAILED USUAL REFUSED PIN_ERROR",
    "pin run refuse replace": "QUEUED SLOW - PIN_QUEUED",
    "pin run refuse retry": "QUEUED SLOW REFUSED PIN_ERROR",
    "pin run refuse retry listed": "QUEUED SLOW - PIN_QUEUED",
    "pin run refuse retry run": "RUNNING SLOW - PINNING",
    "pin run miss-block": "FAILED SLOW INCOMPLETE PIN_ERROR",
    "pin run miss-block renew": "QUEUED USUAL - PIN_QUEUED",
    "pin run miss-block replace run": "RUNNING SLOW - PIN_ERROR",
    "pin run miss-block replace run block": "RUNNING SLOW - PINNING",
    f"{TWO_DEATHS} death": "FAILED USUAL REFUSED PIN_ERROR",
    f"{TWO_DEATHS} outage": "RUN_INTERRUPTED USUAL - PINNING",
    f"{TWO_DEATHS} block death": "RUN_INTERRUPTED USUAL - PINNING",
    "unpin wait": "QUEUED USUAL - UNPIN_QUEUED",
    "unpin take interrupt": "BATCH_INTERRUPTED USUAL - UNPIN_QUEUED",
    "unpin take leave run": "RUNNING USUAL - UNPINNING",
    "unpin run death": "RUN_INTERRUPTED USUAL - UNPINNING",
    "unpin run refuse": "FAILED USUAL REFUSED UNPIN_ERROR",
}


def after(steps: str) -> Operation:
    kind, *names = steps.split()
    operation = Operation(cid("a"), is_pin=kind == "pin")
    for name in names:
        operation = STEPS[name](operation) or operation
    return operation


@pytest.mark.parametrize("steps", TABLE)
async def test_operation_follows_the_table_of_transitions(steps: str, caplog) -> None:
    operation = after(steps)

    found = operation.state, operation.supply, operation.failure, operation.status
    assert TABLE[steps] == " ".join(each.name if each else "-" for each in found)
    assert [] == caplog.messages


async def test_operation_returns_from_disk_with_all_but_its_workers_pin() -> None:
    for operation in map(after, TABLE):
        copy = Operation.decode(operation.cid, operation.since, operation.encode())

        operation.pin = None
        assert repr(astuple(operation)) == repr(astuple(copy))  # This compares the types, too.


async def test_unforeseen_transition_is_logged_and_made(caplog) -> None:
    assert State.RUNNING is after("pin refuse run").state
    assert "must not go from" in caplog.text
    caplog.clear()


async def test_error_says_that_no_search_has_begun_only_until_one_does() -> None:
    assert "has not searched" in after("pin miss-root wait").error
    assert "waits" == after("pin miss-root wait run").error


@pytest.mark.slow
def test_no_other_module_writes_a_field_of_an_operation() -> None:
    names = {each.name for each in fields(Operation)}
    of_other_types = {"self", "self._running", "comparison"}

    writers = {
        file.name
        for file in (PROJECT / "node/tracker/pinning").glob("*.py")
        for node in ast.walk(ast.parse(file.read_text()))
        if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store)
        if node.attr in names and ast.unparse(node.value) not in of_other_types
    }

    assert {"operation.py"} == writers
