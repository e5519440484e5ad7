"""An automatic garbage collection deletes no block that a pin, an upload or a move may need."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from types import SimpleNamespace

import pytest
import trio

from node.content.upkeep.garbage_collection import COMMIT_S
from node.ipfs.awaited_pins import MAX_UPLOADS
from node.peers.directory import Directory
from node.rpc.peer_description import IPFSDescription, PeerDescription
from node.space.automatic_collection import QUIET_S, AutomaticCollection
from node.tracker.interface import TrackerStatus
from pinstate.cid import raw_sha256_cid
from raft_over_libp2p import Configuration
from tests.support.node.accounts import unpinning
from tests.support.node.cluster_fakes import OTHER, OWN, THIRD, Member
from tests.support.node.collection_rig import FILE, FILE_BLOCKS, Cluster, collecting

DONE_S = QUIET_S + 30
"""A garbage collection that is due has run after this many seconds, unless a guard delays it."""
BLOCK = raw_sha256_cid(b"block")


def unpin(cluster: Cluster, *, is_moved: bool = False) -> None:
    with unpinning(cluster.own.ipfs, is_moved=is_moved):
        pass


@asynccontextmanager
async def due_collection(*, watermark: float = 90, **options) -> AsyncIterator[Cluster]:
    """Yield a cluster whose member ``OWN`` must collect garbage: its Kubo is full after an unpin."""
    async with collecting(watermark=watermark, **options) as cluster:
        cluster.own.kubo.limit_bytes = cluster.own.kubo.size_bytes
        unpin(cluster)
        yield cluster


async def test_member_collects_by_itself_only_a_minute_after_its_start(autojump_clock) -> None:
    await trio.sleep(1000)
    async with due_collection() as cluster:
        await trio.sleep(QUIET_S - 1)
        assert not cluster.own.has_collected

        await trio.sleep_until(1000 + DONE_S)
        assert [True, False, False] == [member.has_collected for member in cluster.members]


async def test_member_without_a_watermark_does_not_collect_by_itself(autojump_clock) -> None:
    async with due_collection(watermark=0) as cluster:
        cluster.own.monitor.full.add(OWN)
        await trio.sleep(DONE_S)

        assert not cluster.own.has_collected


@pytest.mark.parametrize("from_s", [0, QUIET_S / 2])
@pytest.mark.parametrize("limit_bytes", [0, 1000], ids=["no limit", "room"])
async def test_member_below_its_watermark_does_not_collect(
    autojump_clock, limit_bytes, from_s
) -> None:
    async with due_collection() as cluster:
        await trio.sleep(from_s)
        cluster.own.kubo.limit_bytes = limit_bytes
        await trio.sleep_until(DONE_S)

        assert not cluster.own.has_collected


async def test_blocks_of_a_moved_copy_stay_until_the_new_copy_is_on_disk(autojump_clock) -> None:
    async with collecting(watermark=90) as cluster:
        cluster.own.kubo.limit_bytes = 1
        await trio.sleep(DONE_S)
        unpin(cluster, is_moved=True)

        await trio.sleep(QUIET_S - 1)
        assert (False, True) == (cluster.own.has_collected, cluster.own.ipfs.gate.keeps_copies)
        await trio.sleep_until(2 * DONE_S)
        assert (True, False) == (cluster.own.has_collected, cluster.own.ipfs.gate.keeps_copies)


@pytest.mark.parametrize("from_s", [0, QUIET_S / 2])
@pytest.mark.parametrize("daemon", ["own", "other"])
async def test_member_that_shares_its_kubo_does_not_collect_by_itself(
    autojump_clock, daemon, from_s
) -> None:
    async with due_collection() as cluster:
        await trio.sleep(from_s)
        for peer, name in ((OWN, "own"), (OTHER, daemon), (THIRD, "third")):
            cluster.own.directory.ipfs[peer] = IPFSDescription(id=name)
        await trio.sleep_until(DONE_S)

        assert (daemon != "own") == cluster.own.has_collected


async def test_automatic_collection_waits_until_a_file_has_a_copy(autojump_clock) -> None:
    async with due_collection() as cluster:
        cluster.pin(FILE, OTHER)
        cluster.other.tracker.report(FILE, TrackerStatus.PINNING)
        await trio.sleep(DONE_S)
        assert not cluster.own.has_collected

        cluster.other.tracker.report(FILE, TrackerStatus.PINNED)
        await trio.sleep(DONE_S)
        assert cluster.own.has_collected


async def test_automatic_collection_finds_the_damage_of_its_own_copy_first(autojump_clock) -> None:
    async with due_collection() as cluster:
        cluster.pin(FILE, OWN, lagging=[OWN])
        cluster.own.tracker.damage_found_at[FILE] = 0
        await trio.sleep(DONE_S)

        assert not cluster.own.has_collected


@pytest.mark.parametrize("lack", ["tracker", "daemon", "Kubo"])
async def test_member_that_does_not_pin_on_kubo_has_no_automatic_collection(
    autojump_clock, lack
) -> None:
    member = Member()
    member.ipfs.is_configured, member.ipfs.is_store = lack != "daemon", lack == "Kubo"

    content = member.content(
        settings={"gc_watermark": 90}, owned_pins=None if lack == "tracker" else object()
    )

    assert not content.collector.is_enabled


async def test_uploads_of_one_go_member_do_not_displace_the_awaited_one_of_another(
    autojump_clock,
) -> None:
    async with collecting(go=[OTHER]) as cluster:
        for sender in (OTHER, *[THIRD] * MAX_UPLOADS):
            cluster.own.ipfs.gate.awaited_pins.note_upload(sender, [FILE])
        await trio.sleep(QUIET_S)

        assert not await attempt(cluster)


@pytest.mark.parametrize(
    ("version", "keeps"),
    [("", False), ("1.1.6", False), ("0.1.0", False), ("0.4.0", True), ("2", True)],
)
def test_only_a_release_since_0_4_is_trusted_to_keep_its_uploads(version, keeps) -> None:
    directory = Directory(None, None, None, None, peername="", version="2")
    directory.latest = lambda peer: PeerDescription(id=str(peer), version=version)

    assert keeps == directory.keeps_uploads(OTHER)


# -- a single attempt to collect garbage


async def attempt(cluster: Cluster) -> bool:
    await cluster.own.content.garbage.collect_unattended(patience_s=20)
    return cluster.own.has_collected


async def test_automatic_collection_spares_pushed_blocks_whose_pin_follows(autojump_clock) -> None:
    async with collecting() as cluster:
        async with cluster.own.ipfs.gate.receiving():
            cluster.own.kubo.add_blocks(FILE_BLOCKS)
        cluster.own.tracker.report(FILE, TrackerStatus.PIN_QUEUED)
        cluster.after(COMMIT_S - 0.1, partial(cluster.pin, FILE, OWN, lagging=[OWN]))

        assert not await attempt(cluster)


@pytest.mark.parametrize("go", [(), (OTHER,)], ids=["python", "go"])
async def test_automatic_collection_waits_for_the_pin_of_an_upload_through_go(
    autojump_clock, go
) -> None:
    async with collecting(go=go) as cluster:
        awaited = cluster.own.ipfs.gate.awaited_pins
        awaited.note_upload(OTHER, [FILE])
        assert (not go) == await attempt(cluster)

        awaited.note_pins([FILE])
        assert await attempt(cluster)


@pytest.mark.parametrize("is_stored", [True, False])
async def test_automatic_collection_sees_a_pin_that_was_added_while_it_waited(
    autojump_clock, is_stored
) -> None:
    async with collecting() as cluster:
        cluster.pin(BLOCK, OWN)
        for cid in (BLOCK, FILE):
            cluster.own.tracker.report(cid, TrackerStatus.PINNING)
        cluster.after(3, partial(cluster.pin, FILE, OWN, lagging=[OWN]))
        if is_stored:
            cluster.after(4, cluster.own.tracker.report, BLOCK, TrackerStatus.PINNED)

        assert not await attempt(cluster)


# -- the wait after a start


@pytest.mark.parametrize(
    ("opened_index", "configuration_index", "waits"),
    [(9, 1, False), (0, 1, True), (9, 7, True)],
    ids=["always alone", "founded again", "others were removed"],
)
def test_sole_member_waits_after_its_start_if_it_may_have_moved_a_copy(
    opened_index, configuration_index, waits
) -> None:
    core = SimpleNamespace(
        server_id=str(OTHER),
        configuration=Configuration.of_voters(str(OTHER)),
        configuration_index=configuration_index,
    )
    collection = AutomaticCollection.__new__(AutomaticCollection)
    collection._consensus = SimpleNamespace(
        peer_id=OTHER,
        peers=lambda: [OTHER],
        history=lambda: SimpleNamespace(opened_index=opened_index),
        status=lambda: SimpleNamespace(core=core),
    )
    collection._directory = Directory(None, None, None, None, peername="", version="2")
    collection._may_have_moved, collection._started_at = True, 5

    assert waits == (collection._risky_start_at() == 5)
