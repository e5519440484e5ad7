"""What reads share, in seeded simulations: the budget of memory, folders, and served links."""

import random
from contextlib import aclosing, closing
from itertools import cycle

import pytest
import trio

from node.content.cluster_pins import NotPinned
from node.ipfs.car import CarReader
from node.unixfs import dag as dag_module
from node.unixfs import memory, recent
from node.unixfs.content import open_content
from node.unixfs.errors import BadDag, NoMemory
from node.unixfs.export import Selection
from node.unixfs.memory import OWN_BYTES, WALKS_BYTES, Budget, Share
from pinstate.cid import parse_cid
from pinstate.pin import Pin, PinMode
from tests.support.long_cases import first_in_ci
from tests.support.node.dags import MemoryBlocks
from tests.unit.node.content.transfer.reads_rig import OTHERS, World

ONE_BLOCK = Selection("block", is_trustless=True)


def world_with(dag, *roots, seed=0) -> World:
    world = World(seed)
    world.copies[OTHERS[0]] = dag.data
    world.pins = world.leader_pins = list(map(Pin.of, roots))
    return world


async def read(held, root, names=(), form="raw", selection=ONE_BLOCK) -> bytes | type:
    """Return the answer, or the type of the refusal."""
    try:
        async with (
            held.below(root) as blocks,
            open_content(blocks, root, names, form, selection) as content,
            aclosing(content.chunks()) as chunks,
        ):
            return b"".join([chunk async for chunk in chunks])
    except NotPinned:
        return NotPinned
    except BadDag:
        return BadDag


@pytest.mark.slow
@pytest.mark.parametrize("seed", first_in_ci(1, range(50)))
async def test_block_is_served_only_while_a_pin_covers_it(seed, autojump_clock) -> None:
    dag, chance = MemoryBlocks(), random.Random(seed)
    links = {dag.put(b"%d" % number): [] for number in range(3)}
    for _ in range(6):
        below = chance.sample(list(links), 2)
        links[dag.folder(zip([b"0", b"1"], below, strict=True))] = below
    world, modes = world_with(dag, seed=seed), {}

    def tree(cid):
        return {cid}.union(*map(tree, links[cid]))

    async with world.running() as held:
        for _ in range(100):
            modes[chance.choice(list(links))] = chance.choice([None, None, *PinMode])
            world.pins[:] = [Pin.of(c, mode=mode) for c, mode in modes.items() if mode is not None]
            covered = set().union(*(tree(c) for c in modes if modes[c] == PinMode.RECURSIVE))
            start = cid = chance.choice(list(links))
            names = []
            while links[cid] and chance.random() < 0.5:
                names.append(chance.choice([b"0", b"1"]))
                cid = links[cid][int(names[-1])]

            answer = await read(held, start, names, chance.choice(["raw", "car"]))

            if modes.get(start) == PinMode.RECURSIVE or (modes.get(start) and not names):
                assert answer.endswith(dag.data[cid])
            elif start not in covered:
                assert answer is NotPinned
            if answer is not NotPinned and modes.get(start) != PinMode.DIRECT:
                for link in links[cid]:
                    assert dag.data[link] == await read(held, link)


async def test_link_is_served_until_its_last_root_is_removed(autojump_clock) -> None:
    dag = MemoryBlocks()
    sub = dag.folder([(b"file", file := dag.put(b"data"))])
    roots = [dag.folder([(name, sub)]) for name in (b"a", b"b")]
    dag.data[in_version_0 := sub[2:]] = dag.data[sub]
    world = world_with(dag, *roots)
    async with world.running() as held:
        await read(held, roots[0], form="json")
        with pytest.raises(NotPinned, match="ROOT/path"):
            async with held.below(sub):
                pass
        for root in roots:
            await read(held, root)
        for _ in roots:
            assert b"data" == await read(held, in_version_0, [b"file"], "bytes")
            world.pins.pop()
        assert {NotPinned} == {await read(held, cid) for cid in (*roots, sub, file)}
        assert b"" == await read(held, parse_cid("bafkqaaa"))


@pytest.mark.slow
async def test_car_of_a_sharded_folder_serves_the_links_of_all_its_blocks(autojump_clock) -> None:
    dag = MemoryBlocks()
    files = {name: dag.put(name) for name in (b"%d" % number for number in range(60))}
    root = dag.folder(
        [(b"beside", beside := dag.put(b"beside")), (b"trie", dag.trie(files.items()))]
    )
    async with world_with(dag, root).running() as held:
        car = await read(held, root, [b"trie"], "car", Selection("entity", is_trustless=True))
        assert dag.data.keys() - {beside, *files.values()} == dict(CarReader().feed(car)).keys()
        assert [b"beside", *files] == [await read(held, cid) for cid in (beside, *files.values())]


async def test_kept_folders_do_not_lead_past_a_direct_pin(autojump_clock) -> None:
    dag = MemoryBlocks()
    root = dag.folder([(b"sub", dag.folder([(b"inline", b"\x01\x55\x00\x02hi")]))])
    world = world_with(dag, root)
    async with world.running() as held:
        assert b"hi" == await read(held, root, [b"sub", b"inline"])
        world.pins[:] = [Pin.of(root, mode=PinMode.DIRECT)]
        assert NotPinned is await read(held, root, [b"sub", b"inline"])


