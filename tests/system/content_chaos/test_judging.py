"""Which faults the content chaos allows itself, and how it judges the end of a run."""

import hashlib
import os
import random
import time
from pathlib import Path
from types import SimpleNamespace

import pytest

from node.ipfs.hashes import is_intact
from node.ipld.dag_pb import Kind, Link, Node, UnixFS, encode_node
from pinstate.cid import raw_sha256_cid
from tests.system.content_chaos import dags, harm, space_rules
from tests.system.content_chaos.disks import (
    DAMAGES,
    UNREADABLE,
    block_file,
    damage,
    delete_if_unreadable,
    flip_in_tables,
    learn_links,
    read_good,
)
from tests.system.content_chaos.journal import Journal
from tests.system.content_chaos.last_copies import (
    EVERYWHERE,
    Placement,
    Store,
    below,
    is_expendable,
)
from tests.system.content_chaos.machines import Failed
from tests.system.content_chaos.managed_workload import ManagedWorkload
from tests.system.content_chaos.small_disk import SmallDisk
from tests.system.content_chaos.space_rules import MIB, Sample
from tests.system.content_chaos.uploads import Upload, content, make_upload
from tests.system.content_chaos.verdict import Verdict, is_settled, judge, without_whole_copy

ROOT, NODE, LEFT, RIGHT = (raw_sha256_cid(bytes([number])) for number in range(4))
LINKS = {ROOT: (NODE, RIGHT), NODE: (LEFT,)}
PIECES = ((1, 10), (2, 5))


def store(*bad: bytes, pinned=(ROOT,)) -> Store:
    return Store(pinned, lambda cid: cid not in bad)


EMPTY = store(ROOT, NODE, LEFT, RIGHT, pinned=())


@pytest.mark.parametrize(
    ("block", "allocations", "others", "expected"),
    [
        pytest.param(LEFT, "ab", [store(), EMPTY], True, id="another holder is whole"),
        pytest.param(LEFT, "ab", [store(RIGHT), EMPTY], True, id="different damage"),
        pytest.param(LEFT, "ab", [store(LEFT), EMPTY], False, id="the same damage"),
        pytest.param(LEFT, "ab", [store(NODE), EMPTY], False, id="the other copy may be collected"),
        pytest.param(NODE, "ab", [store(LEFT), EMPTY], False, id="the last copy is below the node"),
        pytest.param(LEFT, "ab", [EMPTY, store()], False, id="the other copy is being given up"),
        pytest.param(LEFT, "ab", [store(pinned=()), EMPTY], False, id="the other copy has no pin"),
        pytest.param(LEFT, "ab", [store(pinned=None), EMPTY], False, id="the other Kubo is down"),
        pytest.param(LEFT, "abc", [store(), EMPTY], True, id="a move waits for its new holder"),
        pytest.param(LEFT, "abc", [store(), store(LEFT)], False, id="a move may trust both"),
        pytest.param(
            LEFT, "abc", [store(), store(LEFT, pinned=None)], False, id="a move trusts a lost one"
        ),
        pytest.param(ROOT, "bc", [store(LEFT), store(RIGHT)], True, id="two keep all blocks"),
    ],
)
def test_fault_spares_the_last_copy_that_the_cluster_must_keep(
    block, allocations, others, expected
) -> None:
    stores = dict(zip("abc", [store(), *others], strict=True))
    placement = Placement(2, frozenset(allocations))

    assert expected == is_expendable(
        block, "a", root=ROOT, placement=placement, stores=stores, links=LINKS
    )


def test_machine_with_a_damaged_root_is_not_lost_with_the_last_copy_of_a_leaf() -> None:
    stores = {"a": store(ROOT), "b": store(LEFT)}
    pin = {"root": ROOT, "placement": Placement(EVERYWHERE), "stores": stores, "links": LINKS}

    assert not is_expendable(ROOT, "a", **pin)


