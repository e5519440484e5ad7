"""The pinset holds exactly the pin that ``Pin.of`` has returned."""

import inspect
import tempfile
from datetime import UTC, timedelta
from pathlib import Path

import pytest
import trio
from hypothesis import given, settings
from hypothesis import strategies as st
from trio.testing import MockClock

from pinstate import Pin, PinMode, PinState, raw_sha256_cid
from pinstate.cid import cid_text
from pinstate.log_op import LogOp, OpCodec
from pinstate.pin_fields import LAST_LISTED_NS, ZERO_TIME_UNIX_S
from tests.support.node.world import PEERS, a_world

CIDS = st.binary(max_size=8).map(raw_sha256_cid)
FACTORS = st.integers(-(2**31) + 1, 2**31 - 1)
EDGES = st.sampled_from([0, ZERO_TIME_UNIX_S * 10**9, LAST_LISTED_NS])
TIMES = st.none() | st.integers() | st.builds(int.__add__, EDGES, st.integers(-(10**9), 10**9))
ARGUMENTS = {
    "name": st.text(),
    "mode": st.sampled_from(PinMode),
    "replication_factor_min": FACTORS,
    "replication_factor_max": FACTORS,
    "allocations": st.lists(st.sampled_from([PEERS[0], str(PEERS[1]), PEERS[2].multihash])),
    "timestamp": TIMES,
    "expire_at": TIMES.filter(lambda time_ns: not 0 < (time_ns or 0) < 10**17)
    | st.timedeltas(timedelta(days=-1), timedelta(days=4_000_000))
    | st.datetimes(timezones=st.just(UTC)).filter(lambda time: not 1970 <= time.year <= 1973),
    "metadata": st.none() | st.dictionaries(st.text(), st.text(), max_size=3),
}
PINS = st.builds(
    lambda cid, options: Pin.of(cid, **options),
    CIDS | CIDS.map(cid_text) | st.just("QmUNLLsPACCz1vLxQVkXqqLX5R1X345qqfHbsf67hvA3Nn"),
    st.fixed_dictionaries({}, optional=ARGUMENTS),
)


def test_every_argument_of_pin_of_has_a_strategy() -> None:
    assert {"cid", *ARGUMENTS} == set(inspect.signature(Pin.of).parameters)


@given(PINS)
def test_pin_equals_itself_after_a_log_entry_and_in_a_first_state(pin: Pin) -> None:
    codec = OpCodec()
    applied = PinState().apply([codec.decode(codec.encode(LogOp.pin(pin)))])

    assert pin == applied.get(pin.cid) == PinState([pin]).get(pin.cid)


@pytest.mark.parametrize("has_database", [False, True])
@settings(max_examples=10)
@given(pins=st.lists(PINS, min_size=2, max_size=20, unique_by=lambda pin: pin.cid))
def test_committed_pin_equals_itself_also_after_a_snapshot_and_a_restart(
    has_database: bool, pins: list[Pin]
) -> None:
    async def commit_and_restart(database: Path | None) -> None:
        async with a_world() as world:
            async with world.peer(PEERS[0], [], database=database) as member:
                for pin in pins:
                    await member.log_pin(pin)
                    assert pin == member.state().get(pin.cid)
                await member.raft.snapshot()
            async with world.peer(PEERS[0], [], database=database) as member:
                await member.ready(timeout_s=30)
                assert pins == [member.state().get(pin.cid) for pin in pins]

    with tempfile.TemporaryDirectory() as folder:
        database = Path(folder) if has_database else None
        trio.run(commit_and_restart, database, clock=MockClock(autojump_threshold=0))
