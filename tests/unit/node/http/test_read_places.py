"""Many readers at one server, on a virtual clock. Only the streams and the holder are simulated."""

import random
from contextlib import asynccontextmanager, closing, suppress
from itertools import count, cycle, repeat
from types import SimpleNamespace

import h11
import pytest
import trio
import trio.testing

from node import limits
from node.content.transfer.read_ahead import ReadAhead
from node.http import read_places
from node.http.application import build_application
from node.http.errors import APIError
from node.http.read_places import CHECK_S, MAX_READS, PAUSE_S, SMALL_BYTES, STALLED_S, ReadPlaces
from node.http.rest.content import ContentHandlers
from node.http.server.request_log import Client
from node.http.server.server import APIServer
from node.unixfs.blocks import Blocks
from node.unixfs.memory import AHEAD_BYTES, OWN_BYTES, WALKS_BYTES, Budget, Share
from pinstate.cid import cid_text
from tests.support.long_cases import first_in_ci
from tests.support.node.dags import MemoryBlocks
from tests.support.node.fakes import api_config

_CUT = "cut off"
_PART_BYTES = 100_000


class _Site(MemoryBlocks):
    def __init__(self, seed: int) -> None:
        super().__init__()
        self.chance, self.budget = random.Random(seed), Budget()
        self.fetch_s, self.fetches, self.most_kept_bytes = 0.02, 0, 0
        parts = [self.put(self.chance.randbytes(_PART_BYTES)) for _ in range(20)]
        self.stated.update(dict.fromkeys(parts, _PART_BYTES))
        file = self.file([(cid, _PART_BYTES) for cid in parts])
        pair = self.file([(cid, _PART_BYTES) for cid in parts[:2]])
        inner = self.folder([(b"link", self.symlink(b"x" * 900)), (b"pair", pair)])
        entries = [*parts[2:9], inner, *parts[9:], inner]
        tree = self.folder((b"%d" % n, cid) for n, cid in enumerate(entries))
        wide = self.folder((b"%03000d" % n, parts[0]) for n in range(100))
        self.targets = {
            "file": f"/ipfs/{cid_text(file)}",
            "range": f"/ipfs/{cid_text(file)}",
            "tar": f"/ipfs/{cid_text(tree)}?format=tar",
            "car": f"/ipfs/{cid_text(tree)}?format=car",
            "json": f"/ipfs/{cid_text(wide)}",
            "raw": f"/ipfs/{cid_text(parts[0])}?format=raw",
            "small": f"/ipfs/{cid_text(self.put(b'small'))}?format=raw",
            "probe": "/health",
        }

    async def fetch(self, cids):
        self.fetched += cids
        self.fetches += 1
        try:
            await trio.sleep(self.fetch_s * self.chance.uniform(0.5, 1))
        finally:
            self.fetches -= 1
        return [self.data[cid] for cid in cids]

    @asynccontextmanager
    async def below(self, _root):
        with (
            closing(Share(self.budget)) as memory,
            closing(ReadAhead(self.fetch, lambda _: None, self.tasks, memory)) as ahead,
        ):
            yield Blocks(ahead.get, memory)

    async def connect(self):
        ours, theirs = trio.testing.lockstep_stream_pair()
        self.tasks.start_soon(self.server._serve, "http", None, Client("test"), theirs)
        return ours

    async def ask(self, form, pauses_s=(), stream=None):
        """Return the body, another status, or ``_CUT``. A pause follows each piece, and None leaves."""
        stream, pauses_s = stream or await self.connect(), iter(pauses_s)
        http, pieces = h11.Connection(h11.CLIENT), []
        headers = [("host", "localhost")] + [("range", "bytes=150001-1700000")] * (form == "range")
        with suppress(h11.RemoteProtocolError, trio.BrokenResourceError):
            await stream.send_all(
                http.send(h11.Request(method="GET", target=self.targets[form], headers=headers))
            )
            while True:
                self.most_kept_bytes = max(self.most_kept_bytes, self.places.kept_bytes)
                match http.next_event():
                    case h11.NEED_DATA:
                        http.receive_data(await stream.receive_some(2**16))
                    case h11.Response(status_code=status):
                        pass
                    case h11.Data(data=data):
                        pieces.append(data)
                        if (pause_s := next(pauses_s, 0)) is None:
                            break
                        await trio.sleep(pause_s)
                    case h11.EndOfMessage():
                        return b"".join(pieces) if status in {200, 206} else status
        await stream.aclose()
        return _CUT

    @asynccontextmanager
    async def readers(self, plans, gap_s=0.0):
        """Start a client for each plan. The yielded list has their results after the block."""
        results = [None] * len(plans)

        async def run(number):
            results[number] = await self.ask(*plans[number])

        async with trio.open_nursery() as nursery:
            for number in range(len(plans)):
                nursery.start_soon(run, number)
                await trio.sleep(gap_s)
            yield results


