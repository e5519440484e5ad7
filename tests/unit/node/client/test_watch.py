"""`watch` of the clients: the format of server-sent events, and streams that are lost."""

import threading
from collections.abc import Iterator
from contextlib import closing
from itertools import islice
from types import SimpleNamespace

import pytest

from node import (
    ClusterClient,
    EventsMissed,
    LeaderChanged,
    PinRemoved,
    Unavailable,
    Unsupported,
    limits,
)
from tests.support.node.fake_daemon import Answer, FakeDaemon
from tests.unit.node.client.connecting import Connect

WATCH = "GET /raft/watch"
LEADER = b'event: leader_changed\ndata: {"peer_id": "A"}\n\n'
REMOVED = b'event: pin_removed\ndata: {"cid": "x"}\n\n'


@pytest.fixture(autouse=True)
def _short_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "WATCH_RECONNECT_S", 0.01)


def test_watch_skips_comments_and_events_of_later_releases(
    connect: Connect, daemon: FakeDaemon
) -> None:
    body = b": alive\n\nevent: new\ndata: {}\n\n" + LEADER.replace(b"\n", b"\r\n") + REMOVED
    daemon.answers[WATCH] = Answer([body[start : start + 7] for start in range(0, len(body), 7)])

    with closing(connect(daemon.url).watch()) as events:
        assert [LeaderChanged("A"), PinRemoved("x")] == list(islice(events, 2))


@pytest.mark.parametrize(
    ("end", "said"),
    [
        (REMOVED[:-1], "ended the watch"),
        (b"event: pin_removed\ndata: {}\n\n", "malformed"),
        (b":" * 101, "a line is longer"),
        (b"data: 1\n" * 50, "too large"),
    ],
    ids=["half an event", "malformed", "long line", "many lines"],
)
def test_lost_stream_is_resumed_at_the_next_daemon_after_events_missed(
    connect: Connect, daemon: FakeDaemon, other: FakeDaemon, monkeypatch, end: bytes, said: str
) -> None:
    monkeypatch.setattr(limits, "MAX_CLIENT_ITEM_BYTES", 100)
    daemon.answers[WATCH], other.answers[WATCH] = Answer(LEADER + end), Answer(LEADER)

    with closing(connect(daemon.url, other.url).watch()) as events:
        first, missed = islice(events, 2)
        assert 1 == len(other.requests)  # A program that now reads the pins misses nothing.
        assert LeaderChanged("A") == first == next(events)

    assert isinstance(missed, EventsMissed)
    assert said in missed.reason


def test_stream_has_its_own_limit_for_silence(
    connect: Connect, daemon: FakeDaemon, monkeypatch
) -> None:
    monkeypatch.setattr(limits, "WATCH_SILENCE_S", 0.05)
    is_over = threading.Event()

    def silent() -> Iterator[bytes]:
        is_over.wait(30)
        yield LEADER

    daemon.answers[WATCH] = lambda _: Answer(silent())

    with pytest.raises(Unavailable, match="broke off"):
        next(connect(daemon.url).watch())
    is_over.set()


def test_watch_reconnects_until_its_timeout_if_only_a_go_daemon_is_left(
    daemon: FakeDaemon, other: FakeDaemon, monkeypatch
) -> None:
    pauses: list[float] = []
    clock = SimpleNamespace(monotonic=lambda: 20.0 * len(pauses), sleep=pauses.append)
    monkeypatch.setattr("node.client.transport.time", clock)
    daemon.answers[WATCH] = Answer(LEADER)

    with ClusterClient(other.url, daemon.url, timeout_s=60) as client:
        events = client.watch()
        next(events)
        daemon.answers[WATCH] = Answer(b"", 502)
        with pytest.raises(Unavailable, match="no daemon serves the watch"):
            next(events)

    assert 3 == len(pauses)


def test_watch_at_an_earlier_release_is_unsupported(connect: Connect, daemon: FakeDaemon) -> None:
    daemon.answers[WATCH] = Answer(b'{"message": "not found", "outcome": "not-done"}', 404)

    with pytest.raises(Unsupported, match="of an earlier release"):
        next(connect(daemon.url).watch())
