"""JSON restores operations and states exactly, or refuses them."""

import json
import math
from collections import Counter, OrderedDict, defaultdict
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta, tzinfo
from functools import cached_property
from http import HTTPStatus
from threading import Lock
from typing import Annotated, Any, NamedTuple, TypedDict

import attrs
import msgspec
import pytest

from raft_over_libp2p import DecodingFSM, JSONCodec, JSONState, LocalProtocolError, Operation
from raft_over_libp2p.json_state import to_whitespace
from raft_over_libp2p.replicated import Put
from raft_over_libp2p.testing import check_state_machine, memory_cluster


@dataclass
class Item:
    price: int


@dataclass
class NewItem(Item):
    discount: int = 0


@dataclass(frozen=True)
class Frozen[T]:
    price: T


class Typed(TypedDict):
    price: float


class Plain(msgspec.Struct, frozen=True):
    cost: float = msgspec.field(name="price")


class Row(msgspec.Struct, array_like=True, tag="row"):
    price: float


class Pair(NamedTuple):
    item: Item
    weight: float


class Sell(Operation):
    item: Item
    then: Sell | None = None


class Shop(JSONState):
    queue: list[Item] = []
    by_name: dict[str, Item] = {}
    total: float = 0

    def apply(self, op: str, now_s: float) -> tuple[int, str]:
        if op not in self.by_name:
            self.queue.append(self.by_name.setdefault(op, Item(0)))
        self.by_name[op].price += 1
        self.total += 1
        return self.queue[0].price, str(self.total)


def machine_of(kind: Any, value: Any = None) -> Any:
    class Machine(JSONState):
        value: kind

        def apply(self, op: kind, now_s: float) -> None: ...

    return Machine(value)


def codec_of(kind: Any) -> JSONCodec:
    return JSONCodec(machine_of(kind).apply)


def restored(kind: Any, value: Any) -> Any:
    machine = machine_of(kind, value)
    return machine.decode_snapshot(machine.snapshot()).value


class NewSell(Operation, tag="Sell"):
    item: NewItem


NEW = NewItem(100, 30)


@pytest.mark.parametrize(
    ("old", "new", "value"),
    [
        *[(old, NewItem, NEW) for old in (Item, Typed, Plain, Frozen[int], Item | list | None)],
        (Annotated[Item, msgspec.Meta(title="item")] | None, NewItem, NEW),
        (Put | Sell, NewSell, NewSell(NEW)),
        (dict[int, list[Item]], dict[int, list[NewItem]], {1: [NEW]}),
        (set[Plain], list[NewItem], [NEW]),
        (Pair | None, tuple[NewItem, float], (NEW, 1.0)),
        (Row | None, tuple[str, int, NewItem], ("row", 1, NEW)),
    ],
)
def test_nested_field_of_a_newer_version_is_refused(old, new, value) -> None:
    with pytest.raises(ValueError, match=r"unknown field `(discount|2)`"):
        codec_of(old).decode(codec_of(new).encode(value))
    with pytest.raises(ValueError, match=r"unknown field `(discount|2)`"):
        machine_of(old).decode_snapshot(machine_of(new, value).snapshot())


@pytest.mark.parametrize("item", [Item(100), NEW])
def test_all_versions_decode_only_the_fields_that_the_proposer_declares(item: Item) -> None:
    data = codec_of(Item).encode(item)

    assert {"price": 100} == json.loads(data)
    assert (Item(100), NewItem(100)) == (
        codec_of(Item).decode(data),
        codec_of(NewItem).decode(data),
    )


def test_operation_may_choose_to_ignore_unknown_fields() -> None:
    class Lenient(Operation, forbid_unknown_fields=False):
        item: Item

    assert Lenient(Item(1)) == codec_of(Lenient).decode(b'{"item":{"price":1},"note":""}\t')