@asynccontextmanager
async def _served(folder, seed=0, max_connections=limits.MAX_REST_CONNECTIONS):
    site, config = _Site(seed), api_config(folder, listen_multiaddrs=())
    site.server = APIServer.bind(config, max_connections=max_connections)
    site.places = site.server._read_places
    app = build_application(ContentHandlers(SimpleNamespace(held_blocks=site)).routes(), config)
    async with trio.open_nursery() as site.tasks:
        await site.tasks.start(site.server.run, app, trio.Event())
        yield site
        await trio.sleep(2)
        assert (0, 0) == (site.places.kept_bytes, site.fetches)
        assert (AHEAD_BYTES, WALKS_BYTES) == (site.budget.ahead_bytes, site.budget.walks_bytes)
        assert (
            read_places.MAX_READS
            == site.places._first_places.value
            == site.places._deferred_places.value
            == site.places._later_places.value
        )
        site.tasks.cancel_scope.cancel()


@pytest.mark.slow
@pytest.mark.parametrize("seed", first_in_ci(2, range(60)))
async def test_any_mix_of_readers_gets_exact_bytes_in_bounded_memory(
    autojump_clock, tmp_path, monkeypatch, seed
):
    monkeypatch.setattr("trio._core._run._ALLOW_DETERMINISTIC_SCHEDULING", True)
    monkeypatch.setattr("trio._core._run._r", random.Random(seed))
    monkeypatch.setattr(read_places, "MAX_READS", 2)
    if is_short := seed % 2:
        monkeypatch.setattr(read_places, "MAX_KEPT_BYTES", 4_000_000)
    async with _served(tmp_path, seed) as site:
        chance, expected = site.chance, {form: await site.ask(form) for form in site.targets}
        habits = {
            "fast": list,
            "slow": lambda: repeat(0.1),
            "trickling": lambda: repeat(chance.uniform(1, 4)),
            "paused": lambda: [0] * chance.randrange(9) + [100],
            "resuming": lambda: (chance.choice([0, 0, 0, 0, 2, STALLED_S + 4]) for _ in count()),
            "vanishing": lambda: [0] * chance.randrange(9) + [chance.uniform(0, 9), None],
        }
        clients = [(chance.choice(list(expected)), habit) for habit in list(habits) * 6]
        chance.shuffle(clients)
        plans = [(form, habits[habit]()) for form, habit in clients]
        async with site.readers(plans, chance.choice([0, 0.5])) as results:
            for _ in range(10):
                with trio.fail_after(90 if is_short else 1):
                    assert b"small" == await site.ask("small")
                await trio.sleep(3)
    for (form, habit), result in zip(clients, results, strict=True):
        may_be_cut = habit == "vanishing" or (
            is_short and habit not in {"fast", "slow", "trickling"}
        )
        assert result in [expected[form]] + [_CUT] * may_be_cut, (form, habit)
    assert site.most_kept_bytes < 2 * read_places.MAX_KEPT_BYTES