def judged(placement: Placement | None, *stores: Store, factor=2, unknown=()) -> tuple[int, int]:
    """Return the numbers of lost and short files. A damaged store returns wrong bytes."""
    upload = Upload({"": PIECES}, {}, factor, set(unknown), ROOT)
    by_name = dict(zip("abc", stores, strict=False))
    pinset = {ROOT: placement} if placement else {}

    def read(holder: str, root: bytes, path: str) -> bytes:
        is_whole = all(map(by_name[holder].is_good, (ROOT, NODE, LEFT, RIGHT)))
        return content(PIECES) if is_whole else bytes(15)

    verdict = judge([upload], pinset, by_name, LINKS, read)
    assert 1 == verdict.files
    assert is_settled(upload, pinset, by_name, LINKS) == (not verdict.lost and not verdict.short)
    return len(verdict.lost), len(verdict.short)


def test_file_is_short_unless_enough_holders_and_all_living_ones_return_it() -> None:
    two = Placement(2, frozenset("ab"))

    assert (0, 0) == judged(two, store(), store(), EMPTY)
    assert (0, 1) == judged(two, store(), store(LEFT), store())
    assert (0, 1) == judged(two, store(), store(pinned=()))
    assert (0, 1) == judged(two, store(LEFT), store(RIGHT))
    assert (0, 1) == judged(Placement(2, frozenset({"a", "gone"})), store(), store())
    assert (0, 1) == judged(Placement(EVERYWHERE), store(), store(), EMPTY, factor=EVERYWHERE)


def test_file_needs_the_acknowledged_factor_unless_another_was_requested() -> None:
    two = Placement(2, frozenset("ab"))

    assert (0, 1) == judged(two, store(), store(), factor=3)
    assert (0, 0) == judged(two, store(), store(), factor=3, unknown=[2])


def test_file_is_lost_without_its_pin_or_without_a_block() -> None:
    assert (1, 0) == judged(None, store(), store())
    assert (1, 0) == judged(Placement(2, frozenset("ab")), store(LEFT), store(LEFT), EMPTY)


def test_drain_must_leave_all_blocks_on_one_other_disk() -> None:
    upload = make_upload(random.Random(1))
    upload.root = ROOT

    assert [] == without_whole_copy([upload], [store(LEFT), store()], LINKS)
    assert [upload] == without_whole_copy([upload], [store(LEFT), store(RIGHT)], LINKS)


def test_run_is_good_only_if_it_tested_something_and_found_nothing() -> None:
    bad = [
        Verdict(0, 1),
        Verdict(1, 0),
        Verdict(1, 1, errors=["a crash"]),
        Verdict(1, 1, harms=["a"]),
    ]
    bad += [Verdict(1, 1, lost=["a"]), Verdict(9, 4, short=["a", "b"])]

    assert Verdict(1, 1).is_good
    assert not any(verdict.is_good for verdict in bad)
    assert "content chaos: 9 files, 4 faults, 0 lost, 2 short of copies" == str(bad[-1])


def put(repository: Path, cid: bytes, data: bytes) -> None:
    block_file(repository, cid).parent.mkdir(parents=True, exist_ok=True)
    block_file(repository, cid).write_bytes(data)


@pytest.mark.parametrize("kind", [*DAMAGES, UNREADABLE])
def test_damaged_node_is_no_good_block_and_its_links_come_from_another_disk(kind, tmp_path) -> None:
    node = encode_node(Node([Link(b"", LEFT, 1)], {UnixFS.KIND: Kind.FILE}))
    cid, disks, links = b"\x12\x20" + hashlib.sha256(node).digest(), [tmp_path, tmp_path / "b"], {}
    for disk in disks:
        put(disk, cid, node)

    assert [True, False] == [damage(tmp_path, cid, kind, random.Random(1)) for _ in range(2)]

    assert [None, node] == [read_good(disk, cid) for disk in disks]
    learn_links(links, cid, disks)
    assert {cid: (LEFT,)} == links


def test_seed_determines_the_uploads_and_some_of_them_share_pieces() -> None:
    first, second = ([make_upload(d) for _ in range(40)] for d in map(random.Random, (1, 1)))
    pieces = [piece for upload in first for piece in set().union(*upload.files.values())]

    assert first == second
    assert len(set(pieces)) < len(pieces)


def test_operator_deletes_an_unreadable_file_but_not_a_healed_one(tmp_path) -> None:
    put(tmp_path, ROOT, b"\x00")
    delete_if_unreadable(tmp_path, ROOT)
    assert damage(tmp_path, ROOT, UNREADABLE, random.Random(1))

    delete_if_unreadable(tmp_path, ROOT)

    assert [] == list(block_file(tmp_path, ROOT).parent.iterdir())


