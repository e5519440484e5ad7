"""Commands with a list against the real HTTP API: the check before the first change, and --dry-run."""

import json
from collections.abc import Callable

import pytest

from node import limits
from pinstate.cid import parse_cid
from pinstate.pin import Pin, PinMode, PinType
from pinstate.state import PinState
from tests.support.node.cli_runner import Ran, Run
from tests.support.node.fake_daemon import Answer, FakeDaemon, ndjson
from tests.support.node.fakes import FakeConsensus
from tests.support.node.pin_list_samples import CTL_LINE, SAMPLES, A, B, C

pytestmark = pytest.mark.slow

Command = Callable[..., Ran]


@pytest.fixture
def pin(run: Run, url: str) -> Command:
    """Run ``raft-node pin`` with a list on standard input."""
    return lambda text, *words: run("--host", url, "pin", *words, "-", stdin=text.encode())


def stored(consensus: FakeConsensus) -> dict[str, tuple[str, int]]:
    return {pin.cid_text: (pin.name, pin.mode) for pin in consensus.pins.list()}


def test_list_of_kubo_is_pinned_with_its_modes_and_removed(
    pin: Command, consensus: FakeConsensus
) -> None:
    text = SAMPLES["ipfs pin ls"].text
    said = "read as: output of `ipfs pin ls`\nskipped: 2 indirect\n"

    assert (0, "2 added\n", said) == pin(text, "import")
    assert {A: ("site", PinMode.RECURSIVE), B: ("notes", PinMode.DIRECT)} == stored(consensus)
    assert (0, "2 removed\n", said) == pin(text, "rm")
    assert {} == stored(consensus)


@pytest.mark.parametrize("flags", [(), ("--json",), ("--limit", "5")])
def test_own_listing_is_imported(
    pin: Command, run: Run, url: str, consensus: FakeConsensus, flags: tuple[str, ...]
) -> None:
    pin(f"{A} 図  {'long ' * 9}name\n{B}\n{C} direct", "import", "--format", "plain")
    before, listing = stored(consensus), run("--host", url, "pin", "ls", *flags).out
    consensus.pins = PinState()

    assert "3 added\n" == pin(listing, "import").out
    assert before == stored(consensus)


@pytest.mark.parametrize(
    ("line", "problem"),
    [
        (json.dumps({"cid": B, "name": "図" * 100}), "name is longer than 255 bytes"),
        (json.dumps({"cid": B, "metadata": {"k": "v" * 9000}}), "metadata is larger"),
        (json.dumps({"cid": B, "other": "v" * 70_000}), "bytes in JSON"),
        (
            json.dumps({"cid": B, "replication_factor_min": 3, "replication_factor_max": 2}),
            "larger",
        ),
        (json.dumps({"cid": B, "type": "shard-pin"}), "state import"),
        (json.dumps({"cid": C, "mode": "direct"}), "it is pinned recursively"),
        (json.dumps({"mode": "direct", "cid": A}), "it is pinned recursively"),
    ],
    ids=lambda value: value[-25:],
)
@pytest.mark.parametrize("flags", [(), ("--dry-run",)])
def test_nothing_changes_if_the_peer_would_refuse_a_later_pin(
    pin: Command, consensus: FakeConsensus, line: str, problem: str, flags: tuple[str, ...]
) -> None:
    consensus.pins = PinState([Pin.of(parse_cid(C))])

    ran = pin(f"{A}\n{line}", "import", *flags)

    assert (2, [C]) == (ran.code, list(stored(consensus)))
    assert "line 2: " in ran.err
    assert problem in ran.err


def test_minimum_without_a_maximum_is_left_to_the_peer(pin: Command) -> None:
    assert "1 new" in pin(A, "add", "--rmin", "2", "--dry-run").out


def test_exported_maximum_that_overflowed_in_a_go_peer_is_imported(
    pin: Command, consensus: FakeConsensus
) -> None:
    factors = {"replication_factor_min": 1, "replication_factor_max": -727379969}

    pin(json.dumps({"cid": A, "type": "pin"} | factors), "import")

    assert [2**31 - 1] == [each.replication_factor_max for each in consensus.pins.list()]


def test_far_expiry_leaves_the_listing_intact(pin: Command, run: Run, url: str) -> None:
    pin(json.dumps({"cid": A, "expire_at": "9999-12-31T23:59:59-05:00"}), "import")

    assert "9999-12-30T23:59:59Z" in run("--host", url, "pin", "ls").out


@pytest.mark.parametrize("batch_pins", [1, 500], ids=["whole pinset", "each CID"])
def test_dry_run_shows_the_changes_and_makes_none(
    pin: Command, consensus: FakeConsensus, monkeypatch: pytest.MonkeyPatch, batch_pins: int
) -> None:
    monkeypatch.setattr(limits, "MAX_CLIENT_LIST_PINS", batch_pins)
    pin(f"{A} old\n{B} same", "import")
    before = stored(consensus)
    text = f"{A} site\n{B} same\n{B} same\n{C} \x1b[2Jnew\n{C} \x1b[2Jnew\n/ipfs/{A}/b\n"

    added, removed = pin(text, "import", "--dry-run"), pin(text, "rm", "--dry-run")

    assert [
        f"changed     {A}  names: {{'old': None}} -> {{'old': None, 'site': None}}",
        f"new         {C}  \\x1b[2Jnew",
        f"unresolved  /ipfs/{A}/b",
        "dry run: 1 new, 1 changed, 3 unchanged, 1 unresolved. Nothing was changed.",
    ] == added.out.splitlines()
    assert "dry run: 2 removed, 3 unchanged, 1 unresolved." in removed.out
    assert before == stored(consensus)


