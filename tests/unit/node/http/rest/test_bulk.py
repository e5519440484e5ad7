"""Many pins in one request: results in order, errors by line, and changes of the leader."""

import json
import time
from pathlib import Path
from typing import Any

import pytest

from node import limits
from node.content.placement.replaced_pins import MARK_KEY
from node.http.rest.app import build_app
from pinstate.cid import cid_text, parse_cid
from pinstate.pin import Pin, PinMode, PinType
from pinstate.pin_json import pin_to_json
from pinstate.state import PinState
from raft_over_libp2p.errors import NoLeader, OutcomeUnknown, RaftError
from tests.support.node.cluster_fakes import THIRD, Consensus, Member
from tests.support.node.fakes import (
    CID_ABSENT,
    CID_V0,
    CID_V1,
    FakeClusterPins,
    api_client,
    api_config,
    fake_backend,
)
from tests.support.node.go_answers import REST_ANSWERS
from tests.support.node.http_wire import HOST, ask


async def _results(
    consensus: Consensus,
    folder: Path,
    lines: list[str],
    *,
    method: str = "POST",
    query: str = "",
    pins: FakeClusterPins | None = None,
) -> list[dict[str, Any]]:
    today = dict.fromkeys(consensus.peers(), round(time.time()))
    async with api_client(
        consensus,
        folder,
        pins=pins or Member(consensus, clock_offsets_s=today).answer_statuses().pins(),
    ) as client:
        answer = await client.request(method, f"/pins{query}", content="\n".join(lines))
    assert answer.status_code in {200, 204}
    return [json.loads(line) for line in answer.text.splitlines()]


@pytest.mark.slow
async def test_each_line_is_pinned_and_answered_in_order(tmp_path: Path) -> None:
    consensus = Consensus()
    cids = [cid_text(b"\x12\x20" + i.to_bytes(32, "big")) for i in range(1000)]

    results = await _results(consensus, tmp_path, [json.dumps({"cid": cid}) for cid in cids])

    assert results == [
        {"line": number, "cid": cid, "outcome": "done", "error": ""}
        for number, cid in enumerate(cids, 1)
    ]
    assert 1000 == len(consensus.pins)


async def test_exported_pins_keep_their_options(tmp_path: Path) -> None:
    consensus = Consensus()
    exported = REST_ANSWERS["allocations"]["body"].replace("2026-11-23", "2126-11-23")

    await _results(consensus, tmp_path, exported.splitlines(), query="?name=other")

    pin = consensus.pins.get(parse_cid(CID_V0))
    assert pin is not None
    assert ("hello", {"k": "v"}, 2) == (
        pin.name,
        dict(pin.metadata or {}),
        pin.replication_factor_max,
    )
    assert pin.expire_at is not None


async def test_options_in_the_url_apply_to_lines_without_them(tmp_path: Path) -> None:
    consensus = Consensus()
    lines = [json.dumps({"cid": CID_V0}), json.dumps({"cid": CID_V1, "name": "b"})]

    await _results(consensus, tmp_path, lines, query="?name=a&mode=direct&replication=1")

    pins = {pin.name: pin for pin in consensus.pins.list()}
    assert {"a", "b"} == set(pins)
    assert {(PinMode.DIRECT, 0, 1)} == {
        (pin.mode, pin.max_depth, pin.replication_factor_min) for pin in pins.values()
    }


@pytest.mark.parametrize(
    ("line", "named"),
    [
        ("Qm", "error decoding the line"),
        ("[" * 20000, "nested too deeply"),
        (f'{{"cid": "{CID_V0}", "x": {"[" * 2000}{"]" * 2000}}}', "nested too deeply"),
        ("[]", "expected a JSON object"),
        ("{}", 'it has no "cid"'),
        ('{"cid": 5}', "malformed cid 5"),
        ('{"cid": "zzz"}', "malformed cid 'zzz'"),
        (json.dumps({"cid": CID_V0, "name": "n" * 256}), "longer than 255 bytes"),
        (json.dumps({"cid": CID_V0, "name": "\ud800"}), "not Unicode text"),
        (json.dumps({"cid": CID_V0, "type": "shard-pin"}), "part of a sharded pin"),
        (json.dumps({"cid": CID_V0, "expire_at": "2020-01-01T00:00:00Z"}), "would expire"),
        (
            json.dumps({"cid": CID_V0, "replication_factor_min": 9, "replication_factor_max": -1}),
            "replication",
        ),
        (
            json.dumps(
                {"cid": CID_V0, "replication_factor_min": 1, "replication_factor_max": 2**31}
            ),
            "at most 2147483647",
        ),
    ],
)
async def test_malformed_line_is_reported_and_the_others_are_pinned(
    tmp_path: Path, line: str, named: str
) -> None:
    consensus = Consensus()

    results = await _results(consensus, tmp_path, ["", line, json.dumps({"cid": CID_V1})])

    assert [(2, "not-done"), (3, "done")] == [(each["line"], each["outcome"]) for each in results]
    assert named in results[0]["error"]
    assert [parse_cid(CID_V1)] == [pin.cid for pin in consensus.pins.list()]


