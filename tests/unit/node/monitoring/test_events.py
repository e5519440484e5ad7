import logging
from types import SimpleNamespace

import pytest
import trio

from keys.peer_id import PeerID
from node import limits
from node.monitoring.events import NAME_WAIT_S, Event, Events
from node.peers.directory import Directory
from node.rpc.peer_description import PeerDescription, encode_description
from tests.support.node.fakes import A, B, C


def test_events_keep_the_latest_ones_newest_last() -> None:
    ticks = iter(range(1000))
    events = Events(clock=lambda: next(ticks))

    for number in range(limits.MAX_EVENTS + 1):
        events.add("info", "raft", f"event {number}")

    assert len(events.latest()) == limits.MAX_EVENTS
    assert events.latest()[0] == Event(1, "info", "raft", "event 1")


def test_an_event_is_written_to_the_log_of_its_component(caplog: pytest.LogCaptureFixture) -> None:
    Events().add("warning", "disk", "the disk is full: 100% used")

    assert [("node.disk", logging.WARNING, "the disk is full: 100% used")] == caplog.record_tuples


async def test_log_waits_for_name_of_new_member_and_events_keep_it_after_removal(
    autojump_clock, nursery: trio.Nursery, caplog
) -> None:
    caplog.set_level("INFO")
    members = [PeerID.parse(peer) for peer in (A, B, C)]

    async def call(peer: PeerID, *_: object, **__: object) -> bytes:
        await trio.sleep(0.5 if str(peer) == B else 60)
        return encode_description(PeerDescription(id=str(peer), peername="twin"))

    raft = SimpleNamespace(leader=lambda: None)
    consensus = SimpleNamespace(peer_id=members[0], peers=lambda: members, raft=raft)
    names = Directory(
        consensus, None, SimpleNamespace(call=call), None, peername="twin", version="1"
    )
    events = Events(names)
    await nursery.start(events.run)

    events.add("info", "member", f"{B} was added at /p2p/{B}")
    events.add("info", "member", f"{C} was added")
    await trio.sleep(NAME_WAIT_S + 0.1)
    del members[1]

    expected = [f"twin (...{B[-6:]}) was added at /p2p/{B}", f"...{C[-6:]} was added"]
    assert caplog.messages == expected
    assert [event.text for event in events.latest()] == expected
    names.add_names({C: "told by another member"})
    assert events.latest()[-1].text == "told by another member was added"
