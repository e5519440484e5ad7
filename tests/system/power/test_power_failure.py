"""The power fails under managed members, each of which has a real Kubo on a real file system.

A copy is judged by its block files, because Kubo and the peer may both be wrong about it. The scrub is off.
"""

import json
import os
import re
import shutil
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from threading import Event
from time import monotonic

import pytest

from node.kubo.synced_shards import changed_shards
from pinstate.cid import cid_text
from tests.support.long_cases import first_in_ci
from tests.support.processes.go_build import build_ipfs
from tests.support.waiting import until
from tests.system.power.content import FORM, Content
from tests.system.power.disk import BTRFS, EMPTY_FILES, WRONG_BYTES, XFS
from tests.system.power.members import build_gate, cut_power, open_members, start, wait_for_metrics

pytestmark = [
    pytest.mark.go,
    pytest.mark.linux,
    pytest.mark.root,
    pytest.mark.timeout(240, func_only=True),
]

_MANY = 150
"""A peer needs ``syncfs`` for this many new blocks, even if it syncs them in two parts."""
_FEW = 3
"""It syncs this many file by file."""
_CHANCE_S = 1.0
"""A faulty member gets this time to count an unsynced copy. A right one passes with any time."""
_ON_THREE = "replication-min=3&replication-max=3"


@pytest.fixture(scope="module")
def gate(tmp_path_factory):
    if shutil.which("cc") is None:
        pytest.skip("not installed: cc")
    return build_gate(tmp_path_factory.mktemp("gate"))


@pytest.fixture
def background(mounts):
    """Runs a request that a cut interrupts."""
    with ThreadPoolExecutor(1) as thread:
        yield thread.submit


@pytest.fixture
def cluster(tmp_path, monkeypatch, gate, background, kind):
    """Starts members. They end before ``background``, whose request may wait for them."""
    monkeypatch.setenv("PATH", f"{build_ipfs().parent}{os.pathsep}{os.environ['PATH']}")
    with ExitStack() as stack:
        yield lambda count: stack.enter_context(open_members(tmp_path, count, gate, kind))


def held_by(*holders):
    """Return the options of a pin for exactly these members."""
    names = ",".join(holder.daemon.peer_id for holder in holders)
    return f"replication-min={len(holders)}&replication-max={len(holders)}&user-allocations={names}"


def give_chance(is_done):
    """Wait until ``is_done``, or for ``_CHANCE_S``. Return whether it is done."""
    end = monotonic() + _CHANCE_S
    until(lambda: is_done() or monotonic() > end)
    return is_done()


def wait_for_blocks(member, content, count=None):
    until(
        lambda: content.count_present(member.repository) >= (count or len(content.files)),
        explain=member.daemon.said,
    )


def tear(content, *members, others=()):
    """Cut the power just after a commit of the journal, and check that this has torn blocks of ``members``."""
    for member in members:
        member.disk.commit_journal()
    cut_power(*members, *others)
    for member in members:
        assert member.does_kubo_sync() or content.count_torn(member.repository), "nothing is torn"


def assert_whole(cid, content, *members):
    bad = {member: content.count_bad(cid, member.repository) for member in members}
    assert dict.fromkeys(members, 0) == bad, "the numbers of missing or torn blocks"


def assert_whole_once_pinned(cid, content, member):
    until(lambda: member.status(cid), "pinned".__eq__, explain=member.daemon.said)
    assert_whole(cid, content, member)


def test_acknowledged_uploads_survive(cluster, background):
    members = first, second, third = cluster(3)
    large, small = Content.random(_MANY), Content.random(_FEW)
    third.hold_syncs()  # The blocks pile up, so that it uses syncfs.
    upload = background(first.upload, large, _ON_THREE)
    wait_for_blocks(third, large)
    third.release_syncs()
    uploads = {upload.result(): large, first.upload(small, _ON_THREE): small}

    cut_power(*members)

    for cid, content in uploads.items():
        assert_whole(cid, content, *members)
    start(*members)
    for cid, content in uploads.items():
        for member in members:
            assert_whole_once_pinned(cid, content, member)
        assert content == second.read(cid, content)


