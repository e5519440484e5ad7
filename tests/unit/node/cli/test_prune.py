"""`pin rm --name NAME --keep-last N` removes old versions only, and none if it is in doubt."""

import json
import sys
import time

import pytest

from node.api.errors import NotDone
from node.api.pin_lists import UNCHANGED_PATH
from node.api.pin_merging import merged
from pinstate.cid import raw_sha256_cid
from pinstate.pin import Pin, PinMode, PinType
from pinstate.pin_fields import time_text
from pinstate.pin_json import pin_from_json, pin_to_json
from tests.support.node.fake_daemon import Answer, fake_daemon, ndjson

DAY_S = 86_400
PINNED = {"status": "pinned"}
FETCHING = {"status": "pinning"}
DOWN = {"status": "cluster_error", "error": "no answer"}


class Versions:
    """A daemon with the pins of one name. It lists them in the order of their arrival, two on a page."""

    def __init__(self, daemon, run) -> None:
        self.daemon, self._run = daemon, run
        self.pins, self.holders, self.sizes, self.failures = {}, {}, {}, {}
        self.shared = {}
        """The field ``other_names`` of each CID that has it."""
        self.refusal = None
        """The answer to a linearisable read, if that fails."""
        daemon.answers |= {
            "GET /raft/search": self._search,
            "GET /pins": self._statuses,
            f"DELETE {UNCHANGED_PATH}": self._remove,
        }

    def add(self, age_s, *, size=5, holders=(PINNED, PINNED), entries=None, **fields) -> str:
        date = None if age_s is None else (int(time.time()) - age_s) * 10**9
        pin = Pin.of(raw_sha256_cid(b"%d" % len(self.pins)), name="db")
        cid = pin.cid_text
        self.pins[cid] = pin_to_json(pin.replace(timestamp=date, **fields))
        self.holders[cid], self.sizes[cid] = dict(enumerate(holders)), size
        self.daemon.answers[f"GET /allocations/{cid}"] = ndjson(self.pins[cid])
        node = {"kind": "file", "size": size}
        self.serve(cid, node if entries is None else {"kind": "folder", "entries": entries})
        return cid

    def share(self, cid) -> None:
        """Let another job write the pin."""
        stored = pin_from_json(self.pins[cid])
        pin = merged(stored.replace(name="monthly"), stored, time.time_ns(), 0)
        self.daemon.answers[f"GET /allocations/{cid}"] = ndjson(pin_to_json(pin))
        self.shared[cid] = {"other_names": ["monthly"]}

    def serve(self, path, node) -> None:
        self.daemon.answers[f"GET /ipfs/{path}"] = ndjson(node)

    def prune(self, count, *flags):
        words = ["pin", "rm", "--name", "db", "--keep-last", str(count), *flags]
        return self._run("--host", self.daemon.url, *words)

    def _search(self, request):
        assert "db" == request.query["name"]
        start = int(request.query.get("cursor", 0))
        if self.refusal and "consistency" in request.query:
            return self.refusal
        assert start or self.refusal or "linearizable" == request.query["consistency"]
        hits = [
            {"pin": pin, "created": time_text((number + 1) * 10**9), "holders": {}}
            | self.shared.get(pin["cid"], {})
            for number, pin in enumerate(self.pins.values())
        ]
        cursor = str(start + 2) if hits[start + 2 :] else None
        return ndjson({"hits": hits[start : start + 2], "cursor": cursor})

    def _statuses(self, request):
        cids = request.query["cids"].split(",")
        return ndjson(
            *({"cid": c, "peer_map": self.holders[c], "size": self.sizes[c]} for c in cids)
        )

    def _remove(self, request):
        results = []
        for pin in map(json.loads, request.body.splitlines()):
            assert pin == self.pins[pin["cid"]]
            outcome, error = self.failures.get(pin["cid"], ("done", ""))
            results.append({"outcome": outcome, "error": error} | self.shared.get(pin["cid"], {}))
            if not error:
                del self.pins[pin["cid"]]
        return ndjson(*results)


@pytest.fixture
def versions(run):
    with fake_daemon() as daemon:
        yield Versions(daemon, run)


