"""Decides when a pin in a list keeps its date, or gets an earlier one back.

The timestamp is the date by which users tell the pins of one name apart. It is also the pin's version.
Invariants:

1. One timestamp stands for one mode. A holder reports only the timestamp and the allocations
   (``copy_rules``), so its direct copy would otherwise count for a recursive pin.
2. A name's new expiry renews the timestamp. ``check --merge`` could otherwise bring back the earlier one.
3. A named holder renews the timestamp. A former holder would otherwise take the write for a repair, and
   might take the pin back (``absences``). The ``allocations`` of an export name nobody. Its import would
   otherwise turn each old version that has moved since into the newest one.
4. A list's own date counts only for an absent pin. So no list makes a stored pin seem older.
5. No restored date is in the future. Every later version would seem older.
6. Equal timestamps do not mean equal factors or holders. A conditional write and ``drain_verification``
   compare whole pins. ``absences`` and ``check`` compare the factors, and ``copy_rules`` the allocations.
   A Go member that lags is not compared, and its copy does not end a move (``member_lag``).
7. No timestamp tells when a move began. Each member takes that time from its own clock when it sees the
   write, so an old date makes no old verification count.
8. A list that gives a name a later date than the pin's renews the timestamp. A search with ``since`` would
   otherwise miss that name (``date_order``).
9. A pin that is left with one name gets that name's date, because it has no record to keep it in. An old
   version would otherwise seem new. Only this can give a stored pin an earlier date. The pin may have become
   recursive since that date, but only for a name that is gone.

Each "now" is that of ``PinClock``, so one wrong clock does not reorder the versions. A reader that compares
a timestamp with the present time must use that clock, too.

The other readers take the timestamp for an age, and treat such a pin like an old one that has moved. It gets
no priority (``scheduler``), its missing copies count at once (``tally``), a new member waits for it
(``peer_restore``), and ``scrub`` suspects it by the time of its fetch. ``expiry`` and ``shards`` read only
the timestamps of sharded pins, which no list can write. A list removes the mark of ``replaced_pins``.
"""

from node.api.pin_names import has_record, names_of, seen_as, without_name
from pinstate.pin import NANOSECONDS_PER_S, Pin


def date_of(new: Pin, stored: Pin | None, listed: Pin | None, now_ns: int) -> int:
    """Return the timestamp for ``new``, which has its holders, and replaces ``stored``.

    ``listed`` is the pin as its list describes it. Without a list, every write renews the date.
    """
    if stored and stored.mode != new.mode:
        # A holder reports whole seconds, so the two modes must not share one.
        return max(now_ns, (stored.timestamp or 0) + NANOSECONDS_PER_S)
    if listed is None:
        return now_ns
    earlier = stored or listed
    if not has_record(new):
        earlier = seen_as(earlier, new.name)
    date_ns = earlier.timestamp or 0
    if stored:
        is_moved = set(new.user_allocations or ())
    else:
        is_moved = set(new.user_allocations or ()).difference(listed.allocations or ())
        date_ns = min(date_ns, now_ns)
    is_same = earlier.mode == new.mode and _expiry_s(earlier) == _expiry_s(new)
    if has_record(new):
        is_same &= all(n.date_s * NANOSECONDS_PER_S <= date_ns for n in names_of(new).values())
    return date_ns if is_same and not is_moved and date_ns >= NANOSECONDS_PER_S else now_ns


def after_removal(stored: Pin, name: str, reached_ns: int) -> Pin | None:
    """Return the result of ``without_name`` with its timestamp. No other name gets a new date."""
    new = without_name(stored, name, reached_ns)
    if new is None or has_record(new):
        return new
    return new.replace(timestamp=seen_as(stored, new.name).timestamp)


def _expiry_s(pin: Pin) -> int:
    return (pin.expire_at or 0) // NANOSECONDS_PER_S