def test_second_flip_restores_a_table(tmp_path) -> None:
    table = tmp_path / "pebbleds" / "1.sst"
    table.parent.mkdir()
    table.write_bytes(b"a mark0")

    assert not flip_in_tables(tmp_path, b"other")
    for expected in (b"a mark1", b"a mark0"):
        assert flip_in_tables(tmp_path, b"mark")
        assert expected == table.read_bytes()


@pytest.mark.parametrize("name", dags.UNUSUAL)
def test_unusual_dag_is_valid_and_is_judged_by_all_its_blocks(name, tmp_path) -> None:
    dag = dags.UNUSUAL[name](random.Random(1))
    leaf, pinset = next(iter(dag.blocks)), {dag.root: Placement(2, frozenset("ab"))}
    put(tmp_path, leaf, dag.blocks[leaf])

    def lost_and_short(*bad: bytes) -> tuple[int, int]:
        stores = {n: store(cid, pinned=pinset) for n, cid in zip("ab", bad, strict=True)}
        upload = Upload({}, {}, 2, root=dag.root)
        verdict = judge([upload], pinset, stores, dag.links, lambda *_: None)
        return len(verdict.lost), len(verdict.short)

    assert all(is_intact(cid, data) for cid, data in dag.blocks.items())
    assert dag.blocks.keys() == below(dag.root, dag.links)
    assert dag.blocks[leaf] == read_good(tmp_path, leaf)
    assert (0, 0) == lost_and_short(b"", b"")
    assert (0, 1) == lost_and_short(b"", leaf)
    assert (1, 0) == lost_and_short(leaf, leaf)


GROUPS = {"a": "office", "b": "office", "c": "offsite"}


def test_copy_needs_a_running_kubo_with_the_pin_and_all_blocks() -> None:
    stores = {"a": store(), "b": store(LEFT), "c": store(pinned=()), "d": store(pinned=None)}

    assert {ROOT: {"a"}} == harm.copies_on_disks([ROOT], stores, LINKS)


def test_each_kubo_that_ends_or_swells_is_reported() -> None:
    assert [
        "the Kubo of a ended by itself 2 times",
        "the Kubo of b grew to 839 MB",
    ] == harm.harm_to_kubo({"a": 2}, {"a": 79_000_000, "b": 839_000_000})


def test_rotten_block_may_end_kubo_twice_in_a_scrub_interval() -> None:
    assert not harm.repeated_ends([0, 3], 30)
    assert not harm.repeated_ends([0, 3, 35, 38], 30)
    assert harm.repeated_ends([0, 35, 38, 41], 30)


@pytest.mark.parametrize(
    ("before", "after", "is_harm"),
    [("ac", "ab", True), ("ac", "bc", False), ("ab", "ab", False), ("c", "a", False)],
)
def test_outage_must_leave_each_pin_in_as_many_groups(before, after, is_harm) -> None:
    found = harm.lost_groups({NODE: "ab", ROOT: before}, {NODE: "ac", ROOT: after}, GROUPS)

    assert is_harm == bool(found)


@pytest.mark.parametrize(
    ("claim", "factor", "enough", "too_few"),
    [
        ({"verdict": "safe"}, 2, "ab", "a"),
        ({"verdict": "safe"}, EVERYWHERE, "abc", "ab"),
        ({"verdict": "pending"}, 1, "a", ""),
        ({"certain_copies": 2}, 3, "ab", "a"),
        ({"survives_members": 1}, 3, "ab", "a"),
        ({"survives_members": 0}, 1, "a", ""),
        ({"survives_group": True}, 2, "ac", "ab"),
    ],
)
def test_each_claim_must_hold_for_the_weakest_pin(claim, factor, enough, too_few) -> None:
    pinset = {ROOT: Placement(factor), NODE: Placement(3)}
    modest = {"verdict": "unknown", "survives_members": None, "survives_group": False}

    def false_fields(view: dict[str, object], holders: str) -> list[str]:
        found = harm.false_claims(view, pinset, {ROOT: holders, NODE: "abc"}, GROUPS)
        return [text.split()[0] for text in found]

    assert [] == false_fields(modest, too_few)
    assert [] == false_fields(modest | claim, enough)
    assert list(claim) == false_fields(modest | claim, too_few)


