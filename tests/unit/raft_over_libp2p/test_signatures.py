"""An application's annotations may name classes that do not exist yet, as Python 3.14 permits."""

import sys
from types import ModuleType

import pytest

from node.api.store import can_verify
from raft_over_libp2p import JSONCodec, LocalProtocolError
from raft_over_libp2p.testing import memory_cluster

PROGRAM = """
from dataclasses import dataclass
from raft_over_libp2p import JSONState

class Shelf(JSONState):
    books: list[Book] = []

    def apply(self, op: Book, now_s: float) -> None:
        self.books.append(op)

class TypedShelf(Shelf):
    def apply(self, op: OnlyForTypeCheckers, now_s: float) -> None:
        self.books.append(op)

class CountingShelf(Shelf):
    def apply(self, op: Book, now_s: OnlyForTypeCheckers) -> OnlyForTypeCheckers[int] | None:
        self.books.append(op)
        return [len(self.books)]

class QuotedShelf(Shelf):
    def apply(self, op: "Book", now_s: float) -> "OnlyForTypeCheckers[int]":
        self.books.append(op)
        return [len(self.books)]

class VagueShelf(Shelf):
    owner: OnlyForTypeCheckers | None = None

class Store:
    def verify(self, cid: OnlyForTypeCheckers) -> bool:
        return True

@dataclass
class Book:
    title: str
"""


@pytest.fixture
def program(monkeypatch: pytest.MonkeyPatch) -> ModuleType:
    module = ModuleType("program")
    monkeypatch.setitem(sys.modules, "program", module)
    exec(compile(PROGRAM, "program", "exec", dont_inherit=True), vars(module))  # noqa: S102
    return module


def test_field_of_a_state_may_name_a_later_class(program) -> None:
    state = program.Shelf([program.Book("a")])

    assert state == state.decode_snapshot(state.snapshot())


async def test_machine_with_a_codec_may_name_a_class_for_type_checkers(
    program, autojump_clock
) -> None:
    codec = JSONCodec(program.Shelf().apply)
    async with memory_cluster(1, state_machine=program.TypedShelf, codec=codec) as cluster:
        server = await cluster.leader()
        await server.raft.propose(program.Book("a"))

        assert [program.Book("a")] == server.state_machine.books


@pytest.mark.parametrize("name", ["CountingShelf", "QuotedShelf"])
async def test_result_of_apply_may_name_a_class_for_type_checkers(
    program, autojump_clock, name
) -> None:
    async with memory_cluster(1, state_machine=getattr(program, name)) as cluster:
        server = await cluster.leader()

        assert [1] == await server.raft.propose(program.Book("a"))
        assert [program.Book("a")] == server.state_machine.books


def test_default_codec_explains_an_unknown_class_of_operations(program) -> None:
    with pytest.raises(LocalProtocolError, match=r"OnlyForTypeCheckers.*pass a codec"):
        JSONCodec(program.TypedShelf().apply)


def test_unknown_class_of_a_field_refuses_the_snapshot_and_does_not_stop_the_server(
    program,
) -> None:
    with pytest.raises(ValueError, match=r"OnlyForTypeCheckers.*outside of TYPE_CHECKING"):
        program.VagueShelf().snapshot()


def test_store_may_name_a_class_for_type_checkers(program) -> None:
    assert can_verify(program.Store())
