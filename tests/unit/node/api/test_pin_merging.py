"""The rules for a pin with several names, against a model that is a dictionary."""

import json
import math
from types import SimpleNamespace
from urllib.parse import urlencode

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from starlette.datastructures import QueryParams

from node.api.pin_merging import NameRefused, merged
from node.api.pin_names import (
    NAMES_KEY,
    has_record,
    names_of,
    views,
    without_expired,
    without_record,
)
from node.config.settings import ReplicationFactors
from node.content.cluster_pins import ClusterPins, PinConflict
from node.content.placement.pin_dates import after_removal, date_of
from node.http.pin_options import amend_of, pin_of_json, pin_options, with_given_options
from pinstate.cid import raw_sha256_cid
from pinstate.origins import parse_origin
from pinstate.pin import NANOSECONDS_PER_S as S
from pinstate.pin import Pin, PinMode, PinType
from pinstate.pin_json import time_text
from pinstate.pin_protobuf import decode_pin, encode_pin
from tests.support.node.cluster_fakes import OTHER

CID = raw_sha256_cid(b"content")
ORIGIN = parse_origin(f"/ip4/127.0.0.1/tcp/4001/p2p/{OTHER}")


def request(name, expire_s=0, factors=(1, 1), **options) -> Pin:
    least, most = factors
    return Pin.of(
        CID,
        name=name,
        replication_factor_min=least,
        replication_factor_max=most,
        **options,
    ).replace(expire_at=expire_s * S or None)


def write(pin, stored, now_s, listed=None, amend=lambda pin, _: pin) -> Pin:
    """Return the pin as the pinset stores it. With the ``amend`` None, the write is an upload."""
    peer = SimpleNamespace(
        reached_ns=now_s * S, _clocks=SimpleNamespace(pin_clock=lambda: now_s * S)
    )
    return dated(ClusterPins.decided(peer, pin, stored, amend, listed), stored, listed, now_s)


def dated(new, stored, listed, now_s) -> Pin:
    new = new.replace(timestamp=date_of(new, stored, listed, now_s * S))
    return decode_pin(encode_pin(new), new.cid)


def removed(stored, name, now_s) -> Pin | None:
    rest = after_removal(stored, name, now_s * S)
    return rest and decode_pin(encode_pin(rest), rest.cid)


def named(*requests: Pin) -> Pin:
    """Write ``requests`` at the seconds 1, 2 and so on."""
    stored = None
    for now_s, pin in enumerate(requests, 1):
        stored = write(pin, stored, now_s)
    return stored


def times(pin, now_s=0) -> dict[str, tuple[int, int]]:
    return {text: name[1:3] for text, name in names_of(pin, now_s * S).items()}


def copies(factor: int) -> float:
    return float("inf") if factor < 0 else factor


STEPS = st.lists(
    st.fixed_dictionaries(
        {
            "kind": st.sampled_from(["pin", "ctl", "ctl", "upload", "line", "remove", "undone"]),
            "name": st.sampled_from(["", "a", "A", 'ü"\\\0']),
            "lifetime_s": st.sampled_from([0, 0, 2, 5]),
            "factors": st.sampled_from([(0, 0), (0, 0), (1, 1), (1, 3), (3, 3), (-1, -1)]),
            "metadata": st.dictionaries(st.sampled_from("xy"), st.sampled_from("12")),
        }
    ),
    min_size=3,
    max_size=12,
)
DEFAULT = (2, 2)