@pytest.mark.parametrize(
    "kind",
    first_in_ci(1, [EMPTY_FILES, WRONG_BYTES, XFS, BTRFS]),
    ids=["empty", "wrong bytes", "XFS", "Btrfs"],
)
def test_repeated_upload_replaces_the_torn_blocks_of_a_holder(cluster, background):
    """The holder has no pin of the torn blocks, so only the search at its start finds them."""
    members = first, stalled, holder = cluster(3)
    content = Content.random(_MANY)
    holder.hold_syncs()
    os.kill(stalled.kubo_pid(), signal.SIGSTOP)  # The upload waits for it, and so commits no pin.
    upload = background(first.upload, content, _ON_THREE)
    wait_for_blocks(holder, content)

    tear(content, holder, others=(first, stalled))

    assert upload.exception()
    start(*members)
    assert not holder.kubo_pins()
    wait_for_metrics(*members)
    cid = first.upload(content, _ON_THREE)
    assert content == holder.read(cid, content)
    cut_power(*members)
    assert_whole(cid, content, *members)


@pytest.mark.parametrize(
    "kind",
    first_in_ci(1, [WRONG_BYTES, EMPTY_FILES, XFS, BTRFS]),
    ids=["wrong bytes", "empty", "XFS", "Btrfs"],
)
def test_repeated_upload_replaces_the_torn_blocks_of_the_uploader(cluster, background):
    [member] = cluster(1)
    content, is_cut = Content.random(_MANY), Event()

    def stalling_body():
        yield content.form()[:-1000]
        is_cut.wait()

    member.hold_syncs()
    upload = background(member.send, stalling_body())
    try:
        wait_for_blocks(member, content, _MANY // 2)
        tear(content, member)
    finally:
        is_cut.set()

    assert upload.exception()
    start(member)
    wait_for_metrics(member)
    cid = member.upload(content)
    assert content == member.read(cid, content)
    cut_power(member)
    assert_whole(cid, content, member)


@pytest.mark.parametrize(
    "count", [_FEW, pytest.param(_MANY, marks=pytest.mark.long)], ids=["few", "many"]
)
def test_upload_is_not_acknowledged_before_a_holder_has_synced(cluster, background, count):
    members = first, second = cluster(2)
    content = Content.random(count)
    second.hold_syncs()
    upload = background(first.upload, content, held_by(first, second))
    [cid] = until(second.kubo_pins, explain=second.daemon.said)
    is_acknowledged = give_chance(upload.done)

    cut_power(*members)

    if is_acknowledged:
        assert_whole(upload.result(), content, *members)
    start(*members)
    wait_for_metrics(*members)
    assert cid == first.upload(content, held_by(first, second))
    cut_power(*members)
    assert_whole(cid, content, *members)


@pytest.mark.parametrize(
    ("count", "kind"),
    [
        pytest.param(_MANY, EMPTY_FILES, id="many"),
        pytest.param(_FEW, EMPTY_FILES, id="few"),
        pytest.param(_FEW, WRONG_BYTES, id="wrong bytes", marks=pytest.mark.long),
        pytest.param(_MANY, XFS, id="XFS", marks=pytest.mark.long),
        pytest.param(_MANY, BTRFS, id="Btrfs", marks=pytest.mark.long),
    ],
)
def test_fetched_pin_without_synced_blocks_counts_only_when_it_is_healed(cluster, count):
    """Kubo has synced its record of the pin, so it lists the pin after the cut."""
    source, voter, holder = cluster(3)
    content = Content.random(count)
    cid = source.upload(content, held_by(source))
    holder.hold_syncs()
    source.pin(cid, held_by(source, holder))
    until(lambda: cid in holder.kubo_pins(), explain=holder.daemon.said)
    has_counted = give_chance(lambda: holder.status(cid) == "pinned")

    cut_power(source, holder)

    if has_counted:
        assert_whole(cid, content, holder)
    assert holder.does_kubo_sync() or content.count_bad(cid, holder.repository), "nothing is lost"
    start(holder)  # It cannot heal yet, so a wrong status would last.
    assert cid in holder.kubo_pins()
    if give_chance(lambda: holder.status(cid) == "pinned"):
        assert_whole(cid, content, holder)
    start(source)
    assert_whole_once_pinned(cid, content, holder)
    assert content == voter.read(cid, content)
    cut_power(holder)
    assert_whole(cid, content, holder)
    start(holder)
    with holder.daemon.http() as http:
        http.delete(f"/pins/{cid}").raise_for_status()
    # The peer removes only its own pins, so this shows that it has not taken the pin for the operator's.
    until(lambda: cid not in holder.kubo_pins(), explain=holder.daemon.said)


def test_search_skips_the_synced_folders_and_misses_no_torn_file_in_them(cluster):
    """Many of the new blocks enter folders that the peer has recorded as synced."""

    def block_files():
        return set(member.repository.glob("blocks/[!.]*/*.data"))

    [member] = cluster(1)
    old, new = Content.random(3 * _MANY), Content.random(_MANY)
    cid = member.upload(old)
    until(lambda: not changed_shards(member.repository), explain=member.daemon.said)
    member.disk.sync()  # The peer may still be syncing the record.
    recorded = block_files()
    member.hold_syncs()
    member.ask_kubo("add?pin=false&raw-leaves=true", content=new.form(), headers=FORM)

    tear(new, member)

    entered = {file.parent for file in block_files() - recorded}
    assert entered & {file.parent for file in recorded}
    start(member)
    assert 0 == new.count_torn(member.repository)
    [searched] = re.findall(r"torn files in (\d+) folders", member.daemon.said())
    assert len(entered) == int(searched)
    assert old == member.read(cid, old)


def test_operators_torn_pin_counts_only_when_it_is_healed(cluster):
    [member] = cluster(1)
    content = Content.random(_FEW)
    member.hold_syncs()
    added = member.ask_kubo("add?raw-leaves=true", content=content.form(), headers=FORM)
    cid = json.loads(added.text.splitlines()[-1])["Hash"]

    tear(content, member)

    start(member)
    wait_for_metrics(member)
    member.pin(cid, "")
    if give_chance(lambda: member.status(cid) == "pinned"):
        assert_whole(cid, content, member)
    assert cid == member.upload(content)
    cut_power(member)
    assert_whole(cid, content, member)


def test_kubo_starts_with_its_last_synced_files_after_a_cut_during_a_write_to_them(cluster):
    def write(name):
        member.ask_kubo(f"files/write?arg=/{name}&create=true", files={"file": name.encode()})
        return member.ask_kubo("files/flush?arg=/").json()["Cid"]

    [member] = cluster(1)
    root, saved = write("old"), member.repository / "raft-node.files-root"
    until(lambda: saved.exists() and saved.read_text() == root, explain=member.daemon.said)
    member.disk.sync()
    member.hold_syncs()
    write("new")

    cut_power(member)

    start(member)
    assert "old" == member.ask_kubo("files/read?arg=/old").text
    assert "`ipfs files` has lost its last changes" in member.daemon.said()


@pytest.mark.long
def test_interrupted_fetch_ends_with_a_whole_copy(cluster):
    source, holder = cluster(2)
    content = Content.random(_MANY)

    def add_to_kubo():
        command = "add?pin=false&raw-leaves=true"
        return source.ask_kubo(command, content=content.form(), headers=FORM).text

    cid = json.loads(add_to_kubo().splitlines()[-1])["Hash"]
    source.ask_kubo(f"block/rm?arg={cid_text(content.leaves[-1])}")  # The fetch cannot end.
    holder.hold_syncs()
    source.pin(cid, held_by(holder))
    wait_for_blocks(holder, content, _MANY // 2)

    tear(content, holder)

    add_to_kubo()
    start(holder)
    assert_whole_once_pinned(cid, content, holder)
    assert content == holder.read(cid, content)
    cut_power(holder)
    assert_whole(cid, content, holder)


def test_moved_pin_keeps_a_whole_copy(cluster):
    members = old, new = cluster(2)
    content = Content.random(_MANY)
    cid = old.upload(content, held_by(old))
    new.hold_syncs()
    old.pin(cid, held_by(new))
    until(lambda: cid in new.kubo_pins(), explain=new.daemon.said)

    def has_moved():
        return [[new.daemon.peer_id]] == [p["allocations"] for p in old.daemon.get("/allocations")]

    keeper = new if give_chance(has_moved) else old

    cut_power(*members)

    assert_whole(cid, content, keeper)
    start(*members)
    until(lambda: has_moved() and cid not in old.kubo_pins(), explain=old.daemon.said)
    old.ask_kubo("repo/gc")
    assert 0 == content.count_present(old.repository)
    assert content == old.read(cid, content)
    cut_power(*members)
    assert_whole(cid, content, new)
