"""Comparing this peer's pinset with that of a Python or Go peer."""

from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import aclosing, asynccontextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from types import SimpleNamespace

import pytest

from keys.peer_id import PeerID
from node.consensus.services import member_streams
from node.content.status.pinset_check import PinsetCheck
from node.rpc.errors import CallOutcomeUnknown, RemoteError
from node.rpc.pin_status import encode_pin_info
from node.rpc.wire import ErrorType, ServiceID
from node.tracker.interface import PinInfo, TrackerStatus
from pinstate.cid import parse_cid, raw_sha256_cid
from pinstate.pin import Pin
from pinstate.state import PinState
from raft_over_libp2p.errors import NotReady, ProposalRefused, StorageError
from tests.support.node.fakes import CID_ABSENT, CID_V0, CID_V1, B, C, FakeConsensus
from tests.support.node.watched_pins import WatchedPins, numbered_pins, traced_peak

PEER = PeerID.parse(B)
PIN, OTHER, THIRD = (
    Pin.of(parse_cid(cid), name="n", timestamp=1_797_000_000_123_456_789, metadata={"k": "v"})
    for cid in (CID_V0, CID_V1, CID_ABSENT)
)

Serve = Callable[[PeerID, AsyncIterator[bytes]], AsyncIterator[bytes]]


class FakeClient:
    """Calls the streaming methods of one peer directly."""

    def __init__(self, methods: dict[str, Serve]) -> None:
        self.methods = methods

    @asynccontextmanager
    async def stream(
        self, peer: PeerID, service_id: ServiceID, arguments: Sequence[bytes], *, timeout_s: float
    ):
        async def given() -> AsyncIterator[bytes]:
            for argument in arguments:
                yield argument

        async def missing() -> AsyncIterator[bytes]:
            raise RemoteError("rpc: can't find method Pinset", ErrorType.SERVER)
            yield b""

        method = self.methods.get(str(service_id))
        sent = given()
        replies = missing() if method is None else method(peer, sent)
        async with aclosing(sent), aclosing(replies):
            yield replies


async def compare_with(client: FakeClient, consensus: FakeConsensus) -> SimpleNamespace:
    with TemporaryDirectory() as folder:
        async with PinsetCheck(consensus, client, Path(folder)).compare(PEER) as result:
            differences = [each async for page in result.differences() for each in page]
    return SimpleNamespace(count=result.count, fields=result.fields, differences=differences)


async def test_member_first_applies_what_the_comparing_peer_has_applied() -> None:
    other = FakeConsensus()
    client = FakeClient(member_streams(other))

    await compare_with(client, FakeConsensus(applied=41))

    assert [41] == other.awaited


async def test_member_that_lags_sends_no_pins() -> None:
    async def wait_applied(index: int, *, timeout_s: float) -> None:
        raise ProposalRefused(f"entry {index} was not applied")

    client = FakeClient(
        member_streams(SimpleNamespace(raft=SimpleNamespace(wait_applied=wait_applied)))
    )

    with pytest.raises(ProposalRefused, match="it lags: entry 41"):
        await compare_with(client, FakeConsensus(applied=41))


async def test_go_member_that_lags_is_not_compared(autojump_clock, tmp_path: Path) -> None:
    check = PinsetCheck(FakeConsensus(applied=41), FakeClient({}), tmp_path)

    with pytest.raises(NotReady, match="it lags"):
        async with check.compare(PeerID.parse(C)):
            pass


async def compare_with_python_peer(here: Sequence[Pin], there: Sequence[Pin]) -> SimpleNamespace:
    client = FakeClient(member_streams(FakeConsensus(PinState(there))))
    return await compare_with(client, FakeConsensus(PinState(here)))


async def compare_with_go_peer(here: Sequence[Pin], there: Sequence[Pin]) -> SimpleNamespace:
    async def status_all(_: PeerID, arguments: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        assert [b"\0"] == [argument async for argument in arguments]
        for pin in there:
            info = PinInfo(cid=pin.cid, status=TrackerStatus.PINNED, since=0, peer=PEER, pin=pin)
            yield encode_pin_info(info)

    client = FakeClient({"PinTracker.StatusAll": status_all})
    return await compare_with(client, FakeConsensus(PinState(here)))


@pytest.mark.parametrize("compare", [compare_with_python_peer, compare_with_go_peer])
async def test_equal_pinsets_have_no_differences(compare) -> None:
    result = await compare([PIN, OTHER], [OTHER, PIN])

    assert (0, []) == (result.count, result.differences)


@pytest.mark.parametrize("compare", [compare_with_python_peer, compare_with_go_peer])
async def test_fields_that_differ_are_named(compare) -> None:
    (found,) = (await compare([PIN], [PIN.replace(name="x", metadata=None)])).differences

    assert ("name", "metadata") == tuple(sorted(found.fields, reverse=True))
    assert ("n", "x") == (found.here.name, found.there.name)


@pytest.mark.parametrize("compare", [compare_with_python_peer, compare_with_go_peer])
async def test_pins_that_only_one_peer_has_are_differences(compare) -> None:
    found = (await compare([PIN, OTHER], [OTHER, THIRD])).differences

    assert {(None, THIRD.cid), (PIN.cid, None)} == {
        (d.here and d.here.cid, d.there and d.there.cid) for d in found
    }


async def test_expiry_is_compared_only_with_python_peers() -> None:
    leaked = PIN.replace(expire_at=1_900_000_000_000_000_000)

    python = await compare_with_python_peer([PIN], [leaked])
    go = await compare_with_go_peer([PIN], [leaked])

    assert ("expire_at",) == python.differences[0].fields
    assert 0 == go.count
    assert "expire_at" not in go.fields


@pytest.mark.slow
@pytest.mark.parametrize("compare", [compare_with_python_peer, compare_with_go_peer])
async def test_differences_of_many_pages_are_all_listed(compare) -> None:
    pins = [PIN.replace(cid=raw_sha256_cid(b"%d" % number)) for number in range(700)]
    renamed = [pin.replace(name="x") for pin in pins[500:600]]

    result = await compare(pins[:600], [*pins[150:500], *renamed, *pins[600:]])

    assert 350 == result.count == len(result.differences)
    assert {pin.cid for pin in pins[:150] + pins[500:]} == {
        (each.here or each.there).cid for each in result.differences
    }


@pytest.mark.slow
async def test_memory_does_not_grow_with_the_differences(tmp_path: Path) -> None:
    async def peak_bytes(count: int) -> int:
        there = WatchedPins(numbered_pins(count))
        check = PinsetCheck(
            FakeConsensus(), FakeClient(member_streams(FakeConsensus(there))), tmp_path
        )
        with traced_peak() as peak:
            async with check.compare(PEER) as result:
                assert count == sum([len(page) async for page in result.differences()])
        return peak.size_bytes

    small = await peak_bytes(400)

    assert await peak_bytes(1600) < 1.3 * small


async def test_comparison_fails_if_its_table_cannot_be_written(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr("node.pinset.scratch_tables.MAX_MEMORY_BYTES", 0)
    client = FakeClient(member_streams(FakeConsensus(PinState([PIN]))))

    with pytest.raises(StorageError, match="temporary table"):
        async with PinsetCheck(FakeConsensus(), client, tmp_path / "missing").compare(PEER):
            pass


async def test_malformed_status_of_a_go_peer_is_an_error() -> None:
    async def status_all(*_: object) -> AsyncIterator[bytes]:
        yield b"\xc1"

    client = FakeClient({"PinTracker.StatusAll": status_all})
    with pytest.raises(CallOutcomeUnknown, match="malformed status"):
        await compare_with(client, FakeConsensus())
