"""Which writes keep, restore or renew the date of a pin."""

import pytest

from node.content.placement.copy_rules import has_applied
from node.content.placement.pin_dates import date_of
from node.tracker.interface import PinInfo, TrackerStatus
from pinstate.pin import Pin, PinMode
from tests.support.node.cluster_fakes import OWN

THEN, NOW = 10**18, 2 * 10**18
OLD = Pin(timestamp=THEN, allocations=(b"a",), replication_factor_min=1, replication_factor_max=1)
EVERYWHERE = {"replication_factor_min": -1, "replication_factor_max": -1, "allocations": ()}


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({"replication_factor_max": 2, "allocations": (b"a", b"b")}, THEN),
        (EVERYWHERE, THEN),
        ({"name": "other", "metadata": {"a": "b"}}, THEN),
        ({"mode": PinMode.DIRECT}, NOW),
        ({"expire_at": 2 * NOW}, NOW),
        ({"user_allocations": (b"b",)}, NOW),
    ],
)
def test_only_a_mode_an_expiry_or_a_named_holder_renews_a_listed_date(changes, expected) -> None:
    new = OLD.replace(**changes)

    assert expected == date_of(new, OLD, Pin(timestamp=THEN // 2), NOW)
    assert expected == date_of(new, None, OLD, NOW)
    assert NOW == date_of(new, OLD, None, NOW)


def test_export_from_before_a_move_keeps_the_date() -> None:
    moved = OLD.replace(allocations=(b"b", b"a"))

    assert THEN == date_of(moved, OLD, Pin(allocations=(b"b",)), NOW)
    assert THEN == date_of(OLD, OLD, Pin(allocations=(b"no member",)), NOW)


@pytest.mark.parametrize("timestamp", [None, 0, 1, -THEN, NOW + 1])
def test_missing_or_future_date_becomes_the_time_of_the_import(timestamp) -> None:
    assert NOW == date_of(OLD, None, OLD.replace(timestamp=timestamp), NOW)


def test_member_with_the_old_holders_has_not_applied_a_pin_for_all_members() -> None:
    report = PinInfo(cid=b"", status=TrackerStatus.REMOTE, since=0, peer=OWN, pin=OLD)

    assert not has_applied(report, OLD.replace(**EVERYWHERE))
