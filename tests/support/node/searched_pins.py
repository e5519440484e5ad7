"""A small pinset for the tests of searches."""

from typing import Final

from keys.peer_id import PeerID
from pinstate import Pin, PinState, raw_sha256_cid
from tests.support.node.fakes import A, B

FORMER: Final = "12D3KooWQYhTNQdmr3ArTeUHRYzFg94BKyTkoWBDWez9kSCVe2Xo"
"""A peer that is no member."""
ODD_NAME: Final = "<img src=x onerror=alert(1)>\x1b[2J\x9b\n写真&a=%\u202e"
_FIRST_DAY_S: Final = 1_767_225_600


def pin_on(day: int, name: str, *holders: str, **metadata: str) -> Pin:
    """Return a pin from 0:00 on this day of January 2026. Without ``holders`` it is on all peers."""
    return Pin.of(
        raw_sha256_cid(f"{day} {name}".encode()),
        name=name,
        timestamp=(_FIRST_DAY_S + (day - 1) * 86_400) * 10**9,
        allocations=[PeerID.parse(holder).multihash for holder in holders],
        replication_factor_min=len(holders) or -1,
        replication_factor_max=len(holders) or -1,
        metadata=metadata,
    )


PINS: Final = (
    pin_on(1, "photos/b", A, owner="ann", year="2025"),
    pin_on(2, "Photos/a", A, B, owner="ann"),
    pin_on(3, "photos/c", owner="bob"),
    pin_on(4, "", B),
    pin_on(5, ODD_NAME, A),
)
PINSET: Final = PinState(PINS)