def sent(step, stored, now_s) -> Pin:
    """Return the pin after the request of ``step``, which has no flag."""
    (least, most), expiry = step["factors"], step["lifetime_s"] and now_s + step["lifetime_s"]
    expiry = time_text(expiry * S) if expiry else ""
    options = {"name": step["name"], "replication-min": least, "replication-max": most}
    if step["kind"] == "ctl":  # It sends each option, also one that its user has not given.
        options |= {"mode": "recursive", "shard-size": 0, "user-allocations": ""}
    else:
        options = {key: value for key, value in options.items() if value}
    options |= {f"meta-{key}": value for key, value in step["metadata"].items()}
    options |= {"expire-at": expiry} if expiry else {}
    query = QueryParams(urlencode(options))
    pin = pin_options(query, defaults=ReplicationFactors(*DEFAULT), now_ns=now_s * S)
    if step["kind"] != "line":
        amend = None if step["kind"] == "upload" else amend_of(query)
        return write(pin.replace(cid=CID), stored, now_s, amend=amend)
    fields = {"cid": request("").cid_text}

    def amend(pin, stored):
        return with_given_options(stored, pin, fields, query) if stored else pin

    return write(pin_of_json(fields, pin), stored, now_s, Pin(), amend)


def after(step, model, now_s) -> tuple[int, float]:
    """Return the date and the end that ``step`` gives its own name."""
    end_s = now_s + step["lifetime_s"] if step["lifetime_s"] else math.inf
    if (own := model.get(step["name"])) is None:
        return now_s, end_s
    if step["kind"] == "upload":
        return now_s, max(end_s, own[1])
    keeps_expiry = not step["lifetime_s"] and (step["name"] or has_options(step))
    return own if step["kind"] == "line" and (keeps_expiry or end_s == own[1]) else (now_s, end_s)


def has_options(step) -> bool:
    return bool(any(step["factors"]) or step["metadata"] or step["lifetime_s"])


def is_lower(new: tuple[int, int], old: tuple[int, int]) -> bool:
    return any(copies(a) < copies(b) for a, b in zip(new, old, strict=True))


def factors_of(pin: Pin) -> tuple[int, int]:
    return pin.replication_factor_min, pin.replication_factor_max


def is_ambiguous(step, model, stored, now_s) -> bool:
    if step["kind"] == "upload" or step["name"] or "" in model:
        return False
    if step["kind"] == "line":
        return has_options(step)
    ends_before = after(step, {}, now_s)[1] < max(end_s for _, end_s in model.values())
    return ends_before or (any(step["factors"]) and is_lower(step["factors"], factors_of(stored)))


def check_any_writes(steps) -> None:
    stored, model = None, {}
    for now_s, step in enumerate(steps, 1):
        kind, name = step["kind"], step["name"]
        model = {text: each for text, each in model.items() if each[1] > now_s}
        stored = stored if model else None  # The cluster has removed the expired pin.
        if kind == "undone":
            for view in views(stored, now_s * S) if stored else ():
                assert model == ends(write(view, removed(stored, view.name, now_s), now_s, view))
            continue
        if kind == "remove":
            if not model.pop(name, None):
                continue
            stored = removed(stored, name, now_s)
        elif stored and is_ambiguous(step, model, stored, now_s):
            with pytest.raises(PinConflict, match=r"raft-node pin add.*raft-node pin add"):
                sent(step, stored, now_s)
            continue
        else:
            new = sent(step, stored, now_s)
            model[name] = after(step, model, now_s)
            check_options(step, new, stored, now_s, is_shared=len(model) > 1)
            stored = new
        assert (model, len(model) > 1) == (ends(stored) if stored else {}, has_record(stored))
        if stored:  # The pin shows a name with that name's own expiry, and no name lives longer.
            end_s = stored.expire_at / S if stored.expire_at else math.inf
            assert end_s == model[stored.name][1] == max(each[1] for each in model.values())


def ends(pin) -> dict[str, tuple[int, float]]:
    return {text: (name.date_s, name.end_s) for text, name in names_of(pin).items()}


def check_options(step, new: Pin, old: Pin | None, now_s, *, is_shared: bool) -> None:
    given, own, names = step["factors"], step["name"], names_of(old, now_s * S) if old else {}
    metadata = {text: name.metadata for text, name in names.items()}
    earlier = metadata.get(own, {})
    is_merged = step["kind"] in {"upload", "line"}
    metadata[own] = {**earlier, **step["metadata"]} if is_merged else step["metadata"] or earlier
    assert metadata == {text: name.metadata for text, name in names_of(new).items()}
    assert set().union(*metadata.values()) == set(without_record(new).metadata or ())
    assert not (any(given) and is_lower(factors_of(new), given))
    may_weaken = not is_shared and step["kind"] != "upload"
    if any(given) and (may_weaken or old is None):
        assert given == factors_of(new)
    elif old:
        assert not is_lower(factors_of(new), factors_of(old))


