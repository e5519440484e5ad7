"""``check_state_machine`` and ``check_codec`` detect each violation of their contracts."""

import gc
import itertools
import json
import logging
import random
import time
import uuid
from collections.abc import Callable, Iterable, Iterator
from datetime import datetime

import pytest

from raft_over_libp2p.limits import MAX_ENTRY_DATA_BYTES
from raft_over_libp2p.raft.state_machine import BytesCodec
from raft_over_libp2p.testing import ContractBroken, check_codec, check_state_machine
from tests.support.raft.counting import OPS, Add, AddCodec, Counters


@pytest.mark.slow
@pytest.mark.parametrize("codec", [AddCodec(), None])
def test_a_state_machine_that_keeps_its_contract_passes(codec: AddCodec | None) -> None:
    check_state_machine(Counters, OPS, codec=codec)


def test_a_state_machine_without_operations_passes() -> None:
    check_state_machine(Counters, [], in_other_processes=False)


def test_a_codec_of_bytes_passes() -> None:
    check_codec(BytesCodec(), [b"", b"a", bytes(1000)])


def found(make: type[Counters], what: str) -> None:
    with pytest.raises(ContractBroken, match=what):
        check_state_machine(make, OPS, in_other_processes=False)


def test_contract_check_finds_nondeterministic_results() -> None:
    outside = itertools.count()

    class Dicey(Counters):
        def apply(self, op: Add, now_s: float) -> int | None:
            return next(outside)

    found(Dicey, "the same operations returned different results")


def test_contract_check_finds_a_nondeterministic_state() -> None:
    outside = itertools.count()

    class Dicey(Counters):
        def apply(self, op: Add, now_s: float) -> None:
            self.counts["when"] = next(outside)

    found(Dicey, "the same operations led to a different state")


@pytest.mark.parametrize(
    ("read", "name"),
    [
        (time.time, "time.time"),
        (time.monotonic_ns, "time.monotonic_ns"),
        (datetime.now, "datetime.now"),
        (lambda: random.randrange(5), "random"),
        (uuid.uuid4, "posix.urandom"),
    ],
)
def test_contract_check_finds_external_input_that_has_no_effect_in_the_test(
    read: Callable[[], object], name: str
) -> None:
    class Reading(Counters):
        def apply(self, op: Add, now_s: float) -> None:
            read()

    found(Reading, f"apply called {name} at .*test_state_machine_contract.py")


@pytest.mark.slow
def test_contract_check_ignores_a_clock_that_a_garbage_collection_reads() -> None:
    class Allocating(Counters):
        def apply(self, op: Add, now_s: float) -> int:
            return len([[] for _ in range(2 * gc.get_threshold()[0])])

    gc.callbacks.append(timer := lambda _phase, _info: time.perf_counter())
    try:
        check_state_machine(Allocating, OPS, in_other_processes=False)
    finally:
        gc.callbacks.remove(timer)


def test_contract_check_allows_logging_and_seeded_generators() -> None:
    class Seeded(Counters):
        def apply(self, op: Add, now_s: float) -> int:
            logging.getLogger(__name__).warning("applying %s", op)
            return random.Random(op.amount).randrange(5)

    check_state_machine(Seeded, OPS, in_other_processes=False)


class AnyOfASet(Counters):
    def apply(self, op: Add, now_s: float) -> int:
        super().apply(op, now_s)
        return self.counts[set(self.counts).pop()]


@pytest.mark.slow
def test_contract_check_finds_dependence_on_string_hashes() -> None:
    with pytest.raises(ContractBroken, match="different string hashes"):
        check_state_machine(AnyOfASet, OPS)


@pytest.mark.slow
def test_contract_check_warns_if_other_processes_cannot_create_the_state_machine() -> None:
    class Local(Counters):
        pass

    with pytest.warns(UserWarning, match="string hashing was not checked"):
        check_state_machine(Local, OPS)


def test_contract_check_finds_dependence_on_a_dict_order_that_the_snapshot_loses() -> None:
    class Oldest(Counters):
        def apply(self, op: Add, now_s: float) -> int:
            super().apply(op, now_s)
            return next(iter(self.counts.values()))

    with pytest.raises(ContractBroken, match="the order of a dict"):
        check_state_machine(Oldest, OPS[::-1], in_other_processes=False)


def test_contract_check_finds_an_incomplete_snapshot() -> None:
    class Leaky(Counters):
        """Its results depend on the number of refused operations, which its snapshot lacks."""

        refused = 0

        def apply(self, op: Add, now_s: float) -> int:
            self.refused += super().apply(op, now_s) is None
            return self.refused

    found(Leaky, "the restored state returned different results")


def test_contract_check_finds_an_adopt_that_merges() -> None:
    class Merging(Counters):
        def adopt(self, image: dict[str, int]) -> None:
            self.counts.update(image)

    found(Merging, "the adopted state differs")


def test_contract_check_finds_a_restore_that_changes_the_state() -> None:
    class Hasty(Counters):
        def decode_snapshot(self, chunks: Iterable[bytes]) -> dict[str, int]:
            self.counts = super().decode_snapshot(chunks)
            return self.counts

    found(Hasty, "restore changed the state")


def test_contract_check_finds_a_restore_that_depends_on_chunks() -> None:
    class ByChunk(Counters):
        def snapshot(self) -> Iterator[bytes]:
            return iter([json.dumps(pair).encode() for pair in sorted(self.counts.items())])

        def decode_snapshot(self, chunks: Iterable[bytes]) -> dict[str, int]:
            return dict(map(json.loads, chunks))

    found(ByChunk, "accept chunks of other sizes")


def test_contract_check_finds_a_snapshot_that_is_not_isolated() -> None:
    class Live(Counters):
        def snapshot(self) -> Iterator[bytes]:
            yield json.dumps(self.counts, sort_keys=True).encode()

    found(Live, "operations that were applied later")


def test_contract_check_finds_a_restore_that_fails_on_damage() -> None:
    class Trusting(Counters):
        def decode_snapshot(self, chunks: Iterable[bytes]) -> dict[str, int]:
            return {name: count + 0 for name, count in json.loads(b"".join(chunks)).items()}

    found(Trusting, "only raise ValueError")


class TestCodecs:
    def test_codec_check_finds_lost_data(self) -> None:
        class Lossy(AddCodec):
            def decode(self, data: bytes) -> Add:
                return Add(super().decode(data).name, 0)

        with pytest.raises(ContractBroken, match="was decoded as"):
            check_codec(Lossy(), OPS)

    def test_codec_check_finds_an_unstable_encoding(self) -> None:
        numbers = itertools.count()

        class Numbering(AddCodec):
            def encode(self, op: Add) -> bytes:
                return b"%d " % next(numbers) + json.dumps([op.name, op.amount]).encode()

            def decode(self, data: bytes) -> Add:
                return Add(*json.loads(data.split(b" ", 1)[1]))

        with pytest.raises(ContractBroken, match="different bytes"):
            check_codec(Numbering(), OPS)

    def test_codec_check_finds_unexpected_exceptions(self) -> None:
        class Trusting(AddCodec):
            def decode(self, data: bytes) -> Add:
                name, amount = json.loads(data)
                return Add(name, amount)

        with pytest.raises(ContractBroken, match="only raise ValueError"):
            check_codec(Trusting(), [Add("a", 1)], seed=1)

    def test_codec_check_finds_too_large_operations(self) -> None:
        with pytest.raises(ContractBroken, match="more than the limit"):
            check_codec(BytesCodec(), [bytes(MAX_ENTRY_DATA_BYTES + 1)])
