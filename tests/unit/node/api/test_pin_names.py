"""The rules for a pin with several names, against a model that is a dictionary."""

import json

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from node.api.pin_names import (
    MAX_NAMES,
    NAMES_KEY,
    NameRefused,
    keeping_names,
    keeps_names,
    merged,
    names_of,
    views,
    without_expired,
    without_name,
    without_record,
)
from pinstate.cid import raw_sha256_cid
from pinstate.pin import NANOSECONDS_PER_S as S
from pinstate.pin import Pin, PinMode, PinType
from pinstate.pin_protobuf import decode_pin, encode_pin

CID = raw_sha256_cid(b"content")


def request(name, expire_s=0, factors=(1, 1), **options) -> Pin:
    least, most = factors
    return Pin.of(
        CID,
        name=name,
        expire_at=expire_s * S or None,
        replication_factor_min=least,
        replication_factor_max=most,
        **options,
    )


def write(pin, stored, now_s, listed=None) -> Pin:
    """Return the pin as the pinset stores it."""
    new = merged(pin, stored, now_s * S, now_s * S, listed).replace(timestamp=now_s * S)
    return decode_pin(encode_pin(new), pin.cid)


def named(*requests: Pin) -> Pin:
    """Write ``requests`` at the seconds 1, 2 and so on."""
    stored = None
    for now_s, pin in enumerate(requests, 1):
        stored = write(keeping_names(pin), stored, now_s)
    return stored


def times(pin, now_s=0) -> dict[str, tuple[int, int]]:
    return {text: name[1:] for text, name in names_of(pin, now_s * S).items()}


def copies(factor: int) -> float:
    return float("inf") if factor < 0 else factor


STEPS = st.lists(
    st.fixed_dictionaries(
        {
            "kind": st.sampled_from(["flag", "flag", "plain", "plain", "remove", "undone"]),
            "name": st.sampled_from(["", "a", "A", 'ü"\\\0']),
            "lifetime_s": st.sampled_from([0, 0, 2, 5]),
            "factors": st.sampled_from([(1, 1), (1, 3), (2, 2), (-1, -1)]),
            "mode": st.sampled_from(PinMode),
            "metadata": st.dictionaries(st.sampled_from("xy"), st.sampled_from("12")),
        }
    ),
    min_size=3,
    max_size=12,
)


def check_any_writes(steps) -> None:
    stored, model, is_kept = None, {}, False
    for now_s, step in enumerate(steps, 1):
        kind, name = step["kind"], step["name"]
        model = {text: each for text, each in model.items() if not 0 < each[1] <= now_s}
        if kind == "remove":
            if not model.pop(name, None):
                continue
            stored = without_name(stored, name, now_s * S)
            is_kept &= bool(model)
        elif kind == "undone":
            for view in views(stored, now_s * S) if is_kept else ():
                rest = without_name(stored, view.name, now_s * S)
                assert model == times(write(view, rest, now_s, view))
            continue
        else:
            expire_s = step["lifetime_s"] and now_s + step["lifetime_s"]
            options = {key: step[key] for key in ("factors", "mode", "metadata")}
            pin, is_kept = request(name, expire_s, **options), is_kept or kind == "flag"
            assert is_kept or merged(pin, stored, now_s * S, now_s * S) is pin
            new = write(keeping_names(pin) if kind == "flag" else pin, stored, now_s)
            model = (model if is_kept else {}) | {name: (now_s, expire_s)}
            check_options(new, [stored, pin] if len(model) > 1 else [pin])
            assert name == new.name
            stored = new
        assert (model, is_kept) == (times(stored) if stored else {}, keeps_names(stored))
        ends = [each[1] for each in model.values()]
        assert not stored or (stored.expire_at or 0) == max(ends) * all(ends) * S