@pytest.mark.slow
@pytest.mark.parametrize("form", ["file", "range", "tar", "car", "json", "raw"])
async def test_paused_reads_give_back_places_and_read_ahead_and_resume(
    autojump_clock, tmp_path, form
):
    async with _served(tmp_path) as site:
        expected = await site.ask(form)
        async with site.readers([(form, [9])] * (MAX_READS + 1)) as results:
            await trio.sleep(2)
            assert (AHEAD_BYTES, 0) == (site.budget.ahead_bytes, site.fetches)
            assert site.places.kept_bytes < len(results) * 1_500_000
            with trio.fail_after(1):
                assert {expected} == {await site.ask(form)}
    assert {expected} == set(results)


@pytest.mark.slow
@pytest.mark.parametrize("form", ["file", "tar", "car"])
async def test_client_that_pauses_often_causes_few_repeated_fetches(autojump_clock, tmp_path, form):
    async with _served(tmp_path) as site:
        assert _CUT != await site.ask(form, repeat(2))
    assert len(site.fetched) < 3 * len(set(site.fetched))


@pytest.mark.slow
async def test_client_that_reads_in_bursts_has_few_blocks_fetched_twice(autojump_clock, tmp_path):
    async with _served(tmp_path) as site, site.readers([("file", cycle([2] + [0.1] * 9))]):
        await trio.sleep(1.9)
        site.fetched.clear()
    assert len(site.fetched) < 1.3 * len(set(site.fetched))


@pytest.mark.slow
async def test_steady_readers_beyond_the_memory_are_not_cut_and_let_small_reads_pass(
    autojump_clock, tmp_path, monkeypatch
):
    monkeypatch.setattr(read_places, "MAX_READS", 1)
    monkeypatch.setattr(read_places, "MAX_KEPT_BYTES", 2_000_000)
    plans = [("file", cycle([8, 0, 0, 0])) for _ in range(6)]
    async with _served(tmp_path) as site, site.readers(plans, gap_s=1) as results:
        with trio.fail_after(1):
            assert b"small" == await site.ask("small")
            assert (await site.ask("json")).startswith(b"{")
    assert {20 * _PART_BYTES} == set(map(len, results))


@pytest.mark.slow
async def test_many_paused_small_reads_stay_within_the_memory(
    autojump_clock, tmp_path, monkeypatch
):
    monkeypatch.setattr(read_places, "MAX_READS", 1)
    monkeypatch.setattr(read_places, "MAX_KEPT_BYTES", 2_000_000)
    async with _served(tmp_path) as site, site.readers([("raw", [3])] * 20) as results:
        pass
    assert {_PART_BYTES} == set(map(len, results))
    assert site.most_kept_bytes < 3_000_000


@pytest.mark.slow
@pytest.mark.parametrize("scarce", ["memory", "connections"])
async def test_longest_paused_reads_are_disconnected_first(
    autojump_clock, tmp_path, monkeypatch, scarce
):
    monkeypatch.setattr(read_places, "MAX_READS", 1)
    if scarce == "memory":
        monkeypatch.setattr(read_places, "MAX_KEPT_BYTES", 2_500_000)
    async with (
        _served(tmp_path, max_connections=99 if scarce == "memory" else 6) as site,
        site.readers([("file", [30])] * 5, gap_s=2) as results,
    ):
        pass
    assert [_CUT] * 2 + [20 * _PART_BYTES] * 3 == [r if r == _CUT else len(r) for r in results]


@pytest.mark.slow
async def test_1024_requests_for_blocks_wait_for_a_slow_holder(autojump_clock, tmp_path):
    async with _served(tmp_path) as site:
        site.fetch_s = 2
        async with site.readers([("small",)] * 1024) as results:
            with trio.fail_after(0.1):
                assert 204 == await site.ask("probe")
            assert MAX_READS == site.fetches
    assert {b"small"} == set(results)


