"""Reads get the right blocks from failing holders, in a seeded simulation."""

from contextlib import AsyncExitStack, aclosing

import multihash
import pytest
import trio

from node.content.cluster_pins import NotPinned
from node.content.transfer.reads import HeldBlocks
from node.errors import IPFSError, IPFSUnavailable
from node.ipfs import hashes
from node.ipfs.hashes import is_intact
from node.tracker.interface import TrackerStatus
from node.tracker.verification import Finding
from pinstate.cid import parse_cid, raw_sha256_cid
from pinstate.pin import Pin, PinMode, PinType
from raft_over_libp2p.errors import NoLeader
from tests.support.long_cases import first_in_ci
from tests.unit.node.content.transfer.reads_rig import (
    BLOCKS,
    CIDS,
    OTHERS,
    OWN,
    PIN,
    ROOT,
    World,
    each_of,
    read,
)


async def simulate(seed: int) -> bool:
    """Tell whether three readers get the right blocks while one holder is always whole."""
    world, results = World(seed), []
    chance = world.random
    whole, *failing = chance.sample(OTHERS[:3], 3)
    world.faults[whole] = chance.choice([None, None, "slow"])
    for member in failing:
        world.copies[member] |= {c: chance.choice([False, b"bad"]) for c in chance.sample(CIDS, 9)}

    async def reader(held: HeldBlocks) -> None:
        cids, found = chance.choices(CIDS, k=30), []
        async with held.below(ROOT) as blocks, aclosing(each_of(blocks, cids)) as each:
            async for data in each:
                found.append(data)
                if chance.random() < 0.05:
                    world.faults[chance.choice(failing)] = chance.choice([None, "dead", "silent"])
                    results.append(await blocks.get(CIDS[0]) == b"0")
        results.append(found == [BLOCKS[cid] for cid in cids])

    async with world.running() as held, trio.open_nursery() as nursery:
        for _ in range(3):
            nursery.start_soon(reader, held)
    return all(results) and world.verified.keys() <= set(failing)


@pytest.mark.slow
@pytest.mark.parametrize("seed", first_in_ci(8, range(25)))
async def test_reads_succeed_while_one_holder_is_whole(seed, autojump_clock) -> None:
    assert await simulate(seed)


@pytest.mark.slow
async def test_simulation_notices_reader_that_checks_no_hash(monkeypatch, autojump_clock) -> None:
    monkeypatch.setattr(hashes, "is_intact", lambda _cid, _data: True)
    assert not all([await simulate(seed) for seed in range(4)])


@pytest.mark.parametrize(
    ("status", "count"), [(TrackerStatus.PINNED, 1), (TrackerStatus.PINNING, 0)]
)
async def test_lost_block_fails_the_read_and_is_reported_for_finished_copies(
    status, count, autojump_clock
) -> None:
    world = World()
    world.status_now = status
    for copy in world.copies.values():
        copy.pop(CIDS[5], None)
    async with world.running(has_kubo=True) as held:
        with pytest.raises(IPFSError, match="lacks it"):
            await read(held, CIDS[:6])
    assert [count] * 3 + [0] == [min(1, world.verified[member]) for member in OTHERS]
    assert not world.searched


@pytest.mark.slow
async def test_read_repair_fails_only_while_reads_report_the_copy(autojump_clock) -> None:
    world = World()
    world.finding, world.copies[OTHERS[0]] = Finding.NOT_CHECKED, {}
    async with world.running() as held:
        [task] = held.tasks
        for _ in range(150):
            await read(held, CIDS[:1])
            await trio.sleep(1)
        assert task.is_failing
        assert "a reason" in task.last_error
        assert world.verified[OTHERS[0]] < 12
        await trio.sleep(61)
        assert (False, 0) == (task.is_failing, task.queue_length)


@pytest.mark.slow
async def test_only_go_holders_let_the_own_daemon_fetch(autojump_clock) -> None:
    world = World()
    world.faults = dict.fromkeys(OTHERS[:3], "go")
    async with world.running() as held:
        with pytest.raises(IPFSError, match="no IPFS daemon that could fetch it"):
            await read(held)
    async with world.running(has_kubo=True) as held:
        assert list(BLOCKS.values()) == await read(held)
        world.faults[OTHERS[0]], world.copies[OTHERS[0]] = None, {}
        with pytest.raises(IPFSError, match="lacks it"):
            await read(held)


async def test_store_reads_its_new_pin_from_a_member_that_is_no_holder(autojump_clock) -> None:
    world = World(pin=PIN.replace(allocations=(OWN.multihash,)))
    async with world.running() as held:
        assert list(BLOCKS.values()) == await read(held)
        world.faults = dict.fromkeys(OTHERS, "silent")
        with pytest.raises(IPFSUnavailable):
            await read(held)


