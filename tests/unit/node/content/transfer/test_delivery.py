"""What an upload makes of the answers to its offers, and to its questions about blocks."""

import pytest
import trio

from node.account.space import NO_ROOM
from node.blocks import upload_content
from node.blocks.admission import OFFER
from node.blocks.upload_content import TINY_BLOCKS
from node.content.members.receivers import ABSENT_BLOCKS
from node.content.transfer.delivery import TooFewCopies
from node.ipfs.pin_gate import COLLECTING
from node.ipfs.repo_info import encode_block
from pinstate.cid import raw_sha256_cid
from pinstate.pin import Pin
from raft_over_libp2p.errors import OutcomeUnknown
from tests.support.node.cluster_fakes import OTHER, THIRD
from tests.support.node.private_content import Withholding
from tests.support.node.upload_fakes import Cluster, Holder


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch) -> Cluster:
    """The three fake blocks stand for large content. The third member is down."""
    monkeypatch.setattr(upload_content, "BATCH_BYTES", 1)
    monkeypatch.setattr(upload_content, "LARGE_BLOCK_BYTES", 1)
    return Cluster(holders={OTHER: Holder(), THIRD: Holder(is_down=True)})


async def store(cluster: Cluster, other: Holder, least: int = -1, most: int = -1) -> None:
    cluster.holders[OTHER] = other
    pin = Pin.of(raw_sha256_cid(b"root"), replication_factor_min=least, replication_factor_max=most)
    await cluster.content().uploads.store([pin.cid], pin, timeout_s=10)


@pytest.mark.parametrize("is_connected", [False, True])
async def test_late_refusal_of_a_needed_holder_prevents_the_commit(
    cluster, autojump_clock, is_connected
) -> None:
    with pytest.raises(TooFewCopies, match=f"other: .*{NO_ROOM}"):
        await store(cluster, Holder(is_connected=is_connected, offer_s=2, offer_errors=[NO_ROOM]))

    assert ([], set()) == (cluster.consensus.committed, cluster.holders[OTHER].blocks)


@pytest.mark.parametrize("is_tiny", [False, True])
async def test_holder_that_may_publish_gets_no_block_and_prevents_the_commit(
    request, autojump_clock, is_tiny
) -> None:
    holders = {OTHER: Holder(), THIRD: Holder(is_down=True)}
    cluster = Cluster(holders=holders) if is_tiny else request.getfixturevalue("cluster")
    pin = Pin.of(raw_sha256_cid(b"root"))

    with pytest.raises(
        TooFewCopies, match=r"other: private content is withheld.*allow_public_kubos"
    ):
        await cluster.content(private=Withholding()).uploads.store([pin.cid], pin, timeout_s=10)

    assert ([], set()) == (cluster.consensus.committed, cluster.holders[OTHER].blocks)


@pytest.mark.parametrize("fault", [{"offer_errors": [NO_ROOM] * 9}, {"is_hanging": True}])
async def test_spare_holder_that_refuses_or_hangs_gets_no_blocks_and_delays_nothing(
    cluster, autojump_clock, fault
) -> None:
    cluster.holders[THIRD] = Holder()

    with trio.fail_after(1):
        await store(cluster, Holder(is_connected=True, **fault))

    assert {THIRD} == cluster.copies()


@pytest.mark.parametrize("kind", [{}, {"is_go": True}, {"wants_push": True}])
async def test_connected_holder_gets_blocks_only_if_it_asks(cluster, autojump_clock, kind) -> None:
    await store(cluster, holder := Holder(is_connected=True, fetch_s=0.1, **kind))

    assert holder.wants_push == bool(holder.blocks)


async def test_spare_holder_that_cannot_fetch_gets_the_blocks_before_the_commit(
    cluster, autojump_clock
) -> None:
    log, copies = cluster.consensus._log, []
    cluster.consensus._log = lambda *entry: (copies.append(cluster.copies()), log(*entry))

    await store(cluster, Holder(offer_s=1), 1, 3)

    assert [{OTHER}] == copies


@pytest.mark.parametrize("reason", [COLLECTING, "until other uploads have ended"])
async def test_offer_is_repeated_while_room_may_come(cluster, autojump_clock, reason) -> None:
    cluster.gate.upload_wait_s = 300

    await store(cluster, Holder(offer_errors=[f"{NO_ROOM} {reason}"] * 3))

    assert {OTHER} == cluster.copies()


async def test_content_that_overflows_its_holder_is_sent_only_twice(
    cluster, autojump_clock
) -> None:
    cluster.gate.upload_wait_s = 300

    with pytest.raises(TooFewCopies):
        await store(cluster, holder := Holder(stream_error=f"{NO_ROOM}; {COLLECTING}"))

    assert (2, []) == (holder.calls.count(OFFER), cluster.consensus.committed)


@pytest.mark.parametrize("refusal", [{"offer_errors": [NO_ROOM]}, {"stream_error": NO_ROOM}])
async def test_full_holder_of_a_copy_heals_it_by_a_verification(
    cluster, autojump_clock, refusal
) -> None:
    await store(cluster, holder := Holder(had_pin=True, **refusal))

    assert 1 == holder.verifications


async def test_holder_that_has_lost_its_room_since_the_commit_gets_no_blocks(
    cluster, autojump_clock
) -> None:
    log, holder = cluster.consensus._log, Holder(is_connected=True)
    cluster.consensus._log = lambda *entry: (holder.offer_errors.append(NO_ROOM), log(*entry))

    with pytest.raises(OutcomeUnknown, match=f"other: .*{NO_ROOM}"):
        await store(cluster, holder)

    assert set() == holder.blocks


@pytest.mark.parametrize(("is_go", "count"), [(False, 1), (True, 3)])
async def test_holder_gets_only_the_blocks_that_it_lacks_if_it_tells(
    cluster, autojump_clock, is_go, count
) -> None:
    await store(cluster, holder := Holder(is_go=is_go, blocks=blocks_of(b"0", b"2")))

    assert (count, {OTHER}) == (holder.received, cluster.copies())


async def test_holder_that_loses_its_blocks_after_its_answer_gets_them_all(
    cluster, autojump_clock
) -> None:
    await store(cluster, holder := Holder(blocks=blocks_of(b"0", b"1", b"2"), collections=1))

    assert (3, {OTHER}) == (holder.received, cluster.copies())


@pytest.mark.parametrize(("count", "asks"), [(TINY_BLOCKS, False), (TINY_BLOCKS + 1, True)])
async def test_only_tiny_content_is_sent_without_a_question(autojump_clock, count, asks) -> None:
    await store(Cluster(block_count=count), holder := Holder(), 3, 3)

    assert asks == (ABSENT_BLOCKS in holder.calls)


def blocks_of(*contents: bytes) -> set[bytes]:
    return {encode_block(raw_sha256_cid(data), data) for data in contents}