def test_entry_and_snapshot_that_commit_0725d88_wrote_decode_as_they_did() -> None:
    entry = b'[{"price":100,"discount":30},null]'
    snapshot = (
        b"\xf5rlp/sm\x01\x00\x00\x00\x00\x00\x00\x00\x00"
        b'{"value":[{"price":100,"discount":30},{"price":100,"discount":30},0]}'
    )

    _, state = DecodingFSM(machine_of(tuple[Item, Item, float])).decode_snapshot([snapshot])

    assert "(Item(price=100), Item(price=100), 0.0)" == repr(state.value)
    assert (Item(100), None) == codec_of(tuple[Item, Any]).decode(entry)


@pytest.mark.parametrize("number", [math.inf, -math.inf, math.nan])
@pytest.mark.parametrize("kind", [float, float | None, Any])
def test_inf_and_nan_are_refused_in_operations_and_snapshots(kind, number: float) -> None:
    for others in ([], [2**70]):
        with pytest.raises(LocalProtocolError, match="cannot express inf or nan"):
            codec_of(Frozen[list[kind]]).encode(Frozen([*others, number]))
    with pytest.raises(ValueError, match="store None or a finite number"):
        restored(dict[str, kind], {"a": number})


def test_none_beside_bytes_that_resemble_inf_is_encoded() -> None:
    assert b'[null,"y3/w"]' == codec_of(Any).encode([None, b"\xcb\x7f\xf0"])


class Zone(tzinfo):
    def utcoffset(self, moment: datetime | None) -> timedelta | None:
        return moment and timedelta(hours=moment.month // 6)


@dataclass
class Uncompared:
    value: Any = field(compare=False)


@dataclass
class Noted(Item):
    def __post_init__(self) -> None:
        self.note = None


def with_note[T](value: T) -> T:
    value.note = "undeclared"
    return value


@pytest.mark.parametrize(
    ("kind", "value", "why"),
    [
        (dict[str, int], Counter("a"), "Counter would become dict; store a plain dict"),
        (list[dict], [{}, defaultdict(list)], "defaultdict would become dict"),
        (defaultdict[str, int], defaultdict(int), "use plain dict"),
        (dict, OrderedDict(), "OrderedDict would become dict"),
        (dict, {1: 1}, "int would become str"),
        (dict[int, int], {HTTPStatus.OK: 1}, "HTTPStatus would become int"),
        (set[int], {HTTPStatus.OK}, "HTTPStatus would become int"),
        (set[float], {1}, "int would become float"),
        (set[int], frozenset(), "frozenset would become set"),
        (bytes, bytearray(), "bytearray would become bytes"),
        (tuple[Item, float], Pair(Item(1), 1.0), "Pair would become tuple"),
        (Uncompared, Uncompared(()), "value.value: tuple would become list"),
        (Item, NEW, "`discount` of Item; store the annotated types and no subclasses"),
        (
            list[Item],
            [Item(1), with_note(Item(1))],
            "attribute note of Item; declare it as a field",
        ),
        (Noted, with_note(Noted(1)), "attribute note of Noted; .* use cached_property"),
        (datetime, datetime(2026, 1, 1, tzinfo=Zone()), "store times in UTC"),
    ],
)
def test_state_that_would_behave_differently_gets_no_snapshot(kind, value, why: str) -> None:
    with pytest.raises(ValueError, match=why):
        restored(kind, value)


@dataclass
class Derived:
    price: int

    def __post_init__(self) -> None:
        self.lock, self.family, self.double = Lock(), [self], self.twice

    @cached_property
    def twice(self) -> int:
        return 2 * self.price


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (dict[int, float | None], {3: 2**60 + 1, 2: 1.0, 1: None}),
        (list[int | float], [1, 1.0]),
        (tuple[HTTPStatus | float, float], (HTTPStatus.OK, 1)),
        (tuple[Plain, Row, Pair], (Plain(1), Row(1), Pair(Item(1), 1))),
        (tuple[Typed, Frozen[float]], ({"price": 1}, Frozen[float](1))),
        (set[tuple[int, str]], {(1, "a")}),
        (datetime, datetime(2026, 1, 1, tzinfo=UTC)),
        (Derived, Derived(1)),
    ],
)
def test_snapshot_restores_exact_types(kind, value) -> None:
    assert repr(value) == repr(restored(kind, value))


