"""``Raft[Op, Result]`` with an application's own types for operations and results."""

import random
from collections.abc import Sequence

import pytest

from raft_over_libp2p.errors import LocalProtocolError, ProposalRefused
from raft_over_libp2p.limits import MAX_ENTRY_DATA_BYTES
from raft_over_libp2p.raft.raft import Raft
from raft_over_libp2p.raft.request_ids import RequestID
from raft_over_libp2p.raft.state_machine import DecodingFSM, apply_batch
from raft_over_libp2p.storage.data_folder import DataFolder
from raft_over_libp2p.transport.memory import MemoryNetwork
from raft_over_libp2p.types import Configuration, Index, LogEntry
from raft_over_libp2p.wire.configuration import GoConfigurationCodec
from tests.unit.raft_over_libp2p.raft.sums import ENTRIES, N1, Decimal, Sum, disk, single


class AsBytes:
    """Encodes operations in a form that ``Decimal`` cannot decode."""

    def encode(self, op: int) -> bytes:
        return b"not a number"

    def decode(self, data: bytes) -> int:
        return 0


async def test_an_operation_gives_the_state_machines_result(autojump_clock) -> None:
    async with single(Sum(), disk()) as raft:
        assert 5 == await raft.apply(5, timeout_s=5)


async def test_operations_given_together_give_their_results_in_order(autojump_clock) -> None:
    async with single(Sum(), disk()) as raft:
        assert [1, 3, 6] == await raft.apply_many([1, 2, 3], timeout_s=5)


async def test_a_state_machine_is_brought_up_to_date_from_snapshot_and_log(
    autojump_clock,
) -> None:
    fs = disk()
    async with single(Sum(), fs) as raft:
        await raft.apply(5, timeout_s=5)
        await raft.snapshot(timeout_s=5)
        await raft.apply(6, timeout_s=5)
    machine = Sum()

    async with single(machine, fs) as raft:
        await raft.barrier(timeout_s=5)

        assert 11 == machine.total


async def test_what_the_codec_cannot_encode_is_not_proposed(autojump_clock) -> None:
    class Refusing(Decimal):
        def encode(self, op: int) -> bytes:
            raise ValueError(op)

    async with single(Sum(), disk(), Refusing()) as raft:
        last = raft.status().core.last_index

        with pytest.raises(ValueError, match="7"):
            await raft.apply(7, timeout_s=5)

        assert last == raft.status().core.last_index


class AsText(Decimal):
    """A faulty codec. It encodes 13 as text, and 14 in a form that it cannot decode."""

    def encode(self, op: int) -> bytes:
        return {13: "13", 14: b"fourteen"}.get(op, super().encode(op))  # type: ignore[return-value]


@pytest.mark.parametrize(("op", "why"), [(13, "must be bytes, not str"), (14, "cannot decode")])
async def test_what_a_codec_encodes_wrongly_is_refused_and_other_callers_do_not_notice(
    op: int, why: str, autojump_clock
) -> None:
    async with single(Sum(), disk(), AsText()) as raft:
        for call in (
            lambda: raft.apply(op, timeout_s=5),
            lambda: raft.apply_many([1, op], timeout_s=5),
            lambda: raft.apply_once(op, RequestID(bytes(16), Index(0)), timeout_s=5),
        ):
            with pytest.raises(LocalProtocolError, match=why):
                await call()

        assert 5 == await raft.apply(5, timeout_s=5)


async def test_an_operation_over_the_size_limit_is_refused_without_decoding_it(
    autojump_clock,
) -> None:
    class Large(Decimal):
        def encode(self, op: int) -> bytes:
            return bytes(MAX_ENTRY_DATA_BYTES + 1)

        def decode(self, data: bytes) -> int:
            raise AssertionError("decoded")

    async with single(Sum(), disk(), Large()) as raft:
        with pytest.raises(ProposalRefused, match="exceeds the limit"):
            await raft.apply(1, timeout_s=5)