def cbor_list(cids: list[bytes]) -> tuple[bytes, bytes]:
    """Return the CID and the data of a DAG-CBOR block that links to ``cids``."""
    links = (b"\xd8\x2a\x58%c\x00%b" % (len(cid) + 1, cid) for cid in cids)
    data = b"\x98%c%b" % (len(cids), b"".join(links))
    return b"\x01\x71" + raw_sha256_cid(data)[2:], data


@pytest.mark.slow
@pytest.mark.parametrize("cluster_dag", ["direct", "indirect", "lost"])
async def test_sharded_file_is_read_from_the_holders_of_its_shards(
    cluster_dag, autojump_clock
) -> None:
    world, shards = World(), []
    for number, member in enumerate(OTHERS[:3]):
        cids = CIDS[20 * number :][:20]
        world.copies[member] = {cid: BLOCKS[cid] for cid in cids}
        shard = Pin.of(cbor_list(cids)[0], replication_factor_min=1, allocations=[member])
        shards.append(shard.replace(type=PinType.SHARD, max_depth=1))
    nodes = [cbor_list([shard.cid for shard in shards])]
    if cluster_dag == "indirect":
        nodes.append(cbor_list([nodes[0][0]]))
    if cluster_dag != "lost":
        for copy in world.copies.values():
            copy.update(nodes)
    dag = Pin.of(nodes[-1][0], replication_factor_min=-1)
    world.pins = [
        *shards,
        dag.replace(type=PinType.CLUSTER_DAG, max_depth=0, reference=ROOT),
        Pin.of(ROOT).replace(type=PinType.META, max_depth=0, reference=dag.cid),
    ]
    async with world.running() as held:
        assert list(BLOCKS.values()) == await read(held)
        await trio.sleep(1)
        assert (cluster_dag == "lost") == bool(world.verified)
        del world.copies[OTHERS[1]][CIDS[30]]
        with pytest.raises(IPFSError, match="lacks it") as error:
            await read(held)
    # The error names the members that hold no shard only if the shards are unknown.
    assert (cluster_dag == "lost") == (str(OTHERS[3]) in str(error.value))


async def test_only_roots_in_the_pinset_are_read(autojump_clock) -> None:
    world = World()
    async with world.running() as held:
        inline = b"\x01\x55\x00\x02hi"
        assert [b"hi", b"0"] == await read(held, [inline, CIDS[0]], b"\x01\x70" + ROOT)
        with pytest.raises(NoLeader):
            await read(held, root=CIDS[0])
        world.leader_pins = [Pin.of(CIDS[0], mode=PinMode.DIRECT)]
        assert [b"0"] == await read(held, CIDS[:1], CIDS[0])
        with pytest.raises(NotPinned, match="direct"):
            await read(held, root=CIDS[0])
        with pytest.raises(NotPinned):
            await read(held)


@pytest.mark.slow
async def test_stalled_readers_do_not_stop_another_read(autojump_clock) -> None:
    world = World()
    large = {raw_sha256_cid(data): data for data in (bytes([n]) * 2**20 for n in range(4))}
    world.copies[OTHERS[0]] |= large
    async with world.running() as held, AsyncExitStack() as stack:
        for _ in range(20):
            blocks = await stack.enter_async_context(held.below(ROOT))
            await anext(await stack.enter_async_context(aclosing(each_of(blocks, list(large)))))
        assert held.budget.ahead_bytes <= 0
        assert list(BLOCKS.values()) == await read(held)


@pytest.mark.parametrize(
    "name", ["sha1", "sha2_512", "sha3_224", "sha3_512", "blake2b_256", "blake2s_256", "blake3"]
)
def test_hashes_agree_with_the_multihash_library(name) -> None:
    cid = b"\x01\x55" + multihash.digest(b"data", multihash.Func[name]).encode()
    assert (True, False) == (is_intact(cid, b"data"), is_intact(cid, b"other"))


@pytest.mark.parametrize(
    "text",
    [
        "bafkrsqghhw7nqut7llqfnbtz6mhmyxfws6fscchjlsdarbfglqjr7gnzxha6atvdp3suutd4swyp2p7qxhbwzi6znqbne6hlk7nfm5tlbfwzm",
        "bafkrwiepkty4fuhlk5y42w7wpjtit7gw53muitmruopf54zktnfolsqu74",
        "bafkr2qaqmwwo5xwtuxseclrbq7urtp76vx4bl5n5opjx7yanhbh6fh2v6ccgf7nl4eahxgj44w4bdfrq47nzgea5sqs5ny2s4ix74polk24ck",
        "bafkvmicgirzlkydz33j5gwnrpe2wes63qsd3njsikyeqojjhpxnv7nkxni",
    ],
    ids=["shake-256", "keccak-256", "keccak-512", "dbl-sha2-256"],
)
def test_hashes_agree_with_kubo(text) -> None:
    """The CIDs are from ``printf data | ipfs block put --mhtype ID``."""
    cid = parse_cid(text)
    assert (True, False) == (is_intact(cid, b"data"), is_intact(cid, b"other"))