def test_snapshot_keeps_objects_shared_inside_frozen_ones() -> None:
    shared = [1]

    first, frozen, last, other = restored(
        tuple[list, Frozen[list], Any, list], (shared, Frozen(shared), shared, [1])
    )

    assert first is frozen.price is last is not other


@pytest.mark.slow
async def test_restarted_server_keeps_a_shared_object_and_an_int(autojump_clock) -> None:
    check_state_machine(Shop, ["a", "b", "a"], in_other_processes=False)
    async with memory_cluster(1, state_machine=Shop) as cluster:
        server = cluster.running[0]
        await server.raft.propose("a")
        await server.raft.snapshot()
        await cluster.restart(server)

        assert (2, "2") == await server.raft.propose("a")


@pytest.mark.parametrize("places", [b"", b'[[["queue",0],[]]]', b'[[["total"],["__class__"]]]'])
def test_snapshot_with_invalid_shared_places_is_refused(places: bytes) -> None:
    with pytest.raises(ValueError, match=r"does not fit|truncated"):
        Shop().decode_snapshot([b"{}\t\r\t\r" + to_whitespace(places)])


def test_snapshot_with_truncated_shared_places_is_refused() -> None:
    data = b"".join(Shop([Item(1)] * 2).snapshot())

    for end in range(data.index(b"\r") + 3, len(data)):
        with pytest.raises(ValueError, match="damaged"):
            Shop().decode_snapshot([data[:end]])


def test_snapshot_does_not_undo_the_migration_of_a_newer_version() -> None:
    class Migrated(Shop):
        def __post_init__(self) -> None:
            self.total *= 100
            self.queue.reverse()

    assert 200 == Migrated().decode_snapshot(Shop(total=2).snapshot()).total
    with pytest.raises(ValueError, match="does not fit"):
        Migrated().decode_snapshot(Shop([Item(1)] * 2 + [Item(2)]).snapshot())


def test_own_decoder_that_would_split_an_object_gets_no_snapshot() -> None:
    class Migrating(Shop):
        def decode_snapshot(self, chunks) -> Shop:
            return msgspec.convert(json.loads(b"".join(chunks)), Migrating)

    with pytest.raises(ValueError, match="refer to it by a key"):
        Migrating([Item(1)] * 2).snapshot()


def test_state_whose_adopt_restores_a_type_gets_a_snapshot() -> None:
    class Converting(JSONState):
        counts: dict[str, int]

        def adopt(self, image) -> None:
            self.counts = Counter(image.counts)

    assert {"counts": {"a": 1}} == json.loads(b"".join(Converting(Counter("a")).snapshot()))


def test_attribute_of_a_mixin_gets_no_snapshot_unless_it_is_declared_local() -> None:
    class Mixin:
        note: str = ""

    class Mixed(Mixin, JSONState): ...

    class Local(JSONState, dict=True): ...

    with pytest.raises(ValueError, match="would lose the attribute note"):
        with_note(Mixed()).snapshot()
    assert {} == json.loads(b"".join(with_note(Local()).snapshot()))


def test_snapshot_with_a_shared_object_is_plain_json_for_commit_0725d88() -> None:
    shop = Shop([Item(1)] * 2)

    assert shop == msgspec.json.decode(b"".join(shop.snapshot()), type=Shop)


def test_frozen_attrs_object_may_be_in_two_sets() -> None:
    @attrs.frozen
    class User:
        name: str

    user = User("a")

    assert [{user}, {user}] == restored(list[set[User]], [{user}, {user}])
