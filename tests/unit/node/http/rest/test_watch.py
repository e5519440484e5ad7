"""``GET /raft/watch`` as a client reads it."""

from types import SimpleNamespace

import pytest
import trio

from node.api.events import LeaderChanged, PinAdded, PinRemoved
from node.http.rest.watch import KEEP_ALIVE_S, WatchHandlers
from node.monitoring.watches import NOT_A_MEMBER, Watch
from raft_over_libp2p import ProposalRefused
from tests.support.node.tracker_rig import pin


def route_of(watches: SimpleNamespace):
    [route] = WatchHandlers(SimpleNamespace(watches=watches)).routes()
    return route


async def test_stream_has_events_and_comments_and_ends_with_the_watch(autojump_clock) -> None:
    watch, sent = Watch([LeaderChanged(None)]), []
    route = route_of(SimpleNamespace(open=lambda: watch, is_member=True))

    async def send(message: dict) -> None:
        sent.append(message.get("body", b""))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(route.app, {"type": "http", "method": "GET"}, None, send)
        await trio.sleep(KEEP_ALIVE_S + 1)
        watch.put(PinAdded(pin(1, origins=(b"\xff",))))
        watch.put(PinRemoved("東\n\nevent: forged"))
        watch.close()

    leader, comment, missed, removed, end = b"".join(sent).decode().split("\n\n")
    assert 'event: leader_changed\ndata: {"peer_id":null,"name":""}' == leader
    assert (":", "") == (comment, end)
    assert missed.startswith('event: events_missed\ndata: {"reason":"a pin cannot be sent')
    assert 'event: pin_removed\ndata: {"cid":"東\\n\\nevent: forged"}' == removed


async def test_removed_peer_ends_its_streams_and_begins_no_new_one(autojump_clock) -> None:
    watches, sent = SimpleNamespace(open=lambda: Watch([NOT_A_MEMBER]), is_member=True), []
    app = route_of(watches).app

    async def send(message: dict) -> None:
        sent.append(message.get("body", b""))

    with trio.fail_after(1):
        await app({"type": "http", "method": "GET"}, None, send)
    assert b"not a member" in b"".join(sent)

    watches.is_member = False
    with pytest.raises(ProposalRefused, match="not a member"):
        await app({"type": "http", "method": "GET"}, None, send)
