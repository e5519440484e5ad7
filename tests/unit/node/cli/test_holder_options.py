"""The flags that say how many members hold a pin, and which ones."""

import json
from pathlib import Path

import pytest

from node.config.settings import ReplicationFactors
from pinstate.cid import parse_cid
from pinstate.pin import Pin
from pinstate.state import PinState
from tests.support.node.cli_runner import Ran, Run, serving
from tests.support.node.fake_daemon import Answer, FakeDaemon, ndjson
from tests.support.node.fakes import CID_V0, A, B, C, FakeConsensus

pytestmark = pytest.mark.slow

PIN, LIST, ADD = f"pin add --no-status {CID_V0}", "pin add -", "add -"
COMMANDS = pytest.mark.parametrize("command", [PIN, LIST, ADD])
FACTORS = pytest.mark.parametrize(
    ("before", "flag", "after"),
    [
        ((-1, -1), "--rmin=2", (2, 2)),
        ((-1, -1), "--rmax=2", (2, 2)),
        ((1, 1), "--rmin=2", (2, 2)),
        ((1, 3), "--rmin=2", (2, 3)),
        ((1, 3), "--rmax=2", (1, 2)),
        ((2, 3), "--rmax=1", (1, 1)),
        ((2, 3), "--rmin=-1", (-1, -1)),
    ],
)
KEYS = ("replication_factor_min", "replication_factor_max")


@pytest.fixture
def go(daemon: FakeDaemon) -> FakeDaemon:
    names = {A: "ann", B: "twin", C: "twin"}
    daemon.answers["GET /peers"] = ndjson(
        *({"id": str(peer), "peername": name} for peer, name in names.items())
    )
    daemon.answers["POST /add"] = ndjson([{"name": "a", "cid": CID_V0}])
    daemon.answers.pop(f"GET /allocations/{CID_V0}", None)
    return daemon


def send(run: Run, url: str, command: str, flag: str) -> Ran:
    return run("--host", url, *command.split(), flag, stdin=CID_V0.encode())


def last_write(daemon: FakeDaemon) -> dict[str, str]:
    return [each.query for each in daemon.requests if each.name.startswith("POST")][-1]


def sent_factors(daemon: FakeDaemon) -> tuple[int, ...]:
    return tuple(int(last_write(daemon).get(f"replication-{end}", 0)) for end in ("min", "max"))


def stored_factors(consensus: FakeConsensus) -> tuple[int, int]:
    (pin,) = consensus.pins.list()
    return pin.replication_factor_min, pin.replication_factor_max


@FACTORS
@pytest.mark.parametrize("command", [PIN, LIST])
def test_single_factor_keeps_the_other_default_only_if_it_fits(
    run: Run,
    consensus: FakeConsensus,
    tmp_path: Path,
    command: str,
    before: tuple,
    flag: str,
    after: tuple,
) -> None:
    with serving(consensus, tmp_path, replication=ReplicationFactors(*before)) as url:
        assert 0 == send(run, url, command, flag).code

    assert after == stored_factors(consensus)


@FACTORS
@pytest.mark.parametrize("command", [f"{PIN} --keep-options", LIST])
def test_single_factor_keeps_the_other_stored_one_only_if_it_fits(
    run: Run,
    consensus: FakeConsensus,
    url: str,
    command: str,
    before: tuple,
    flag: str,
    after: tuple,
) -> None:
    consensus.pins = PinState([Pin.of(parse_cid(CID_V0), **dict(zip(KEYS, before, strict=True)))])

    assert 0 == send(run, url, command, flag).code
    assert after == stored_factors(consensus)


@FACTORS
def test_single_factor_of_a_list_is_fitted_to_the_pin_in_a_go_daemon(
    run: Run, go: FakeDaemon, before: tuple, flag: str, after: tuple
) -> None:
    go.answers[f"GET /allocations/{CID_V0}"] = ndjson(
        dict(zip(KEYS, before, strict=True), cid=CID_V0)
    )

    assert 0 == send(run, go.url, LIST, flag).code
    assert after == sent_factors(go)


@COMMANDS
@pytest.mark.parametrize(
    ("message", "sent"),
    [
        ("cluster.replication_factor_min is larger than cluster.replication_factor_max", (2, 2)),
        ("pin.ExpireAt set before current time", (2, 0)),
    ],
)
def test_go_daemon_gets_both_factors_only_if_it_refuses_one(
    run: Run, go: FakeDaemon, command: str, message: str, sent: tuple
) -> None:
    go.answers["POST /pins/bafkqaaa"] = Answer(json.dumps({"message": message}).encode(), 500)

    assert 0 == send(run, go.url, command, "--rmin=2").code
    assert sent == sent_factors(go)


def test_add_replication_sets_both_factors(run: Run, go: FakeDaemon) -> None:
    assert 0 == send(run, go.url, ADD, "--replication=2").code
    assert (2, 2) == sent_factors(go)


@COMMANDS
def test_allocations_take_names_and_ids(run: Run, go: FakeDaemon, command: str) -> None:
    assert 0 == send(run, go.url, command, f"--allocations=ann,{B}").code
    assert f"{A},{B}" == last_write(go)["user-allocations"]


@COMMANDS
@pytest.mark.parametrize(
    ("name", "problem"), [("twin", "the name of 2 members"), ("bob", "not a peer ID")]
)
def test_unknown_or_ambiguous_name_in_allocations_pins_nothing(
    run: Run, go: FakeDaemon, command: str, name: str, problem: str
) -> None:
    ran = send(run, go.url, command, f"--allocations=ann,{name}")

    assert (2, ["GET /peers"]) == (ran.code, [request.name for request in go.requests])
    assert f"{name!r} is {problem}" in ran.err


@pytest.mark.parametrize("command", [PIN, ADD])
@pytest.mark.parametrize("factor", [-1, 1])
def test_allocations_cause_a_warning_if_all_members_hold_the_pin(
    run: Run, go: FakeDaemon, command: str, factor: int
) -> None:
    pin = ndjson({"cid": CID_V0, **dict.fromkeys(KEYS, factor)})
    go.answers |= {f"POST /pins/{CID_V0}": pin, f"GET /allocations/{CID_V0}": pin}

    ran = send(run, go.url, command, f"--allocations={A}")

    assert (0, factor == -1) == (ran.code, "with --replication 1" in ran.err)
