"""Watches of a pinset, a Raft server and statuses that the test changes."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from random import Random
from types import SimpleNamespace
from unittest.mock import patch

import pytest
import trio

from node.api.events import (
    EventsMissed,
    LeaderChanged,
    MembersChanged,
    PinAdded,
    PinRemoved,
    StatusChanged,
    event_from_json,
    event_to_json,
)
from node.content.status.survey_result import GlobalPinInfo, PinSurvey, StatusPage
from node.monitoring import watches
from node.monitoring.watches import Watches
from node.tracker.interface import PinInfo, TrackerStatus
from node.work.task import FAILING_AFTER_S
from pinstate import Pin
from raft_over_libp2p import ProposalRefused
from tests.support.long_cases import first_in_ci
from tests.support.node.tracker_rig import OWN, FakeConsensus, cid, pin


class World:
    """One member, which stands in for ``Consensus.raft`` and for ``ClusterStatus``."""

    def __init__(self) -> None:
        self.consensus = FakeConsensus(raft=self)
        self.directory = SimpleNamespace(with_names=str, unnamed=list)
        self.watches = Watches(self.consensus, self, self.directory)
        self.unfinished: dict[bytes, TrackerStatus] = {}
        self.applied_index = self.consensus.history().opened_index
        self.questions = 0
        self.answer_s = 0.0
        self._leader, self._members = "a", (str(OWN),)
        self._changed = trio.Event()

    def elect(self, leader: str | None, *members: str) -> None:
        self._leader, self._members = leader, members or self._members
        self._changed.set()
        self._changed = trio.Event()

    @property
    def replay(self) -> SimpleNamespace:
        return SimpleNamespace(is_over=self.applied_index >= self.consensus.history().opened_index)

    def leader(self) -> str | None:
        return self._leader

    def configuration(self) -> SimpleNamespace:
        return SimpleNamespace(ids=self._members)

    async def changed(self) -> None:
        await self._changed.wait()

    def find(self, cid: bytes) -> Pin | None:
        return self.consensus.pins.get(cid)

    async def status(self, cid: bytes) -> GlobalPinInfo:
        self.questions += 1
        found = self.find(cid)
        status = self.unfinished.get(cid, TrackerStatus.PINNED if found else TrackerStatus.UNPINNED)
        await trio.sleep(self.answer_s)
        info = PinInfo(cid=cid, status=status, since=0, peer=OWN)
        return GlobalPinInfo(cid, found or Pin(), {OWN: info})

    async def status_all(self, wanted: TrackerStatus, *, most: int) -> PinSurvey:
        for each in [key for key, status in self.unfinished.items() if status & wanted][:most]:
            yield None, StatusPage([await self.status(each)])


@asynccontextmanager
async def running() -> AsyncIterator[World]:
    world = World()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(world.watches.run)
        yield world
        nursery.cancel_scope.cancel()


async def read(watch, for_s: float = 100) -> list:
    events = []
    with trio.move_on_after(for_s):
        async for event in watch:
            events.append(event)
    return events


def statuses(events: list) -> list[str]:
    changes = (event for event in events if isinstance(event, StatusChanged))
    return [change.status.peers[str(OWN)].status for change in changes]


async def test_watch_follows_a_pin_until_it_is_stored_and_then_asks_no_more(autojump_clock) -> None:
    async with running() as world:
        watch, added = world.watches.open(), pin(1)
        world.unfinished[cid(1)] = TrackerStatus.PINNING
        world.consensus.pin(added)
        events = await read(watch)
        world.unfinished.clear()
        events += await read(watch)
        asked = world.questions

        assert [LeaderChanged("a"), MembersChanged((str(OWN),)), PinAdded(added)] == events[:3]
        assert ["pinning", "pinned"] == statuses(events)
        assert ([], asked) == (await read(watch), world.questions)
        assert events == [event_from_json(*event_to_json(event)) for event in events]


async def test_watch_finds_a_pin_that_failed_before_it_began(autojump_clock) -> None:
    async with running() as world:
        world.consensus.pin(pin(1))
        world.unfinished[cid(1)] = TrackerStatus.PIN_ERROR

        assert ["pin_error"] == statuses(await read(world.watches.open()))


@pytest.mark.parametrize(("answer_s", "name"), [(0.5, "new"), (60, "b")])
async def test_watch_waits_briefly_for_the_name_of_a_new_leader(
    autojump_clock, answer_s: float, name: str
) -> None:
    names = {str(OWN): "own"}

    async def learn_names(_peers: object) -> None:
        await trio.sleep(answer_s)
        names["b"] = "new"

    async with running() as world:
        watch = world.watches.open()
        await read(watch)
        world.directory.with_names = lambda peer: names.get(peer, peer)
        world.directory.unnamed = lambda: list({"b"} - names.keys())
        world.directory.learn_names = learn_names
        world.elect("b", str(OWN), "b")
        events = await read(watch, for_s=watches.NAME_WAIT_S + 0.1)

    leader, members = (event_from_json(*event_to_json(event)) for event in events)
    assert (name, {str(OWN): "own", "b": name}) == (leader.name, members.names)


async def test_watch_of_a_removed_peer_says_that_it_misses_events(autojump_clock) -> None:
    async with running() as world:
        earlier = world.watches.open()
        world.elect(None, "b")

        for watch in (earlier, world.watches.open()):
            assert "not a member" in (await read(watch))[-1].reason


async def test_entries_that_are_applied_again_after_a_restart_are_a_gap(autojump_clock) -> None:
    async with running() as world:
        world.applied_index -= 2
        watch, new = world.watches.open(), pin(2)
        for apply in (world.consensus.pin, world.consensus.unpin):
            world.applied_index += 1
            apply(pin(1))
            await trio.sleep(1)
        world.consensus.pin(new)
        events = await read(watch)

    assert [EventsMissed, EventsMissed] == list(map(type, events[2:4]))
    assert PinAdded(new) == events[4]


async def test_old_entries_without_pins_are_no_gap(autojump_clock) -> None:
    async with running() as world:
        world.applied_index -= 1
        watch, new = world.watches.open(), pin(1)
        await trio.sleep(1)
        world.applied_index += 1
        world.elect("a")
        await trio.sleep(1)
        world.consensus.pin(new)

        assert PinAdded(new) == (await read(watch))[2]


async def test_dropped_watch_causes_no_work(autojump_clock) -> None:
    async with running() as world:
        world.unfinished[cid(1)] = TrackerStatus.PIN_ERROR
        await read(world.watches.open())
        await trio.sleep(2)
        asked = world.questions
        world.consensus.pin(pin(2))
        await trio.sleep(100)

        assert asked == world.questions


async def test_watches_are_limited_and_end_with_the_peer(autojump_clock) -> None:
    async with running() as world:
        opened = [world.watches.open() for _ in range(watches.MAX_WATCHES)]
        with pytest.raises(ProposalRefused, match="open watches"):
            world.watches.open()
        await trio.sleep(1)

    assert 2 == len([event async for event in opened[0]])
    with pytest.raises(ProposalRefused, match="stopped"):
        world.watches.open()


async def test_watch_says_that_it_cannot_follow_all_statuses(autojump_clock, monkeypatch) -> None:
    monkeypatch.setattr(watches, "MAX_FOLLOWED_PINS", 2)
    async with running() as world:
        watch = world.watches.open()
        world.consensus.pin(*map(pin, range(5)))
        kinds = [type(event) for event in await read(watch)]

    assert (5, 2, 1) == tuple(map(kinds.count, (PinAdded, StatusChanged, EventsMissed)))


class Mirror:
    """A program that keeps a copy of the pinset, and reads it again after ``EventsMissed``."""

    def __init__(self, world: World) -> None:
        self.world, self.watch = world, world.watches.open()
        self.cids = self._read_again()
        self.last: dict[type, object] = {}

    def _read_again(self) -> set[str]:
        return {each.cid_text for each in self.world.consensus.pins.list()}

    async def catch_up(self, for_s: float) -> None:
        with trio.move_on_after(for_s):
            async for event in self.watch:
                self.last[type(event)] = event
                match event:
                    case PinAdded(added):
                        self.cids.add(added.cid_text)
                    case PinRemoved(removed):
                        self.cids.discard(removed)
                    case EventsMissed():
                        self.cids = self._read_again()


@pytest.mark.parametrize("seed", first_in_ci(10, range(30)))
async def test_copy_that_follows_a_watch_ends_equal_to_the_peer(
    autojump_clock, monkeypatch, seed: int
) -> None:
    rng = Random(seed)
    monkeypatch.setattr(watches, "MAX_WAITING_EVENTS", rng.choice([6, 20, 1000]))
    async with running() as world:
        consensus, mirrors = world.consensus, []
        world.answer_s = rng.choice([0, 0.5])

        def install_snapshot() -> None:
            consensus.pins = type(consensus.pins)(map(pin, rng.sample(range(8), 3)))
            consensus.apply(None)

        steps = [
            *[lambda: consensus.pin(pin(rng.randrange(8)))] * 4,
            *[lambda: consensus.unpin(pin(rng.randrange(8)))] * 3,
            lambda: world.elect(rng.choice(["a", "b", None]), str(OWN), *"bc"[: rng.randint(0, 2)]),
            lambda: mirrors.append(Mirror(world)),
            lambda: mirrors and mirrors.pop(0).watch.close(),
            install_snapshot,
        ]
        for _ in range(80):
            rng.choice(steps)()
            if rng.random() < 0.4:
                await (rng.choice(mirrors).catch_up if mirrors else trio.sleep)(rng.random())
        mirrors.append(Mirror(world))
        consensus.unpin(pin(0))
        for mirror in mirrors:
            await mirror.catch_up(5)

            assert {each.cid_text for each in consensus.pins.list()} == mirror.cids
            assert world.leader() == mirror.last[LeaderChanged].peer_id
            assert world.configuration().ids == mirror.last[MembersChanged].peer_ids


@pytest.mark.slow
async def test_failed_questions_are_recorded_until_the_last_watch_ends(autojump_clock) -> None:
    async with running() as world:
        world.unfinished[cid(1)] = TrackerStatus.PINNING
        watch, tasks = world.watches.open(), world.watches.tasks
        await trio.sleep(1)
        with patch.object(world, "status", side_effect=ProposalRefused("out of order")):
            await trio.sleep(3 * FAILING_AFTER_S)
            assert [(t.is_failing, t.last_error) for t in tasks] == [(True, "out of order")] * 2

            watch.close()
            await trio.sleep(watches.SURVEY_EVERY_S + 2)
            assert not any(task.is_failing for task in tasks)