def test_newest_versions_stay_and_all_are_listed_with_date_and_size(versions) -> None:
    oldest, old, new, newest = (versions.add(days * DAY_S, size=1500) for days in (4, 3, 2, 1))
    dates = {cid: pin["timestamp"] for cid, pin in versions.pins.items()}

    dry, real = versions.prune(2, "--dry-run"), versions.prune(2)

    rows = [f"  {cid}  {dates[cid]}    1.5 kB" for cid in (newest, new, old, oldest)]
    listing = ["keep:", *rows[:2], "remove:", *rows[2:]]
    summary = "dry run: 2 to keep, 2 to remove. Nothing was changed."
    assert (0, [*listing, summary], "") == (dry.code, dry.out.splitlines(), dry.err)
    assert (0, [*listing, "2 removed"], "") == (real.code, real.out.splitlines(), real.err)
    assert [new, newest] == list(versions.pins)


def test_version_with_another_name_loses_only_this_one_and_is_not_awaited(versions) -> None:
    old, new = versions.add(20), versions.add(10)
    versions.share(old)
    versions.share(new)

    ran = versions.prune(1, "--wait")

    *_, row, summary = ran.out.splitlines()
    assert (0, True, [new]) == (ran.code, row.endswith('also named "monthly"'), list(versions.pins))
    assert "1 removed; the content of 1 stays under other names" == summary
    assert f"GET /pins/{old}" not in [each.name for each in versions.daemon.requests]


def test_json_has_one_line_for_each_version(versions) -> None:
    old, new = versions.add(20), versions.add(10)

    lines = [json.loads(line) for line in versions.prune(1, "--json").out.splitlines()]

    found = [(line["action"], line["pin"]["cid"], line["size"]) for line in lines]
    assert [("keep", new, 5), ("remove", old, 5)] == found


def test_dates_decide_and_a_late_arrival_gets_a_warning(versions) -> None:
    newest, imported = versions.add(10), versions.add(DAY_S)

    ran = versions.prune(1)

    assert [newest] == list(versions.pins)
    assert f"warning: {imported} reached this peer after a version that stays" in ran.err


def test_nothing_to_remove_is_a_success_and_an_unknown_name_is_not(versions) -> None:
    unknown = versions.prune(1)
    versions.add(10, size=0, holders=[FETCHING])

    assert (1, True) == (unknown.code, "no pin has the name 'db'" in unknown.err)
    assert (0, 1) == (versions.prune(1).code, len(versions.pins))


@pytest.mark.parametrize(
    ("age_s", "newest", "reason"),
    [
        (-DAY_S, {}, "a date in the future"),
        (None, {}, "has no date"),
        (10, {"size": 0}, "have no data"),
        (10, {"size": 4, "entries": []}, "have no data"),
        (10, {"size": None, "entries": [{"name": "a", "kind": "file", "size": 0}]}, "have no data"),
        (10, {"holders": [PINNED, FETCHING, DOWN]}, "has 1 of the 2 copies"),
        (10, {"holders": [DOWN]}, "has 0 of the 1 copies"),
        (10, {"replication_factor_min": 3, "replication_factor_max": 3}, "has 2 of the 3 copies"),
        (
            10,
            {"holders": [PINNED | {"ipfs_peer_id": "shared"}] * 2 + [FETCHING]},
            "has 1 of the 2 copies",
        ),
        (10, {"expire_at": 10**18}, "has expired"),
        (10, {"mode": PinMode.DIRECT, "max_depth": 0}, "is a direct pin"),
        (10, {"type": PinType.META}, "sharded file"),
    ],
)
@pytest.mark.parametrize("flags", [(), ("--dry-run",)])
def test_doubt_removes_nothing_and_names_its_reason(versions, age_s, newest, reason, flags) -> None:
    versions.add(DAY_S)
    versions.add(age_s, **newest)

    ran = versions.prune(1, *flags)

    assert (1, 2) == (ran.code, len(versions.pins))
    assert "nothing was removed, because" in ran.err
    assert reason in ran.err