@settings(max_examples=40)
@given(STEPS)
def test_no_write_changes_another_name_or_lowers_what_it_needs(steps) -> None:
    check_any_writes(steps)


@pytest.mark.slow
@settings(max_examples=1000)
@given(STEPS)
def test_rules_of_names_hold_for_many_more_writes(steps) -> None:
    check_any_writes(steps)


def test_record_has_the_documented_form() -> None:
    pin = named(request("monthly"), request("daily", 90))

    expected = {"cid": pin.cid_text, "names": [["monthly", 1, 0], ["daily", 2, 90]]}
    assert {NAMES_KEY: expected} == {key: json.loads(text) for key, text in pin.metadata.items()}


def test_record_tells_whose_metadata_it_is_and_a_removed_name_takes_its_own_along() -> None:
    pin = named(
        request("a", metadata={"job": "A"}), request("b"), request("c", metadata={"job": "C"})
    )

    assert {"a": {"job": "A"}, "c": {"job": "C"}} == json.loads(pin.metadata[NAMES_KEY])["metadata"]
    assert ["A", None, "C"] == [view.metadata.get("job") for view in views(pin)]
    assert ("C", "A") == (pin.metadata["job"], removed(pin, "c", 9).metadata["job"])
    assert not removed(removed(pin, "c", 9), "a", 9).metadata


def test_name_expires_only_by_the_time_that_the_voters_have_reached() -> None:
    stored = named(request("short", 50))

    assert ["short", "new"] == list(names_of(merged(request("new"), stored, 99 * S, 49 * S)))
    assert ["new"] == list(names_of(merged(request("new"), stored, 99 * S, 50 * S)))


def test_write_that_has_expired_on_its_way_is_stored_for_the_expiry_to_remove() -> None:
    line = request("late", 5)

    assert 5 * S == write(line, named(request("gone", 3)), 9, listed=line).expire_at


@pytest.mark.parametrize("start", ["a" * 16, "я" * 8])
def test_pin_takes_a_thousand_names_of_20_bytes_and_refuses_beyond_56_kib(start) -> None:
    now_s, texts = 1_800_000_000, [f"{start}{n:04}" for n in range(1300)]
    record = {"cid": request("").cid_text, "names": [[text, now_s, now_s + 9] for text in texts]}

    def stored(count: int) -> Pin:
        text = json.dumps(
            record | {"names": record["names"][:count]}, separators=(",", ":"), ensure_ascii=False
        )
        return request(texts[0], now_s + 9, metadata={NAMES_KEY: text})

    assert texts[:1000] == list(names_of(write(request(texts[999], now_s + 9), stored(999), now_s)))
    with pytest.raises(
        PinConflict, match="1300 names and its metadata, the pin would exceed 57344"
    ):
        write(request(texts[1299]), stored(1299), now_s)
    assert 1299 == len(names_of(write(request(texts[0], now_s + 20), stored(1299), now_s)))


def test_direct_pin_of_a_second_job_leaves_the_pin_recursive() -> None:
    pin = named(request("a"), request("b", mode=PinMode.DIRECT))

    assert (PinMode.RECURSIVE, -1) == (pin.mode, pin.max_depth)


def test_second_job_takes_no_origins_away_and_leaves_nothing_for_gos_repinning_to_copy() -> None:
    pin = named(request("a").replace(origins=(ORIGIN,)), request("b").replace(pin_update=CID))

    assert ((ORIGIN,), None) == (pin.origins, pin.pin_update)


def test_pin_shows_a_real_name_rather_than_the_empty_one() -> None:
    assert ["a", "b"] == [named(request("a"), request(text)).name for text in ("", "b")]