@pytest.mark.parametrize(
    ("after", "has_moved"), [("ac", True), ("ab", False), ("abc", False), ("a", False)]
)
def test_rebalance_must_take_a_pin_from_one_kubo_to_another(after, has_moved) -> None:
    found = harm.idle_rebalance({NODE: "ab", ROOT: "ab"}, {NODE: "ba", ROOT: after})

    assert has_moved == (not found)


def test_second_rebalance_must_neither_report_nor_make_a_move() -> None:
    moved = ["a second rebalance moved 1 pins"]

    assert [] == harm.restless_rebalance({ROOT: "ab"}, {ROOT: "ba"}, 0)
    assert moved == harm.restless_rebalance({ROOT: "ab"}, {ROOT: "ac"}, 0)
    assert moved == harm.restless_rebalance({ROOT: "ab"}, {ROOT: "ab"}, 1)


@pytest.mark.parametrize(
    ("holders", "is_harm"),
    [
        pytest.param("ab ab abc ac ac", False, id="one move"),
        pytest.param("ab abc bc bcd cd", False, id="both copies move"),
        pytest.param("ab abc ac abc ab", True, id="a copy returns"),
        pytest.param("ab abc ab", True, id="a move is taken back"),
        pytest.param("ab ac ad", True, id="a copy moves twice"),
    ],
)
def test_machine_may_get_a_pin_or_lose_it_but_not_both(holders, is_harm) -> None:
    history = [{NODE: "ab"}, *({NODE: "ab", ROOT: each} for each in holders.split())]

    assert is_harm == bool(harm.back_and_forth(history))


@pytest.mark.parametrize(
    ("freed_bytes", "left_blocks", "is_harm"), [(900, 0, False), (0, 0, True), (9000, 1, True)]
)
def test_collection_must_shrink_the_repository_and_delete_the_moved_copies(
    freed_bytes, left_blocks, is_harm
) -> None:
    found = harm.unfreed("a", given_up_bytes=1000, freed_bytes=freed_bytes, left_blocks=left_blocks)

    assert is_harm == bool(found)


def test_no_member_may_call_a_full_disk_ok() -> None:
    assert [] == harm.hidden_full_disk("a", {"a": "full", "b": None})
    assert ["the disk of a is full, but it is ok for b"] == harm.hidden_full_disk(
        "a", {"a": "full", "b": "ok"}
    )


@pytest.mark.parametrize(
    ("told", "is_harm"), [(1000, False), (1010, False), (900, True), (1100, True), (None, True)]
)
def test_usage_must_be_known_and_near_the_facts(told, is_harm) -> None:
    assert is_harm == bool(harm.false_usage("a", {"pinned_bytes": told}, {"pinned_bytes": 1000}))


PIN = harm.Work(calls=1000, read_bytes=20e6)


@pytest.mark.parametrize(
    ("load", "scrub_interval_s", "retry_interval_s", "walks"),
    [
        (harm.Load([], [], 0), 30, 40, 0),
        (harm.Load([PIN], [], 0), 30, 40, 2),
        (harm.Load([PIN], [], 0), 10, 40, 4),
        (harm.Load([], [PIN], 0), 30, 20, 6),
        (harm.Load([], [PIN], 0), 30, 40, 3),
    ],
)
def test_rest_allows_only_the_walks_that_the_intervals_explain(
    load, scrub_interval_s, retry_interval_s, walks
) -> None:
    allowed = harm.budget(
        load,
        33,
        scrub_interval_s=scrub_interval_s,
        retry_interval_s=retry_interval_s,
        pin_timeout_s=6,
    )

    assert not harm.unrest("a", harm.Work(walks * PIN.calls, walks * PIN.read_bytes), allowed)
    assert harm.unrest("a", harm.Work((walks + 1) * PIN.calls, 0), allowed)
    assert harm.unrest("a", harm.Work(0, (walks + 1) * PIN.read_bytes), allowed)


# -- managed runs


