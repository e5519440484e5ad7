"""A snapshot contains no later operation, however lazy its iterator is."""

import inspect
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import chain

import pytest
from rpds import HashTrieMap

from pinstate import OpCodec, PinState
from raft_over_libp2p.oplog import OpFSM
from raft_over_libp2p.raft.state_machine import DecodingFSM, GuardedFSM
from tests.unit.raft_over_libp2p.raft.sums import Sum


@dataclass(frozen=True)
class Frozen:
    values: tuple[bytes, ...] = (b"0",)

    def chunks(self) -> Iterator[bytes]:
        yield from self.values


class Parts(Sum):
    def __init__(self) -> None:
        self.value, self.items, self.table = b"0", [b"0"], {"a": b"0"}
        self.buffer, self.nested = bytearray(b"0"), {"a": [b"0"]}
        self.trie, self.frozen = HashTrieMap(self.table), Frozen()

    def change(self) -> None:
        self.value = self.items[0] = self.table["a"] = self.nested["a"][0] = self.buffer[:] = b"1"

    def generate(self) -> Iterator[bytes]:
        yield self.value

    def chunks_of(self, values) -> Iterator[bytes]:
        yield from values


LIVE = {
    "generator": Parts.generate,
    "helper": lambda self: self.generate(),
    "closure": lambda self: (self.value for _ in "x"),
    "list": lambda self: self.items,
    "chain": lambda self: chain([b""], self.items),
    "view": lambda self: (value for value in self.table.values()),
    "map": lambda self: map(self.table.get, ["a"]),
    "function": lambda self: map(lambda _: self.value, "x"),  # noqa: C417
    "argument": lambda self: self.chunks_of(self.items),
    "buffer": lambda self: iter([memoryview(self.buffer)]),
    "shallow copy": lambda self: (value[0] for _, value in sorted(self.nested.items())),
}
CAPTURED = {
    "copy": lambda self: (value for value in dict(self.table).values()),
    "helper": lambda self: self.chunks_of(tuple(self.items)),
    "trie": lambda self: self.chunks_of(self.trie.values()),
    "frozen": lambda self: self.frozen.chunks(),
}


@pytest.mark.parametrize("wrap", [DecodingFSM, GuardedFSM])
@pytest.mark.parametrize("form", LIVE)
def test_lazy_snapshot_of_the_live_state_has_no_later_change(wrap, form: str) -> None:
    machine = type("Live", (Parts,), {"snapshot": LIVE[form]})()

    chunks = wrap(machine).snapshot()
    machine.change()

    assert b"".join(chunks).endswith(b"0")


def test_lazy_snapshot_of_a_class_attribute_has_no_later_change() -> None:
    machine = type("Live", (Sum,), {"snapshot": LIVE["list"], "items": [b"0"]})()

    chunks = GuardedFSM(machine).snapshot()
    machine.items.append(b"1")

    assert b"0" == b"".join(chunks)


@pytest.mark.slow
def test_shallow_copy_of_a_large_state_has_no_later_change() -> None:
    machine = type("Live", (Parts,), {"snapshot": LIVE["shallow copy"]})()
    machine.nested |= {str(n): [b""] for n in range(20_000)}

    chunks = GuardedFSM(machine).snapshot()
    machine.change()

    assert b"0" == b"".join(chunks)


@pytest.mark.parametrize("form", CAPTURED)
def test_snapshot_of_a_captured_state_is_left_to_the_other_thread(form: str) -> None:
    machine = type("Captured", (Parts,), {"snapshot": CAPTURED[form]})()

    assert inspect.GEN_CREATED == inspect.getgeneratorstate(GuardedFSM(machine).snapshot())


def test_snapshot_of_the_pinset_is_left_to_the_other_thread() -> None:
    chunks = GuardedFSM(OpFSM(PinState(), OpCodec())).snapshot()

    assert inspect.GEN_CREATED == inspect.getgeneratorstate(chunks)