def test_equal_dates_matter_only_across_the_cut(versions) -> None:
    _, first, second = versions.add(30), versions.add(10), versions.add(10)
    versions.pins[second]["timestamp"] = versions.pins[first]["timestamp"]

    assert "have the same date" in versions.prune(1).err
    assert (0, [first, second]) == (versions.prune(2).code, list(versions.pins))


def test_future_is_that_of_the_members_and_not_of_this_machine(versions) -> None:
    versions.daemon.clock_offsets_s = (2 * DAY_S,) * 3
    versions.add(10)
    newest = versions.add(-DAY_S)

    assert (0, [newest]) == (versions.prune(1).code, list(versions.pins))


@pytest.mark.parametrize("others", [[], [DOWN, DOWN], [{"status": "remote"}]])
def test_one_copy_is_enough_where_it_is_for_an_upload(versions, others) -> None:
    versions.add(20)
    newest = versions.add(10, holders=[PINNED, *others])

    assert (0, [newest]) == (versions.prune(1).code, list(versions.pins))


@pytest.mark.parametrize(("size", "code"), [(0, 1), (1, 0)])
def test_data_is_also_found_in_a_subfolder(versions, size, code) -> None:
    versions.add(20)
    newest = versions.add(10, size=100, entries=[{"name": "sub", "kind": "folder"}])
    entries = [{"name": "a", "kind": "file", "size": size}]
    versions.serve(f"{newest}/sub", {"kind": "folder", "entries": entries})

    assert code == versions.prune(1).code


@pytest.mark.parametrize(
    ("history", "count", "left"),
    [
        ("g g g e", 3, "g g g e"),
        ("g g g e", 2, "- g g e"),
        ("e g g e g e", 2, "- - g e g e"),
        ("g g e e g", 2, "- g e e g"),
        ("g e", 3, "g e"),
        ("e g g", 2, "- g g"),
    ],
)
def test_empty_versions_do_not_count_and_the_command_says_so(
    versions, history, count, left
) -> None:
    """``history`` has a letter for each good or empty version, the oldest first."""
    kinds = history.split()
    cids = [versions.add(99 - n, size=0 if kind == "e" else 5) for n, kind in enumerate(kinds)]

    ran = versions.prune(count)

    found = [kind if cid in versions.pins else "-" for cid, kind in zip(cids, kinds, strict=True)]
    assert (0, left) == (ran.code, " ".join(found))
    assert ("e" in left) == ("does not count towards --keep-last" in ran.err)
    assert left.count("e") == ran.out.count("empty, not counted")


def test_empty_version_needs_no_copies_but_the_one_that_stays_for_it_does(versions) -> None:
    old, good, _ = versions.add(40), versions.add(30), versions.add(20)
    versions.add(10, size=0, holders=[PINNED, FETCHING])
    versions.holders[good] = {0: PINNED, 1: FETCHING}
    refused = versions.prune(2, "--json")
    versions.holders[good] = {0: PINNED, 1: PINNED}

    assert (1, True) == (refused.code, f"{good} has 1 of the 2 copies" in refused.err)
    assert [True, None, None, None] == [
        json.loads(x).get("is_empty") for x in refused.out.splitlines()
    ]
    assert (0, False) == (versions.prune(2).code, old in versions.pins)


def test_unreadable_version_beside_a_good_one_takes_no_place_of_another(versions) -> None:
    _, good, unknown, newest = (versions.add(age_s) for age_s in (40, 30, 20, 10))
    versions.daemon.answers[f"GET /ipfs/{unknown}"] = Answer(b'{"message": "no block"}', 502)

    ran = versions.prune(2)

    assert (0, [good, unknown, newest]) == (ran.code, list(versions.pins))
    assert f"warning: {unknown} cannot be read" in ran.err


@pytest.mark.parametrize(("last_size", "code"), [(0, 1), (1, 0)])
def test_data_is_also_found_after_the_first_page_of_a_folder(versions, last_size, code) -> None:
    _, newest = versions.add(20), versions.add(10, size=100)
    entries = [{"name": "a", "kind": "file", "size": size} for size in (0, last_size)]
    versions.daemon.answers[f"GET /ipfs/{newest}"] = lambda request: ndjson(
        {"kind": "folder", "entries": entries[:1], "more": True}
        if "limit" in request.query
        else {"kind": "folder", "entries": entries}
    )

    assert code == versions.prune(1).code


