"""Operations and snapshots that are encoded by their type annotations."""

import builtins
from dataclasses import dataclass

import pytest

from raft_over_libp2p import DecodingFSM, JSONCodec, JSONState, LocalProtocolError, ProposalRefused
from raft_over_libp2p.replicated import Counters
from raft_over_libp2p.testing import memory_cluster


class Pairs(JSONState):
    pairs: dict[int, tuple[int, bytes]] = {}

    def apply(self, op: tuple[int, bytes], now_s: float) -> None:
        self.pairs[op[0]] = op


def test_json_snapshot_keeps_types_and_the_order_of_a_dict() -> None:
    restored = Pairs({7: (7, b"")})

    restored.adopt(restored.decode_snapshot(Pairs({2: (2, b"\xff"), 1: (1, b"")}).snapshot()))

    assert [(2, (2, b"\xff")), (1, (1, b""))] == list(restored.pairs.items())


def test_json_state_has_no_attribute_that_its_snapshot_lacks() -> None:
    with pytest.raises(AttributeError):
        Pairs().forgotten = 1


@pytest.mark.parametrize("value", ["no pair", object()])
async def test_state_that_contradicts_its_annotations_gets_no_snapshot_and_keeps_running(
    autojump_clock, value: object
) -> None:
    async with memory_cluster(1, state_machine=Pairs) as cluster:
        server = await cluster.leader()
        await server.raft.propose((1, b""))
        server.state_machine.pairs[2] = value

        with pytest.raises(ProposalRefused, match="no snapshot was taken"):
            await server.raft.snapshot()
        await server.raft.propose((3, b""))


async def test_operation_of_a_wrong_type_is_not_proposed(autojump_clock) -> None:
    async with memory_cluster(1, state_machine=Pairs) as cluster:
        with pytest.raises(LocalProtocolError, match="Expected `int`, got `str`"):
            await cluster.running[0].raft.propose(("one", b""))


def test_operation_with_a_field_of_a_newer_version_is_rejected() -> None:
    with pytest.raises(ValueError, match="unknown field `limit`"):
        JSONCodec(Counters().apply).decode(b'{"type":"Add","name":"a","limit":3}')


def test_apply_without_annotations_takes_any_json_value() -> None:
    assert [1, {}] == JSONCodec(lambda op, _: op).decode(b"[1,{}]")


@dataclass
class Left:
    pass


@dataclass
class Right:
    pass


def test_union_that_json_cannot_tell_apart_is_explained() -> None:
    def apply(op: Left | Right, now_s: float) -> None: ...

    with pytest.raises(LocalProtocolError, match="Derive the classes of a union from Operation"):
        JSONCodec(apply)


@pytest.mark.parametrize("depth", [101, 100_000])
def test_operation_with_deep_nesting_is_rejected_at_a_fixed_depth(depth: int) -> None:
    codec = JSONCodec(lambda op, _: op)
    codec.decode(b"[" * 100 + b'"[["' + b"]" * 100)

    with pytest.raises(ValueError, match="more than 100 levels"):
        codec.decode(b"[" * depth + b"]" * depth)


@pytest.mark.parametrize("value", [{1: 2}, {"a": (1, 2)}, {"a": float("inf")}])
def test_state_that_json_would_change_gets_no_snapshot(value: dict) -> None:
    class Vague(JSONState):
        values: dict

    with pytest.raises(ValueError, match="would change the field values"):
        Vague(value).snapshot()


def test_json_state_refuses_a_container_without_an_annotation() -> None:
    with pytest.raises(TypeError, match=r"Forgetful\.data has no type annotation"):

        class Forgetful(JSONState):
            data = {}


class Awaiting(JSONState):
    async def apply(self, op: int, now_s: float) -> None: ...


class Timeless(JSONState):
    def apply(self, op: int) -> None: ...


@pytest.mark.parametrize(
    ("machine", "advice"),
    [
        (Pairs, "not its class"),
        (Awaiting(), "must not be async"),
        (Timeless(), "now_s"),
        (object(), "no method apply"),
    ],
)
def test_state_machine_with_a_wrong_interface_is_refused_at_the_start(machine, advice: str) -> None:
    with pytest.raises(LocalProtocolError, match=advice):
        DecodingFSM(machine)


FrozenDict = getattr(builtins, "frozendict", dict)  # It is new in Python 3.15.


def test_snapshot_checks_the_types_inside_a_frozendict() -> None:
    class Tags(JSONState):
        tags: FrozenDict[str, frozenset[int]]

    assert Tags(FrozenDict(a=frozenset([1]))).snapshot()
    with pytest.raises(ValueError, match="set would become frozenset"):
        Tags(FrozenDict(a={1})).snapshot()