@pytest.mark.parametrize("name", ["ctl pin ls", "old array", "own table", "csv with titles"])
def test_dry_run_after_an_import_finds_nothing_to_change(pin: Command, name: str) -> None:
    text = SAMPLES[name].text

    def changes() -> set[str]:
        lines = pin(text, "import", "--dry-run", "--json").out.splitlines()
        return {json.loads(line)["change"] for line in lines}

    assert ({"new"}, 0, {"unchanged"}) == (changes(), pin(text, "import").code, changes())


def test_dry_run_in_json_shows_the_options_that_were_read(pin: Command) -> None:
    pin(f"{A} site", "import")

    ran = pin(f"{A} site\n{B} notes", "add", "--dry-run", "--json", "--metadata", "k=v")

    old, new = map(json.loads, ran.out.splitlines())
    assert {"name": "site", "metadata": {"k": "v"}} == old["read"]
    assert ["metadata"] == list(old["options"])
    assert {"old": None, "new": "notes"} == new["options"]["name"]


def test_dry_run_of_a_removal_fails_for_a_shard(pin: Command, consensus: FakeConsensus) -> None:
    shard = Pin.of(parse_cid(A)).replace(type=PinType.SHARD)
    consensus.pins = PinState([shard, Pin.of(parse_cid(B))])

    ran = pin(f"{A}\n{B}", "rm", "--dry-run")

    assert (1, [A, B]) == (ran.code, [cid for cid in (A, B) if cid in stored(consensus)])
    assert "1 removed, 0 unchanged, 1 refused" in ran.out
    assert "only with that file's root" in ran.err


def test_dry_run_shows_other_holders(pin: Command, consensus: FakeConsensus) -> None:
    pin(A, "add", "-r", "1")
    other = json.dumps({"cid": A, "allocations": [str(consensus.peers()[-1])]})

    assert f"changed     {A}  allocations: " in pin(other, "import", "--dry-run").out


def test_dry_run_shows_a_new_lifetime(pin: Command) -> None:
    pin(A, "import")

    assert "expire_at: None -> '2" in pin(A, "add", "--expire-in", "1h", "--dry-run").out


def test_dry_run_warns_if_no_leader_confirms_the_pinset(run: Run, daemon: FakeDaemon) -> None:
    daemon.answers["GET /allocations/bafkqaaa"] = Answer(b'{"code":503,"message":"no leader"}', 503)

    ran = run("--host", daemon.url, "pin", "import", "--dry-run", "-", stdin=A.encode())

    assert "dry run: 1 new" in ran.out
    assert "may be out of date: no leader" in ran.err


def test_dry_run_without_a_list_is_refused(run: Run, url: str, consensus: FakeConsensus) -> None:
    ran = run("--host", url, "pin", "add", "--dry-run", A)

    assert (2, {}) == (ran.code, stored(consensus))
    assert "--dry-run needs a list" in ran.err


def test_expired_pins_are_skipped_and_counted(pin: Command, consensus: FakeConsensus) -> None:
    ran = pin(CTL_LINE.replace("2131", "2001") + B, "import")

    assert (0, "1 added\n", [B]) == (ran.code, ran.out, list(stored(consensus)))
    assert "skipped: 1 expired\n" in ran.err


def test_skip_counts_the_pins_that_share_a_line(pin: Command, consensus: FakeConsensus) -> None:
    pin(json.dumps([A, B, C]), "import", "--skip", "2")

    assert [C] == list(stored(consensus))


@pytest.mark.parametrize(("zone", "hour"), [("+09:00", 15), ("utc", 0)])
def test_time_zone_is_that_of_the_expiry(
    pin: Command, consensus: FakeConsensus, zone: str, hour: int
) -> None:
    ran = pin(CTL_LINE, "import", "--time-zone", zone)

    assert [hour] == [(pin.expire_at or 1) / 3.6e12 % 24 for pin in consensus.pins.list()]
    assert "note" not in ran.err


@pytest.mark.parametrize(
    "flag", ["--time-zone=Mars/Base", "--time-zone=../x", "--encoding=hex", "--encoding=none"]
)
def test_malformed_flag_is_refused(pin: Command, flag: str) -> None:
    ran = pin(A, "import", flag)

    assert 2 == ran.code
    assert "such as" in ran.err


def test_paths_and_repeated_cids_get_requests_of_their_own(run: Run, daemon: FakeDaemon) -> None:
    done = {"error": "", "outcome": "done"}
    daemon.answers["POST /pins"] = lambda request: ndjson(*[done] * request.body.count(b"\n"))
    daemon.answers[f"POST /pins/ipfs/{A}/b"] = ndjson({"cid": B})
    text = f"{A} first\n{C}\n{A} second\nipfs://{A}/b inner\n{C}"

    ran = run("--host", daemon.url, "pin", "import", "-", stdin=text.encode())

    sent = [(r.body.count(b"\n"), r.query.get("name")) for r in daemon.requests]
    assert ("5 added\n", [(2, None), (1, None), (0, "inner"), (1, None)]) == (ran.out, sent)


def test_flag_that_the_list_overrides_causes_a_warning(pin: Command) -> None:
    line = json.dumps({"cid": A, "name": "own"})

    assert "in 1 of 2 entries" in pin(f"{line}\n{B}", "add", "--name", "other").err
    assert "warning" not in pin(f"{line}\n{B}", "add", "--name", "own").err
