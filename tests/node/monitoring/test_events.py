from __future__ import annotations

import logging

import pytest

from node import limits
from node.monitoring.events import Event, Events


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