async def test_extensions_that_are_not_bytes_are_refused_and_other_callers_do_not_notice(
    autojump_clock,
) -> None:
    async with single(Sum(), disk()) as raft:
        with pytest.raises(LocalProtocolError, match="extensions must be bytes, not str"):
            await raft.apply(1, timeout_s=5, extensions="abc")  # type: ignore[arg-type]

        assert 5 == await raft.apply(5, timeout_s=5)


async def test_an_entry_that_does_not_decode_stops_the_server_and_names_it(
    autojump_clock,
) -> None:
    fs = disk()
    async with single(Sum(), fs, AsBytes()) as raft:
        await raft.apply(1, timeout_s=5)

    with pytest.raises(LocalProtocolError, match=r"cannot decode entry 3 of term 2 \(12 bytes\)"):
        async with single(Sum(), fs) as raft:
            await raft.barrier(timeout_s=5)


class Picky(Sum):
    """Raises an exception for 13."""

    def apply(self, op: int, now_s: float) -> int:
        if op == 13:
            raise KeyError(op)
        return super().apply(op, now_s)


async def test_an_operation_that_cannot_be_applied_is_named_at_each_start_until_it_can(
    autojump_clock,
) -> None:
    fs = disk()

    async def start(machine: Sum, ops: Sequence[int] = ()) -> int:
        async with single(machine, fs) as raft:
            await raft.apply_many(ops, timeout_s=5)
            await raft.barrier(timeout_s=5)
            return machine.total

    poisoned = r"KeyError\(13\) for entry 5 of term 2 \(2 bytes\), 13\. Every"
    with pytest.raises(LocalProtocolError, match=poisoned):
        await start(Picky(), [1, 2, 13, 4])
    with pytest.raises(LocalProtocolError, match=poisoned):
        await start(Picky())

    assert 20 == await start(Sum())


def test_fsm_with_too_few_results_stops_the_server() -> None:
    class Forgetful(Sum):
        def apply(self, entries: Sequence[LogEntry]) -> list[int]:
            return []

    with pytest.raises(LocalProtocolError, match="0 results for 3 operations"):
        apply_batch(Forgetful(), ENTRIES)


def test_error_of_an_fsm_names_the_entry_that_it_read_last() -> None:
    class Parsing(Sum):
        def apply(self, entries: Sequence[LogEntry]) -> list[int]:
            return [int(entry.data) for entry in entries]

    with pytest.raises(LocalProtocolError, match=r"entry 4 of term 2 .* of entries 3 to 5"):
        apply_batch(Parsing(), ENTRIES)


@pytest.mark.parametrize("has_snapshot", [False, True])
@pytest.mark.parametrize(("next_clock_s", "expected_s"), [(500, 1000), (1500, 1500)])
async def test_time_of_operations_is_the_leaders_and_never_decreases(
    autojump_clock, has_snapshot: bool, next_clock_s: int, expected_s: int
) -> None:
    fs, machine = disk(), Sum()
    async with single(Sum(), fs, clock_s=1000) as raft:
        await raft.apply(1)
        if has_snapshot:
            await raft.snapshot()

    async with single(machine, fs, clock_s=next_clock_s) as raft:
        await raft.apply(1)

    assert expected_s == machine.now_s


def test_snapshot_of_an_earlier_version_without_a_time_is_decoded() -> None:
    assert (0, 42) == DecodingFSM(Sum()).decode_snapshot([b"4", b"2"])


async def test_an_fsm_sees_whole_entries(autojump_clock) -> None:
    seen: list[LogEntry] = []

    class Entries(Sum):
        def apply(self, entries: Sequence[LogEntry]) -> list[int]:
            seen.extend(entries)
            return [entry.index for entry in entries]

    with DataFolder.open("/peer/raft", N1, fs=disk(), segment_bytes=65536) as folder:
        folder.bootstrap(Configuration.of_voters(N1), GoConfigurationCodec())
        async with Raft.open_fsm(
            folder=folder,
            transport=MemoryNetwork().transport(N1),
            fsm=Entries(),
            rng=random.Random(1),
            sync_inline=True,
        ) as raft:
            await raft.wait_for_leader(timeout_s=10)

            index = await raft.apply(b"op", timeout_s=5, extensions=b"beside")

    assert [(index, b"op", b"beside")] == [(e.index, e.data, e.extensions) for e in seen]