def test_reads_are_hurried_if_no_version_can_go_and_after_a_failure(versions, monkeypatch) -> None:
    limits_s = []

    def unreadable(client, _cid, _size_bytes):
        limits_s.append(client.timeout_s)
        raise NotDone("no holder answers")

    monkeypatch.setattr("node.cli.prune.is_empty", unreadable)
    versions.add(20)
    versions.add(10)

    assert (0, "", [2, 2]) == ((ran := versions.prune(2)).code, ran.err, limits_s)
    assert (1, [30, 2]) == (versions.prune(1).code, limits_s[2:])


def test_too_many_empty_versions_are_refused(versions, monkeypatch) -> None:
    monkeypatch.setattr("node.cli.prune._MAX_UNCOUNTED_VERSIONS", 1)
    for age_s, size in (50, 5), (40, 5), (30, 0), (20, 0), (10, 5):
        versions.add(age_s, size=size)

    ran = versions.prune(2)

    assert (1, 5, True) == (ran.code, len(versions.pins), "over 1 of the newest" in ran.err)


@pytest.mark.parametrize(
    ("old_size", "new_size", "warns"), [(1001, 100, True), (1000, 100, False), (None, 100, False)]
)
def test_warning_tells_if_the_newest_version_is_far_smaller_than_one_that_goes(
    versions, old_size, new_size, warns
) -> None:
    large = versions.add(40, size=old_size)
    versions.add(30, size=1)
    versions.add(20, size=10**7)
    versions.add(10, size=new_size)

    ran = versions.prune(2)

    assert (0, 2) == (ran.code, len(versions.pins))
    assert warns == (f"under a tenth of the 1.0 kB of {large}" in ran.err)


@pytest.mark.parametrize(
    ("outcome", "error", "code", "has_undo"),
    [
        ("not-done", "the pin was written again", 1, False),
        ("not-done", "pin is not part of the pinset", 0, False),
        ("unknown", "the leader has changed", 3, True),
    ],
)
def test_outcome_and_undo_follow_each_removal(
    versions, monkeypatch, outcome, error, code, has_undo
) -> None:
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    removed, failed, _ = versions.add(30), versions.add(20), versions.add(10)
    versions.failures[failed] = outcome, error

    ran = versions.prune(1)

    undo = ran.out.partition("You can undo this")[2]
    assert (code, True, has_undo) == (ran.code, removed in undo, failed in undo)


def test_daemon_that_cannot_check_the_pins_removes_none(versions, monkeypatch) -> None:
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    versions.add(20)
    versions.add(10)
    lacks_route = b'{"code":404,"message":"not found","outcome":"not-done"}'
    versions.daemon.answers[f"DELETE {UNCHANGED_PATH}"] = Answer(lacks_route, 404)

    ran = versions.prune(1)

    assert (1, True) == (ran.code, "of an earlier release" in ran.err)
    assert "undo" not in ran.out
    deletions = [each.name for each in versions.daemon.requests if each.name.startswith("DELETE")]
    assert [f"DELETE {UNCHANGED_PATH}"] == deletions


@pytest.mark.parametrize(
    "words",
    [
        [],
        ["--name", "db"],
        ["--keep-last", "1"],
        ["--name", "", "--keep-last", "1"],
        ["--name", "db", "--keep-last", "0"],
        ["--name", "db", "--keep-last", "1", "-"],
        ["--name", "db", "--keep-last", "1", "--skip", "1"],
        ["--name", "db", "--keep-last", "1", "--force"],
        ["--name", "db", "--keep-last", "1", "--time-zone", "UTC"],
    ],
)
def test_wrong_arguments_send_nothing(versions, run, words) -> None:
    ran = run("--host", versions.daemon.url, "pin", "rm", *words)

    assert (2, []) == (ran.code, versions.daemon.requests)