def check_options(new: Pin, sources: list[Pin]) -> None:
    for factor in ("replication_factor_min", "replication_factor_max"):
        assert max(copies(getattr(each, factor)) for each in sources) == copies(
            getattr(new, factor)
        )
    is_recursive = any(each.mode == PinMode.RECURSIVE for each in sources)
    assert (is_recursive, is_recursive) == (new.mode == PinMode.RECURSIVE, new.max_depth == -1)
    items = [item for each in sources for item in (without_record(each).metadata or {}).items()]
    assert dict(items) == (without_record(new).metadata or {})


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


def test_name_expires_only_by_the_time_that_the_voters_have_reached() -> None:
    stored = named(request("short", 50))

    assert ["short", "new"] == list(names_of(merged(request("new"), stored, 99 * S, 49 * S)))
    assert ["new"] == list(names_of(merged(request("new"), stored, 99 * S, 50 * S)))


def test_write_that_has_expired_on_its_way_is_stored_for_the_expiry_to_remove() -> None:
    line = keeping_names(request("late", 5))

    assert 5 * S == write(line, None, 9, listed=line).expire_at


def test_seventeenth_name_is_refused_until_another_has_expired() -> None:
    full = named(request("short", 50), *(request(str(n)) for n in range(MAX_NAMES - 1)))

    with pytest.raises(NameRefused, match="at most 16 names"):
        write(request("new"), full, 49)
    assert MAX_NAMES == len(names_of(write(request("0"), full, 49)))
    assert MAX_NAMES == len(names_of(write(request("new"), full, 50)))


def test_merged_metadata_cannot_outgrow_a_line_of_a_list() -> None:
    stored = named(request("a", metadata={"a": "x" * 30_000}))

    with pytest.raises(NameRefused, match="bytes in JSON"):
        write(request("b", metadata={"b": "x" * 30_000}), stored, 2)


@pytest.mark.parametrize("kind", [PinType.META, PinType.SHARD, PinType.CLUSTER_DAG])
def test_sharded_pin_gets_no_record_and_replaces_none(kind) -> None:
    sharded = request("a").replace(type=kind)

    for pin, stored in (keeping_names(request("b")), sharded), (sharded, named(request("b"))):
        with pytest.raises(NameRefused, match="sharded"):
            write(pin, stored, 2)
    assert not keeps_names(named(request("a")).replace(type=kind))


@pytest.mark.parametrize(
    "text",
    [
        named(request("a"), request("b")).metadata[NAMES_KEY],
        "",
        "[" * 10_000,
        '{"cid":"CID","names":[["a",-1,0]]}',
        '{"cid":"CID","names":[["a",0,1000000000000]]}',
        '{"cid":"CID","names":[["\udc80",0,0]]}',
        json.dumps({"cid": "CID", "names": [[str(n), 0, 0] for n in range(MAX_NAMES + 1)]}),
    ],
    ids=["another CID", "empty", "deep", "negative", "too late", "surrogate", "too many"],
)
def test_record_of_another_cid_or_a_malformed_one_is_ordinary_metadata(text) -> None:
    other = Pin.of(raw_sha256_cid(b"other"), name="own")
    pin = other.replace(metadata={NAMES_KEY: text.replace("CID", other.cid_text)})

    assert (False, [pin], ["own"]) == (keeps_names(pin), views(pin), list(names_of(pin)))
    assert other is merged(other, pin, S, S)


@pytest.mark.parametrize("time_ns", [-S, 10**30])
def test_time_outside_the_calendar_leaves_the_record_readable(time_ns) -> None:
    stored = request("old", timestamp=time_ns)

    assert ["old", "new"] == list(names_of(merged(keeping_names(request("new")), stored, S, 0)))


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({"timestamp": 9 * S}, {"a": (1, 0), "b": (2, 90)}),
        ({"timestamp": 9 * S, "name": "c"}, {"a": (1, 0), "b": (2, 90), "c": (9, 0)}),
        ({"timestamp": 9 * S, "expire_at": 20 * S}, {"a": (1, 0), "b": (9, 20)}),
    ],
    ids=["re-pinned", "renamed", "new expiry"],
)
def test_older_member_that_keeps_the_metadata_changes_only_one_name(changes, expected) -> None:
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
