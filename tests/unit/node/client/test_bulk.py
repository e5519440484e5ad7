"""The outcomes of `pin_many`, `unpin_many` and `drain`, compared with what simulated daemons really did."""

import json
import random
from collections import Counter
from dataclasses import asdict, dataclass, field

import httpx
import pytest

from node import ClusterError, InvalidRequest, OutcomeUnknown, Unfinished, limits
from node.api import pin_lists
from node.api.without_loop import iterate_now, run_now
from node.content.replication.progress import Progress
from pinstate.pin import Pin
from tests.support.node.embedded_peers import cid
from tests.support.node.fakes import C
from tests.unit.node.client.faulty_daemons import client_of, with_faults
from tests.unit.node.client.simulation import CIDS, FAULTS, World


@dataclass
class Daemon:
    """Answers the lines of lists and of drains, with elections and refusals."""

    dice: random.Random
    changed: list[tuple[str, str]] = field(default_factory=list)
    """The CID and the name in each line that was applied."""
    undrained: int = 3

    def answer(self, request: httpx.Request, body: bytes) -> bytes:
        if request.url.path == "/pins":
            lines = [self._change(json.loads(line)) for line in body.splitlines()]
        elif request.url.path == "/raft/status":
            lines = [{"pins": 3}]
        else:
            self.undrained -= self.undrained and self.dice.random() < 0.5
            left = self.undrained
            end = Progress(total=3, checked=3, unfinished=left, waiting=left, is_complete=True)
            lines = [asdict(each) | {"is_done": each.is_done} for each in (Progress(total=3), end)]
            if self.dice.random() < 0.2:
                lines[-1] = {"error": "no leader", "outcome": "no-leader"}
        return b"".join(json.dumps(line).encode() + b"\n" for line in lines)

    def _change(self, pin: dict[str, str]) -> dict[str, str]:
        outcome = self.dice.choice(["done", "done", "not-done", "no-leader", "unknown"])
        if outcome == "done" or (outcome == "unknown" and self.dice.random() < 0.5):
            self.changed.append((pin["cid"], pin.get("name", "")))
        return {"cid": pin["cid"], "outcome": outcome, "error": "" if outcome == "done" else "why"}


def _run_seed(seed: int) -> list[str]:
    dice = random.Random(seed)
    daemon = Daemon(dice)
    world = World(dice, lambda _: dice.choice(FAULTS) if dice.random() < 0.3 else "")
    world.answer = daemon.answer
    client = client_of(world, "abc"[: dice.randint(1, 3)])
    if dice.random() < 0.5:
        keys = [(dice.choice(CIDS), str(number)) for number in range(12)]
        outcomes = client.pin_many([Pin.of(text, name=name) for text, name in keys])
    else:
        keys = [(cid(number), "") for number in range(12)]
        outcomes = client.unpin_many([text for text, _ in keys])
    seen = []
    for key, outcome in zip(keys, list(iterate_now(outcomes)), strict=True):
        allowed = {"done": {True}, "not-done": {False}, "unknown": {True, False}}[outcome.outcome]
        assert (key[0], True) == (outcome.cid, (key in daemon.changed) in allowed), "wrong outcome"
        seen.append(outcome.outcome)
    for text in CIDS:
        names = [int(name) for changed, name in daemon.changed if changed == text and name]
        assert sorted(names) == names
    try:
        run_now(client.drain(C, stall_timeout_s=1))
    except ClusterError as error:
        seen.append("unfinished" if isinstance(error, Unfinished) else "refused")
    else:
        assert 0 == daemon.undrained
        seen.append("drained")
    assert 0 == world.open_responses
    return seen


@pytest.mark.slow
def test_outcomes_of_lists_and_drains_match_what_the_daemons_applied() -> None:
    seen: Counter[str] = Counter()
    for seed in range(100):
        try:
            seen.update(_run_seed(seed))
        except AssertionError as error:
            error.add_note(f"seed {seed}")
            raise

    assert {"done", "not-done", "unknown", "drained", "unfinished", "refused"} == set(seen)


def test_simulation_finds_a_client_that_forgets_an_unknown_attempt(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(pin_lists, "_after", lambda _earlier, latest: latest)

    with pytest.raises(AssertionError, match="wrong outcome"):
        list(map(_run_seed, range(100)))


def test_list_goes_on_at_the_next_daemon_if_one_has_no_leader() -> None:
    def answer(request: httpx.Request, _body: bytes) -> bytes:
        lacking = {"outcome": "no-leader", "error": "no leader"}
        line = lacking if request.url.host == "a" else {"outcome": "done", "error": ""}
        return json.dumps(line).encode()

    world = with_faults()
    world.answer = answer

    [outcome] = iterate_now(client_of(world).pin_many(CIDS[:1]))

    assert (True, ["a", "b"]) == (outcome.is_done, [host for host, _ in world.attempts])


@pytest.mark.parametrize(
    ("path", "expected"),
    [(f"/ipfs/{CIDS[0]}/a", ("done", 2)), ("/ipns/example.org", ("unknown", 1))],
)
def test_unpin_with_an_unknown_outcome_is_repeated_unless_its_name_may_change(
    path: str, expected: tuple[str, int]
) -> None:
    faults = iter(["reset", ""])
    world = World(random.Random(0), lambda _: next(faults))

    [outcome] = iterate_now(client_of(world, "a").unpin_many([path]))

    assert expected == (outcome.outcome, len(world.attempts))


@pytest.mark.parametrize("last_fault", ["refused", "no_leader"])
def test_drain_that_may_have_begun_is_never_reported_as_not_done(last_fault: str) -> None:
    faults = iter(["", "reset"])  # A round first asks for the number of pins.
    world = World(random.Random(0), lambda _: next(faults, last_fault))

    with pytest.raises(OutcomeUnknown, match="an earlier attempt may have been done"):
        run_now(client_of(world, "a").drain(C, timeout_s=5))


@pytest.mark.parametrize("is_async", [False, True])
def test_error_of_the_iterable_follows_the_outcomes_of_its_items(
    is_async: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    def failing():
        yield from CIDS
        raise KeyError("the database is gone")

    async def failing_async():
        for item in failing():
            yield item

    monkeypatch.setattr(limits, "MAX_CLIENT_LIST_PINS", 2)
    client = client_of(with_faults(a="refused"), "a")
    outcomes = iterate_now(client.pin_many(failing_async() if is_async else failing()))

    assert CIDS == [next(outcomes).cid for _ in CIDS]
    with pytest.raises(KeyError, match="database"):
        next(outcomes)


@pytest.mark.parametrize("items", [CIDS[0], CIDS[0].encode(), Pin.of(CIDS[0]), None])
def test_single_item_in_place_of_a_list_is_refused_at_once(items: object) -> None:
    with pytest.raises(InvalidRequest, match="in a list"):
        client_of(with_faults()).pin_many(items)


def test_result_of_pin_many_warns_if_it_is_never_iterated() -> None:
    with pytest.warns(RuntimeWarning, match="changed nothing"):
        iterate_now(client_of(with_faults()).pin_many(CIDS))
