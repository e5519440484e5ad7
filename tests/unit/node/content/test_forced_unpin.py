"""An unpin with force removes the parts of sharded files that no root uses."""

import pytest
import trio

from node.content.cluster_pins import PinConflict
from node.content.status.shards import UPLOAD_PAUSE_S
from node.errors import IPFSError, IPFSUnavailable
from pinstate.cid import raw_sha256_cid
from pinstate.pin import Pin, PinType
from pinstate.state import PinState
from tests.support.node.cluster_fakes import OTHER, OWN, THIRD, Consensus, Member, clock


def _pin(name: str, kind: PinType, **fields: object) -> Pin:
    return Pin.of(raw_sha256_cid(name.encode()), name=name, timestamp=-(10**18)).replace(
        type=kind, **fields
    )


DAG = _pin("a-clusterDAG", PinType.CLUSTER_DAG, reference=raw_sha256_cid(b"a"))
ROOT = _pin("a", PinType.META, reference=DAG.cid)
SHARD, STRAY = _pin("a-shard-0", PinType.SHARD), _pin("b-shard-0", PinType.SHARD)


def _member(*pins: Pin) -> Member:
    member = Member(Consensus(pins=PinState(pins)))
    member.ipfs.cluster_dags[DAG.cid] = [SHARD.cid]
    return member


async def _force(member: Member, pin: Pin) -> None:
    await member.pins().unpin(pin.cid, timeout_s=5, force=True)


@pytest.mark.parametrize(
    "pins", [(STRAY, ROOT, DAG, SHARD), (SHARD, DAG), (DAG, SHARD, ROOT.replace(type=PinType.DATA))]
)
async def test_force_removes_only_the_rootless_part(autojump_clock, pins: tuple[Pin, ...]) -> None:
    member = _member(*pins)
    await _force(member, pins[0])
    assert PinState(pins[1:]) == member.consensus.pins


@pytest.mark.parametrize(
    "pins",
    [(SHARD, DAG, ROOT), (DAG, ROOT), (SHARD, ROOT), (SHARD, DAG, ROOT.replace(reference=None))],
)
async def test_force_keeps_a_part_whose_root_only_the_leader_has(pins: tuple[Pin, ...]) -> None:
    member = _member(pins[0])
    member.consensus.unseen = PinState(pins)
    with pytest.raises(PinConflict, match=ROOT.cid_text):
        await _force(member, pins[0])


async def test_force_keeps_a_shard_below_a_pinned_block_of_an_indirect_dag() -> None:
    leaf = _pin("leaf", PinType.DATA)
    member = _member(ROOT, DAG, SHARD, leaf)
    member.ipfs.cluster_dags = {DAG.cid: [leaf.cid], leaf.cid: [SHARD.cid]}
    with pytest.raises(PinConflict, match=ROOT.cid_text):
        await _force(member, SHARD)


async def test_force_keeps_an_old_shard_while_its_upload_pins_further_ones(
    autojump_clock: object,
) -> None:
    member = _member(SHARD, STRAY, _pin("a-shard-1", PinType.SHARD, timestamp=clock()))
    await _force(member, STRAY)
    with pytest.raises(PinConflict, match="may still run"):
        await _force(member, SHARD)

    await trio.sleep(UPLOAD_PAUSE_S)
    await _force(member, SHARD)

    assert [STRAY.cid, SHARD.cid] == member.consensus.unpinned


async def test_force_sees_a_running_upload_although_the_own_clock_is_wrong(
    autojump_clock: object,
) -> None:
    member = _member(SHARD, _pin("a-shard-1", PinType.SHARD, timestamp=clock()))
    member.clock_offsets_s |= {OWN: 86_400, OTHER: 1, THIRD: 1}
    member.answer_statuses()

    with pytest.raises(PinConflict, match="may still run"):
        await _force(member, SHARD)


async def test_force_keeps_a_shard_that_was_written_meanwhile(autojump_clock) -> None:
    member = _member(SHARD)
    member.consensus.unseen = PinState([SHARD.replace(name="c-shard-0")])
    with pytest.raises(PinConflict, match="meanwhile"):
        await _force(member, SHARD)


async def test_file_with_an_unreadable_dag_is_removed_by_force_from_its_root_down(
    autojump_clock,
) -> None:
    member = _member(ROOT, DAG, SHARD)
    member.ipfs.error = IPFSUnavailable("connection refused")
    with pytest.raises(IPFSUnavailable):
        await _force(member, ROOT)
    member.ipfs.error = IPFSError("no such block")
    with pytest.raises(IPFSError):
        await _force(member, SHARD)
    with pytest.raises(IPFSError):
        await member.pins().unpin(ROOT.cid, timeout_s=5)

    for pin in (ROOT, SHARD, DAG):
        await _force(member, pin)

    assert [ROOT.cid, SHARD.cid, DAG.cid] == member.consensus.unpinned


async def test_force_keeps_a_readable_file_while_the_dag_of_another_is_lost() -> None:
    member = _member(ROOT, DAG, SHARD, STRAY, _pin("b-clusterDAG", PinType.CLUSTER_DAG))

    async def links(cid: bytes, **_: object) -> list[bytes]:
        if cid != DAG.cid:
            raise IPFSError("no such block")
        return [SHARD.cid]

    member.ipfs.links = links
    with pytest.raises(IPFSError):
        await _force(member, ROOT)
    assert [] == member.consensus.unpinned