@pytest.mark.slow
async def test_burst_of_reads_leaves_other_clients_their_connections(autojump_clock, tmp_path):
    async with _served(tmp_path, max_connections=32) as site:
        site.fetch_s, earlier = 2, await site.connect()
        async with site.readers([("small",)] * 99, gap_s=0.001) as results:
            assert (204, 204) == (await site.ask("probe"), await site.ask("probe", stream=earlier))
    assert [b"small"] * 16 + [503] * 83 == results


@pytest.mark.slow
async def test_connections_without_a_request_displace_no_running_request(autojump_clock, tmp_path):
    async with (
        _served(tmp_path, max_connections=32) as site,
        site.readers([("file", [9])], gap_s=1) as results,
    ):
        for _ in range(99):
            await site.connect()
            await trio.sleep(0.001)
        assert 204 == await site.ask("probe")
    assert _CUT not in results


@pytest.mark.slow
@pytest.mark.parametrize("turns", range(6))
async def test_reads_that_are_being_refused_displace_no_running_request(
    autojump_clock, tmp_path, turns
):
    """Helia first opens its connections, and then sends all requests at once."""
    async with (
        _served(tmp_path, max_connections=8) as site,
        site.readers([("raw", [0.9])] * 4, gap_s=0.1) as results,
    ):
        streams = [await site.connect() for _ in range(4)]
        await trio.sleep(0.01)
        for stream in streams:
            site.tasks.start_soon(site.ask, "small", (), stream)
        for _ in range(turns):
            await trio.lowlevel.checkpoint()
        assert 204 == await site.ask("probe")
    assert _CUT not in results


@asynccontextmanager
async def _running():
    async with trio.open_nursery() as nursery:
        nursery.start_soon((places := ReadPlaces(99)).run)
        yield places, nursery
        nursery.cancel_scope.cancel()


async def _stall(places, memory, spared_until=0):
    with closing(memory), suppress(APIError):
        async with places.admit() as read:
            read.memory = memory
            with places.sending(read, spared_until):
                await trio.sleep_forever()


async def test_read_is_refused_after_its_longest_wait(autojump_clock, monkeypatch):
    monkeypatch.setattr(read_places, "MAX_READS", 0)
    with pytest.raises(APIError, match="too many reads"):
        async with ReadPlaces(99).admit():
            pass
    assert read_places.MAX_WAIT_S == trio.current_time()


@pytest.mark.parametrize(
    ("each_bytes", "spared_until", "wait_s"),
    [(8e6, 0, STALLED_S), (8e6, 9, 9 + STALLED_S), (1e6, 0, 0)],
)
async def test_only_a_large_read_waits_for_the_memory_of_paused_ones(
    autojump_clock, each_bytes, spared_until, wait_s
):
    async with _running() as (places, nursery):
        for _ in range(MAX_READS + 1):
            (memory := Share()).cached_bytes = each_bytes
            nursery.start_soon(_stall, places, memory, spared_until)
        await trio.testing.wait_all_tasks_blocked()
        async with places.admit() as read:
            assert await places.may_begin(read, SMALL_BYTES)
            assert 0 == trio.current_time()
        async with places.admit() as read:
            if not await places.may_begin(read, SMALL_BYTES + 1):
                await places.defer(read)
            assert wait_s == trio.current_time()


async def test_paused_read_is_disconnected_if_another_walk_waits_for_its_memory(autojump_clock):
    other = Share((paused := Share()).budget)
    paused.add(OWN_BYTES + WALKS_BYTES)
    await paused.checkpoint()
    other.add(OWN_BYTES + 1)
    async with _running() as (places, nursery):
        nursery.start_soon(_stall, places, paused)
        await other.checkpoint()
    assert STALLED_S == trio.current_time()


async def test_download_that_waits_for_a_member_or_for_memory_stops_no_other(
    autojump_clock, monkeypatch
):
    monkeypatch.setattr(read_places, "MAX_READS", 1)
    async with _running() as (places, _), places.admit() as stuck:
        with places.sending(stuck):
            pass
        await places.next_turn(stuck)
        async with places.admit() as read:
            with trio.fail_after(PAUSE_S + CHECK_S):
                await places.next_turn(read)