def sample(free_mib: int, content_mib: int = 50, new_mib: int = 20, limit_mib: int = 200) -> Sample:
    return Sample(free_mib * MIB, content_mib * MIB, new_mib * MIB, limit_mib * MIB)


def test_only_new_content_below_half_of_the_floor_is_a_breach() -> None:
    assert [] == space_rules.breaches("a", [sample(32), sample(5, new_mib=1)])
    assert 1 == len(space_rules.breaches("a", [sample(90), sample(31, new_mib=3), sample(90)]))


def test_member_may_pass_its_limit_by_one_copy() -> None:
    assert [] == space_rules.passed_limit("a", [sample(90, content_mib=207)], 7 * MIB)
    assert space_rules.passed_limit("a", [sample(90, content_mib=208), sample(90)], 7 * MIB)


def test_member_gets_time_to_notice_only_if_the_other_program_passed_half_of_the_floor() -> None:
    assert 100 == space_rules.blamed_from(100, 32 * MIB)
    assert 102 == space_rules.blamed_from(100, 31 * MIB)


def test_blocks_from_before_the_other_program_grew_are_not_new(tmp_path, monkeypatch) -> None:
    disk, other = SmallDisk(tmp_path, Journal(tmp_path / "journal")), tmp_path / "other-program"
    monkeypatch.setattr(disk, "_free_bytes", lambda: 40 * MIB + 4096 - other.stat().st_size)
    for name, size_bytes, age_s in (
        ("A/a.data", 1, 60),
        ("B/b.data", 20, -60),
        (".temp/c", 300, -60),
    ):
        path = disk.repository / "blocks" / name
        path.parent.mkdir(parents=True)
        path.write_bytes(bytes(size_bytes))
        os.utime(path, (0, time.time() - age_s))
    (disk.repository / "config").write_text('{"Datastore": {"StorageMax": "160MB"}}')
    assert Sample(7, 21, 321, 160e6) == disk.sample(7)

    disk.take(40 * MIB)

    assert 4096 == other.stat().st_size
    assert Sample(7, 21, 320, 160e6) == disk.sample(7)


@pytest.mark.parametrize(
    ("later", "expected"),
    [
        pytest.param(sample(100, limit_mib=55), {"limit": 1}, id="limit"),
        pytest.param(sample(66), {"floor": 1}, id="floor"),
        pytest.param(sample(20, new_mib=0), {}, id="only the other program"),
        pytest.param(sample(110, content_mib=40), {"collection": 1}, id="collection"),
        pytest.param(sample(150, content_mib=49), {}, id="damage and freed space"),
    ],
)
def test_managed_run_must_meet_a_limit_a_floor_and_a_collection(later, expected) -> None:
    met = space_rules.situations([sample(100), later, later])

    assert expected == met
    assert 3 - len(expected) == len(space_rules.unmet(met))


@pytest.mark.parametrize(("status", "errors"), [(500, 1), (503, 1), (504, 0), (None, 0)])
def test_failed_upload_may_leave_a_pin_only_if_its_outcome_is_unknown(
    status, errors, tmp_path
) -> None:
    pins = []

    def ask(request: str, **options):
        if request == "POST /add":
            pins.append({"name": options["params"]["name"], "cid": "Qm"})
            raise Failed("no room", status)
        return pins

    plan, asked = SimpleNamespace(seed=1, seconds=1, is_hard=False), SimpleNamespace(ask=ask)
    workload = ManagedWorkload(None, Journal(tmp_path / "journal"), plan)

    assert not workload.offer("upload", Upload({"": PIECES}, {}, 2), asked)
    workload.list_pins(asked)
    assert errors == len(workload.errors)


def test_pin_of_a_refused_version_is_recognised_by_all_its_files() -> None:
    refused = {
        name: Upload({"/shared": PIECES, "/own": ((seed, 40_000),)}, {}, 2)
        for seed, name in enumerate(("first", "second"))
    }

    def read_head(root: bytes, path: str) -> bytes | None:
        data = content(refused["second"].files[path])
        return data[: space_rules.HEAD_BYTES] if root == ROOT else None

    assert ["second"] == space_rules.refused_but_pinned(refused, [NODE, ROOT], read_head)
