"""The invariants of the failover, compared with what simulated daemons really did."""

import os
import random
from collections import Counter
from pathlib import Path

import pytest

from node import ClusterError, NotDone, OutcomeUnknown, Unavailable, WaitFailed
from node.api.without_loop import iterate_now, run_now
from node.client.http_cluster import HTTPCluster
from node.errors import ExitCode
from tests.unit.node.client.faulty_daemons import TIMEOUT_S, client_of, with_faults
from tests.unit.node.client.simulation import CIDS, FAULTS, NOT_DONE, World

OVERRUN_S = 2.1


def _check_change(world: World, client: HTTPCluster, method: str) -> str:
    argument = b"content" if method == "add" else CIDS[0]
    outcome = "done"
    try:
        run_now(getattr(client, method)(argument, timeout_s=TIMEOUT_S))
    except ClusterError as error:
        [outcome] = [
            k.__name__ for k in (NotDone, OutcomeUnknown, WaitFailed) if isinstance(error, k)
        ]
    allowed = {"done": {1}, "WaitFailed": {1}, "NotDone": {0}, "OutcomeUnknown": {0, 1}}
    assert len(world.applied) in allowed[outcome]
    assert method != "add" or all(b"\r\n\r\ncontent\r\n--" in body for body in world.applied)
    faults = [fault for _, fault in world.attempts]
    if method != "add":  # It reads the pin afterwards.
        assert set(faults[:-1]) <= set(NOT_DONE)
        assert (outcome == "NotDone") == (faults[-1] in {*NOT_DONE, "invalid"})
        assert len(faults) == len(dict(world.attempts))
    return outcome


def _check_list(world: World, client: HTTPCluster) -> str:
    listed = []
    try:
        for pin in iterate_now(client.pins()):
            listed.append(pin.cid_text)
    except NotDone:
        assert world.attempts[-1][1]
        assert listed == CIDS[: len(listed)]
        return "cut" if listed else "unread"
    assert listed == CIDS
    return "listed"


def _run_seed(seed: int) -> list[str]:
    dice = random.Random(seed)
    world = World(dice, lambda _: dice.choice(FAULTS + NOT_DONE * 2) if dice.random() < 0.7 else "")
    hosts = "abcd"[: dice.randint(1, 4)]
    client, outcomes = client_of(world, hosts), []
    for _ in range(10):
        world.attempts, world.applied, started_s = [], [], world.clock_s
        method = dice.choice(["pin", "unpin", "add", "pins"])
        if method == "pins":
            outcomes.append(_check_list(world, client))
        else:
            outcomes.append(_check_change(world, client, method))
        if method in {"pin", "unpin"}:
            assert world.clock_s - started_s <= TIMEOUT_S + OVERRUN_S
            assert world.attempts[-1][1] not in NOT_DONE or len(world.attempts) == len(hosts)
        assert 0 == world.open_responses
    return outcomes


@pytest.mark.slow
def test_reported_outcome_matches_what_the_daemons_applied() -> None:
    outcomes: Counter[str] = Counter()
    for seed in range(int(os.environ.get("CLIENT_SEEDS", "120"))):
        try:
            outcomes.update(_run_seed(seed))
        except AssertionError as error:
            error.add_note(f"seed {seed}")
            raise

    expected = {"done", "NotDone", "OutcomeUnknown", "WaitFailed", "listed", "cut", "unread"}
    assert expected == set(outcomes)


@pytest.mark.parametrize("fault", NOT_DONE)
def test_change_skips_failing_daemons_and_the_next_call_begins_at_the_working_one(
    fault: str,
) -> None:
    world = with_faults(a=fault, b=fault)
    client = client_of(world)

    run_now(client.pin(CIDS[0]))
    run_now(client.pin(CIDS[0]))

    assert ["a", "b", "c", "c"] == [host for host, _ in world.attempts]


def test_call_after_an_unknown_outcome_begins_at_the_next_daemon() -> None:
    world = with_faults(a="hangs")
    client = client_of(world)

    with pytest.raises(OutcomeUnknown):
        run_now(client.pin(CIDS[0]))
    run_now(client.pin(CIDS[0]))

    assert ["a", "b"] == [host for host, _ in world.attempts]


@pytest.mark.parametrize("fault", sorted(set(FAULTS) - {"invalid"}))
def test_read_skips_failing_daemons_within_its_timeout(fault: str) -> None:
    world = with_faults(a=fault, b=fault)

    assert CIDS[0] == run_now(client_of(world).get(CIDS[0])).cid_text
    assert world.clock_s < TIMEOUT_S


@pytest.mark.parametrize(
    ("others", "hosts"),
    [("", "ab"), ("refused", "abca"), ("hangs", "abca"), ("out_of_sync", "abca")],
)
def test_read_returns_to_a_daemon_that_is_not_in_sync_only_if_the_others_fail(
    others: str, hosts: str
) -> None:
    world = with_faults(a="out_of_sync", b=others, c=others)

    assert CIDS[0] == run_now(client_of(world).status(CIDS[0])).cid
    assert list(hosts) == [host for host, _ in world.attempts]
    assert world.clock_s < TIMEOUT_S


def test_error_names_each_daemon_and_is_that_of_one_that_answered() -> None:
    client = client_of(with_faults(a="refused", b="no_leader", c="refused"))

    with pytest.raises(
        Unavailable, match=r"a:9094 .refused.; http://b:9094: no leader; .*c:9094"
    ) as e:
        run_now(client.pin(CIDS[0]))

    assert ExitCode.NO_LEADER is e.value.exit_code


@pytest.mark.parametrize(("fault", "hosts"), [("refused", "abb"), ("no_leader", "a")])
def test_upload_from_a_pipe_goes_on_only_if_the_pipe_is_unread(fault: str, hosts: str) -> None:
    world = with_faults(a=fault)
    reading, writing = os.pipe()
    os.write(writing, b"piped")
    os.close(writing)

    with os.fdopen(reading):
        adding = client_of(world).add(Path(f"/dev/fd/{reading}"))
        if fault == "refused":
            run_now(adding)
        else:
            with pytest.raises(Unavailable, match="no leader"):
                run_now(adding)

    assert list(hosts) == [host for host, _ in world.attempts]
    assert [True] * (fault == "refused") == [b"piped" in body for body in world.applied]