async def test_line_that_is_too_long_is_reported_and_the_next_one_pinned(
    tmp_path: Path, autojump_clock: object
) -> None:
    consensus = Consensus()
    app = build_app(
        fake_backend(
            consensus, api_config(tmp_path), pins=Member(consensus).answer_statuses().pins()
        )
    )
    long = json.dumps({"cid": CID_V0, "other": "x" * 3 * limits.MAX_PIN_LINE_BYTES})
    body = f'{long}\n{{"cid": "{CID_V1}"}}'.encode()
    head = b"POST /pins HTTP/1.1\r\n%bContent-Length: %d\r\n\r\n" % (HOST, len(body))

    [answer] = await ask([head + body], tmp_path, app)

    results = [json.loads(line) for line in answer.body.splitlines()]
    assert [(1, "not-done"), (2, "done")] == [(each["line"], each["outcome"]) for each in results]
    assert "longer than 65536 bytes" in results[0]["error"]


class _FailingPins(FakeClusterPins):
    """Fails with each of ``errors`` before it works."""

    errors: list[RaftError]

    async def pin(self, pin: Pin, *, timeout_s: float, **_: object) -> Pin:
        if self.errors:
            raise self.errors.pop()
        return await super().pin(pin, timeout_s=timeout_s)


async def _results_with_errors(
    folder: Path, errors: list[RaftError], query: str = ""
) -> list[dict[str, Any]]:
    consensus = Consensus()
    pins = _FailingPins(consensus)
    pins.errors = errors
    line = json.dumps({"cid": CID_V0, "type": "pin"})
    return await _results(consensus, folder, [line], query=query, pins=pins)


async def test_pin_is_proposed_again_after_an_election(
    tmp_path: Path, autojump_clock: object
) -> None:
    [result] = await _results_with_errors(tmp_path, [NoLeader("election"), NoLeader("election")])

    assert "done" == result["outcome"]


@pytest.mark.parametrize(
    ("errors", "outcome"),
    [
        ([NoLeader("nobody leads")] * 99, "no-leader"),
        ([OutcomeUnknown("the leader was lost")], "unknown"),
    ],
)
async def test_pin_that_failed_is_reported_with_its_outcome(
    tmp_path: Path, autojump_clock: object, errors: list[RaftError], outcome: str
) -> None:
    reason = str(errors[0])

    [result] = await _results_with_errors(tmp_path, errors, "?timeout=3s")

    assert (outcome, reason) == (result["outcome"], result["error"])


async def test_pins_are_removed_in_bulk(tmp_path: Path) -> None:
    consensus = Consensus(PinState([Pin.of(parse_cid(CID_V0))]))
    lines = [json.dumps({"cid": cid}) for cid in (CID_V0, CID_ABSENT)] + ['{"cid": 5}']

    results = await _results(consensus, tmp_path, lines, method="DELETE")

    assert ["done", "not-done", "not-done"] == [each["outcome"] for each in results]
    assert "pin is not part of the pinset" == results[1]["error"]
    assert 0 == len(consensus.pins)


async def test_malformed_option_in_the_url_refuses_the_whole_request(tmp_path: Path) -> None:
    async with api_client(Consensus(), tmp_path) as client:
        answer = await client.post("/pins?mode=shallow", content=json.dumps({"cid": CID_V0}))

    assert 400 == answer.status_code


async def test_empty_list_changes_nothing(tmp_path: Path) -> None:
    assert [] == await _results(Consensus(), tmp_path, [])


_STORED = Pin.of(
    parse_cid(CID_V0),
    name="old",
    replication_factor_min=1,
    replication_factor_max=1,
    allocations=[THIRD.multihash],
    expire_at=2**32 * 10**9,
    metadata={"k": "v"},
)


async def _import_over(
    stored: Pin | None, folder: Path, fields: dict[str, object], query: str = ""
) -> tuple[str, Pin | None]:
    """Return the error of one line, and the pin after it without its time."""
    member = Member().answer_statuses()
    member.consensus.pins = PinState([stored] if stored else [])
    line = json.dumps({"cid": CID_V0} | fields)
    [result] = await _results(member.consensus, folder, [line], query=query, pins=member.pins())
    pin = member.consensus.pins.get(_STORED.cid)
    return result["error"], pin and pin.replace(timestamp=None)