def test_merged_metadata_cannot_outgrow_a_line_of_a_list() -> None:
    stored = named(request("a", metadata={"a": "x" * 30_000}))

    with pytest.raises(PinConflict, match="bytes in JSON"):
        write(request("b", metadata={"b": "x" * 30_000}), stored, 2)


@pytest.mark.parametrize("kind", [PinType.META, PinType.SHARD, PinType.CLUSTER_DAG])
def test_sharded_pin_gets_no_record_and_replaces_none(kind) -> None:
    sharded = request("a").replace(type=kind)

    shared = named(request("a"), request("b"))

    for pin, stored in (shared, sharded), (sharded, shared):
        with pytest.raises(NameRefused, match="sharded"):
            merged(pin, stored, 2 * S, 0)
    assert not has_record(shared.replace(type=kind))


@pytest.mark.parametrize(
    "text",
    [
        named(request("a"), request("b")).metadata[NAMES_KEY],
        "",
        "[" * 10_000,
        '{"cid":"CID","names":[["a",-1,0]]}',
        '{"cid":"CID","names":[["a",0,1000000000000]]}',
        '{"cid":"CID","names":[["\udc80",0,0]]}',
    ],
    ids=["another CID", "empty", "deep", "negative", "too late", "surrogate"],
)
def test_record_of_another_cid_or_a_malformed_one_is_ordinary_metadata(text) -> None:
    other = Pin.of(raw_sha256_cid(b"other"), name="own")
    pin = other.replace(metadata={NAMES_KEY: text.replace("CID", other.cid_text)})

    assert (False, [pin], ["own"]) == (has_record(pin), views(pin), list(names_of(pin)))
    assert ["own", "new"] == list(names_of(merged(other.replace(name="new"), pin, S, S)))


@pytest.mark.parametrize("time_ns", [-S, 10**30])
def test_time_outside_the_calendar_leaves_the_record_readable(time_ns) -> None:
    stored = request("old", timestamp=time_ns)

    assert ["old", "new"] == list(names_of(merged(request("new"), stored, S, 0)))


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({"timestamp": 9 * S}, {"a": (1, 0), "b": (2, 90)}),
        ({"timestamp": 9 * S, "name": "c"}, {"a": (1, 0), "b": (2, 90), "c": (9, 0)}),
        ({"timestamp": 9 * S, "expire_at": 20 * S}, {"a": (9, 20), "b": (2, 90)}),
    ],
    ids=["re-pinned", "renamed", "new expiry"],
)
def test_go_member_that_keeps_the_metadata_changes_only_one_name(changes, expected) -> None:
    assert expected == times(named(request("a"), request("b", 90)).replace(**changes))


def test_import_restores_absent_names_and_takes_no_later_write_back() -> None:
    export = named(request("gone"), request("short", 4), request("extended", 50))
    stored = write(request("extended", 90), named(request("new")), 4)

    imported = write(export, stored, 9, listed=export)

    assert {"new": (1, 0), "extended": (4, 90), "gone": (1, 0)} == times(imported)


def test_list_renews_a_date_only_with_a_new_expiry_and_restores_none_in_the_future() -> None:
    stored = named(request("a", 50), request("b"))

    def after(name, expire_s, date_s=0):
        line = request(name, expire_s, timestamp=date_s * S or None)
        return times(write(line, stored, 9, listed=line))[name]

    assert [(1, 50), (9, 60), (9, 60)] == [after("a", 50), after("a", 60), after("a", 60, 1)]
    assert [(9, 0), (3, 0), (9, 0)] == [after("c", 0), after("c", 0, 3), after("c", 0, 99)]


def test_expired_names_go_unless_the_pin_has_no_others() -> None:
    stored, plain = named(request("a", 60), request("b", 50)), request("a")

    assert {"a": (1, 60)} == times(without_expired(stored, 55 * S))
    assert (stored, plain) == (without_expired(stored, 60 * S), without_expired(plain, S))