@pytest.mark.parametrize(
    ("message", "code"),
    [
        ("the leader 12D3Koo does not support linearisable reads of its followers", 0),
        ("no leader", 4),
    ],
)
def test_own_copy_is_listed_only_under_a_go_leader(versions, message, code) -> None:
    versions.add(20)
    versions.add(10)
    outcome = "no-leader" if code else "not-done"
    versions.refusal = Answer(json.dumps({"message": message, "outcome": outcome}).encode(), 503)

    assert (code, 2 if code else 1) == (versions.prune(1).code, len(versions.pins))


@pytest.mark.parametrize("is_renamed", [False, True])
def test_nothing_goes_if_a_version_that_was_to_stay_is_gone(versions, is_renamed) -> None:
    _, newest = versions.add(20), versions.add(10)
    gone = Answer(b'{"message": "pin is not part of the pinset"}', 404)
    renamed = ndjson(versions.pins[newest] | {"name": "other"})
    versions.daemon.answers[f"GET /allocations/{newest}"] = renamed if is_renamed else gone

    ran = versions.prune(1)

    assert (1, 2, True) == (ran.code, len(versions.pins), "was to stay" in ran.err)


@pytest.mark.parametrize(("status", "code"), [(502, 1), (422, 0)], ids=["unreadable", "no file"])
def test_version_that_cannot_be_read_may_be_empty(versions, status, code) -> None:
    _, newest = versions.add(20), versions.add(10, size=None)
    failure = Answer(b'{"message": "cannot read", "outcome": "not-done"}', status)
    versions.daemon.answers[f"GET /ipfs/{newest}"] = failure

    ran = versions.prune(1)

    assert (code, bool(code)) == (ran.code, "nothing was removed" in ran.err)


def test_slow_members_are_asked_only_about_the_versions_that_stay(versions, monkeypatch) -> None:
    monkeypatch.setattr("node.cli.prune._SIZES_S", 0)
    old, newest = versions.add(20), versions.add(10)

    assert 0 == versions.prune(1).code
    asked = [each.query for each in versions.daemon.requests if each.name == "GET /pins"]
    assert [(old, "true"), (newest, None)] == [(each["cids"], each.get("local")) for each in asked]


def test_warning_tells_if_only_versions_with_an_expiry_stay(versions) -> None:
    versions.add(20)
    versions.add(10, expire_at=time.time_ns() + DAY_S * 10**9)

    ran = versions.prune(1)

    assert (0, True) == (ran.code, "  expires 20" in ran.out)
    assert "only versions with an expiry stay" in ran.err


def test_too_many_versions_are_refused(versions, monkeypatch) -> None:
    monkeypatch.setattr("node.cli.prune.MAX_VERSIONS", 2)
    for age_s in (30, 20, 10):
        versions.add(age_s)

    ran = versions.prune(1)

    assert (1, 3, True) == (ran.code, len(versions.pins), "more than 2 pins" in ran.err)


@pytest.mark.parametrize(
    ("size", "most_folders", "code"), [(1_000_000, 2, 1), (1_000_001, 2, 0), (100, 1, 0)]
)
def test_folder_beyond_the_limits_of_the_search_counts_as_data(
    versions, monkeypatch, size, most_folders, code
) -> None:
    monkeypatch.setattr("node.cli.empty_content._MAX_EMPTY_FOLDERS", most_folders)
    versions.add(20)
    newest = versions.add(10, size=size, entries=[{"name": "sub", "kind": "folder"}])
    versions.serve(f"{newest}/sub", {"kind": "folder", "entries": []})

    assert code == versions.prune(1).code


def test_ctrl_c_during_the_removal_is_unknown_and_gets_its_undo(versions, monkeypatch) -> None:
    def interrupt(_line):
        raise KeyboardInterrupt

    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    monkeypatch.setattr("node.cli.prune.failure_in_list", interrupt)
    old, newest = versions.add(20), versions.add(10)

    ran = versions.prune(1)

    assert (3, [newest]) == (ran.code, list(versions.pins))
    assert old in ran.out.partition("You can undo this")[2]