def _as_stored(pin: Pin | None) -> Pin | None:
    return pin and PinState([pin]).get(pin.cid)


@pytest.mark.parametrize(
    ("fields", "query", "changes"),
    [
        ({"name": _STORED.name}, "", {}),
        ({}, "?keep-options=true", {}),
        ({}, f"?name={_STORED.name}&meta-a=b", {"metadata": {"k": "v", "a": "b"}}),
        ({"name": _STORED.name, "expire_at": None}, "", {"expire_at": None}),
        (
            {"name": _STORED.name, "type": "pin"},
            "?replication=1",
            {"metadata": None, "expire_at": None},
        ),
    ],
)
async def test_import_changes_only_the_given_options_of_an_existing_pin(
    tmp_path: Path, fields: dict[str, object], query: str, changes: dict[str, object]
) -> None:
    expected = _as_stored(_STORED.replace(**changes))

    assert ("", expected) == await _import_over(_STORED, tmp_path, fields, query)


@pytest.mark.parametrize("fields", [{}, {"name": "new"}, {"type": "pin"}, {"type": "shard-pin"}])
async def test_import_leaves_a_shard_as_it_is(tmp_path: Path, fields: dict[str, object]) -> None:
    shard = _STORED.replace(type=PinType.SHARD, max_depth=1)

    error, pin = await _import_over(shard, tmp_path, fields)

    assert (bool(fields), _as_stored(shard)) == ("sharded" in error, pin)


@pytest.mark.parametrize("stored", [_STORED, _STORED.replace(name="later"), None])
async def test_correction_does_not_undo_a_later_write(tmp_path: Path, stored: Pin | None) -> None:
    seen = pin_to_json(_STORED)

    error, pin = await _import_over(stored, tmp_path, seen | {"name": "", "expected": seen})

    assert (stored != _STORED) == ("meanwhile" in error)
    assert _as_stored(stored if error else _STORED.replace(name="")) == pin


@pytest.mark.parametrize("stored", [None, _STORED])
@pytest.mark.parametrize("expected", [None, _STORED])
async def test_exact_line_is_written_as_it_is_over_the_expected_pin(
    tmp_path: Path, stored: Pin | None, expected: Pin | None
) -> None:
    shard = _STORED.replace(type=PinType.SHARD, max_depth=1, allocations=(THIRD.multihash,))
    fields = {"expected": expected and pin_to_json(expected), "is_exact": True}

    error, pin = await _import_over(stored, tmp_path, pin_to_json(shard) | fields)

    assert (stored != expected) == ("meanwhile" in error)
    assert _as_stored(stored if error else shard) == pin


@pytest.mark.parametrize(
    ("changes", "named"),
    [
        ({"type": None}, "needs a whole pin"),
        ({"cid": CID_V1}, "must have the same one"),
        ({"expected": 5}, "error decoding"),
        ({"max_depth": 0}, "cannot become a direct one"),
    ],
)
async def test_malformed_exact_line_changes_nothing(
    tmp_path: Path, changes: dict[str, object], named: str
) -> None:
    seen = pin_to_json(_STORED)

    error, pin = await _import_over(
        _STORED, tmp_path, seen | {"expected": seen, "is_exact": True} | changes
    )

    assert (True, _as_stored(_STORED)) == (named in error, pin)


async def test_bare_cid_keeps_a_pin_that_this_peer_has_not_applied_yet(tmp_path: Path) -> None:
    consensus = Consensus(unseen=PinState([_STORED.replace(name="", expire_at=None)]))

    [result] = await _results(consensus, tmp_path, [json.dumps({"cid": CID_V0})])

    assert ("done", []) == (result["outcome"], consensus.committed)


@pytest.mark.parametrize(
    ("claimed", "wanted"),
    [
        ({"mode": "direct"}, {"mode": "direct"}),
        (
            {"replication_factor_min": 2**32 - 1},
            {"replication_factor_min": 1, "replication_factor_max": 1},
        ),
    ],
)
async def test_expected_pin_cannot_misstate_the_stored_one(
    tmp_path: Path, claimed: dict[str, object], wanted: dict[str, object]
) -> None:
    stored = Pin.of(CID_V0)
    seen = pin_to_json(stored)

    error, pin = await _import_over(stored, tmp_path, seen | wanted | {"expected": seen | claimed})

    assert (True, _as_stored(stored)) == (bool(error), pin)


async def test_correction_cannot_mark_a_pin_as_replaced(tmp_path: Path) -> None:
    stored = Pin.of(CID_V0)
    line = pin_to_json(stored) | {"metadata": {MARK_KEY: "x"}, "expected": pin_to_json(stored)}

    assert ("", _as_stored(stored)) == await _import_over(stored, tmp_path, line)