@pytest.mark.parametrize(("limit", "value"), [("MAX_VALUES", 2), ("MAX_BYTES", 250)])
async def test_links_that_nobody_uses_are_forgotten(
    autojump_clock, monkeypatch, limit, value
) -> None:
    monkeypatch.setattr(recent, limit, value)
    dag = MemoryBlocks()
    files = [dag.put(data) for data in (b"a", b"b", b"c")]
    roots = [dag.folder([(b"file", file)]) for file in files]
    async with world_with(dag, *roots).running() as held:
        for cid in roots[0], roots[1], files[0], roots[2]:
            await read(held, cid)
        assert [b"a", NotPinned, b"c"] == [await read(held, file) for file in files]


@pytest.mark.slow
@pytest.mark.parametrize("seed", first_in_ci(1, range(50)))
async def test_readers_get_what_they_get_alone_within_one_budget(
    seed, autojump_clock, monkeypatch
) -> None:
    own_bytes, shared_bytes, alone_bytes, readers = 2000, 50_000, 200_000, 12
    monkeypatch.setattr(memory, "OWN_BYTES", own_bytes)
    monkeypatch.setattr(memory, "STEP_BYTES", own_bytes)
    monkeypatch.setattr(dag_module, "MAX_HELD_BYTES", alone_bytes)
    dag, chance, free = MemoryBlocks(), random.Random(seed), []
    roots = [dag.put(b"")]
    for level in range(70):
        inline = [(b"f%d" % n, b"\x01\x55\x00\x02%c%c" % (level, n)) for n in range(9)]
        roots.append(dag.folder([(b"a", roots[-1]), *inline]))
    asked = list(zip(chance.sample(roots[40:], readers), cycle(["tar", "car"])))
    add = Share.add

    def measured_add(share, size_bytes) -> None:
        add(share, size_bytes)
        free.append(share.budget.walks_bytes)

    async def reader(root, form, expected) -> None:
        with trio.move_on_after(chance.choice([chance.uniform(0, 20), 1000, 1000])):
            assert expected == await read(held, root, (), form, Selection())

    async with world_with(dag, *roots, seed=seed).running() as held:
        alone = [await read(held, root, (), form, Selection()) for root, form in asked]
        held.budget.walks_bytes = shared_bytes
        monkeypatch.setattr(Share, "add", measured_add)
        async with trio.open_nursery() as nursery:
            for (root, form), expected in zip(asked, alone, strict=True):
                nursery.start_soon(reader, root, form, expected)
        held.budget.walks_bytes += WALKS_BYTES - shared_bytes
    assert trio.current_time() < 1000
    assert -2 * alone_bytes < min(free) < 0


async def test_only_a_read_that_grows_waits_for_a_stalled_one(autojump_clock) -> None:
    budget = Budget()
    other = Share(budget)
    with closing(Share(budget)) as stalled:
        stalled.add(OWN_BYTES + WALKS_BYTES)
        await stalled.checkpoint()
        other.add(OWN_BYTES)
        await other.checkpoint()
        assert 0 == trio.current_time()
        other.add(1)
        with pytest.raises(NoMemory):
            await other.checkpoint()
    stalled.add(-1)
    await other.checkpoint()
    assert (memory.MAX_WAIT_S, WALKS_BYTES - 1) == (
        trio.current_time(),
        budget.walks_bytes,
    )


@pytest.mark.slow
@pytest.mark.parametrize(("form", "entries"), [("tar", 7000), ("car", 7000), ("car", 15_000)])
async def test_stalled_reads_delay_only_an_unusual_folder_and_cut_nobody_off(
    autojump_clock, form, entries
) -> None:
    dag = MemoryBlocks()
    root = dag.folder((b"%d" % n, dag.put(b"")) for n in range(entries))
    if is_unusual := entries > 7000:
        root = dag.folder([(b"first", dag.put(bytes(2**20))), (b"wide", root)])
    stalled = Share(dag.memory.budget)
    stalled.add(OWN_BYTES + WALKS_BYTES)
    await stalled.checkpoint()

    async def end_later() -> None:
        await trio.sleep(1000)
        stalled.close()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(end_later)
        await dag.read(root, form=form)
        assert 1000 * is_unusual == trio.current_time()


async def test_tar_holds_little_while_others_use_the_budget() -> None:
    dag = MemoryBlocks()
    root = dag.folder((b"%d" % n, dag.put(bytes([n]) * 300_000)) for n in range(10))
    expected, budget = await dag.read(root, form="tar"), dag.memory.budget
    budget.ahead_bytes = 0
    async with open_content(dag, root, form="tar") as content:
        assert -1_500_000 < budget.ahead_bytes < 0
        assert expected == b"".join([chunk async for chunk in content.chunks()])
    assert 0 == budget.ahead_bytes
