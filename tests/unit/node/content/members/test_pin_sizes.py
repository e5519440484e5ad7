"""The size of a pin, as a member without an IPFS daemon learns it from a holder."""

import hashlib
from types import SimpleNamespace

import pytest
import trio
import trio.testing

from keys.peer_id import PeerID
from node.api.sizes import size_text
from node.content.members.pin_sizes import SIZE_S, PinSizes
from node.ipld.dag_pb import Kind, Link, Node, UnixFS, encode_node
from node.rpc.errors import RemoteError
from node.rpc.wire import ErrorType
from pinstate.cid import raw_sha256_cid
from pinstate.pin import Pin, PinMode
from tests.support.kubo.stocked import stocked_kubo
from tests.support.node.fakes import A, B, C

OWN, GO, HOLDER = map(PeerID.parse, (A, B, C))
RAW, DAG_PB, CBOR = b"\x55", b"\x70", b"\x71"
LEAF, BRANCH = raw_sha256_cid(b"leaf"), b"\x12\x20" + bytes(32)


def _file(child: bytes, linked: int, part: int, total: int) -> bytes:
    fields = {UnixFS.KIND: Kind.FILE, UnixFS.FILE_BYTES: total}
    return encode_node(Node([Link(b"", child, linked)], fields, (part,)))


def _folder(linked: int) -> bytes:
    return encode_node(Node([Link(b"a", BRANCH, linked)], {UnixFS.KIND: Kind.FOLDER}))


async def _size(
    codec: bytes, block: bytes, *, stored: bytes = b"", is_hanging: bool = False, **fields: object
) -> int | None:
    cid = b"\x01" + codec + b"\x12\x20" + hashlib.sha256(block).digest()
    pin = Pin.of(cid).replace(replication_factor_min=-1, replication_factor_max=-1, **fields)
    async with stocked_kubo() as (kubo, daemon):
        kubo.add_blocks({cid: stored or block})
        if is_hanging:
            kubo.freeze()
        [serve] = PinSizes(None, None, daemon, daemon).methods().values()

        async def call(peer: PeerID, _method: object, argument: bytes, **_: object) -> bytes:
            if peer == GO:
                raise RemoteError("rpc: can't find method Size", ErrorType.SERVER)
            return await serve(OWN, argument)

        members = SimpleNamespace(peer_id=OWN, peers=lambda: [OWN, GO, HOLDER])
        sizes = PinSizes(
            members, SimpleNamespace(call=call), SimpleNamespace(has_daemon=False), None
        )
        found = await sizes.of(pin)
    return found.size_bytes


CASES = {
    "raw block": (RAW, b"hello", 5),
    "file": (DAG_PB, _file(BRANCH, 9_000_100, 9_000_000, 9_000_000), 9_000_000),
    "folder": (DAG_PB, _folder(100), len(_folder(100)) + 100),
    "link without a size": (DAG_PB, _folder(0), None),
    "another codec": (CBOR, b"\xa0", None),
    "no protobuf": (DAG_PB, b"\xff", None),
    "total differs from parts": (DAG_PB, _file(LEAF, 4, 4, 5), None),
    "part exceeds its link": (DAG_PB, _file(LEAF, 4, 5, 5), None),
    "leaf exceeds any block": (DAG_PB, _file(LEAF, 10**9, 10**9, 10**9), None),
    "exceeds the repository": (DAG_PB, _file(BRANCH, 10**12, 10**12, 10**12), None),
}


@pytest.fixture
def clock() -> trio.testing.MockClock:
    """pytest-trio uses a clock only if it is an argument of the test."""
    return trio.testing.MockClock(autojump_threshold=0.01)


@pytest.mark.parametrize("case", CASES)
async def test_size_is_known_only_from_a_plausible_root(case: str, clock) -> None:
    codec, block, size_bytes = CASES[case]

    assert await _size(codec, block) == size_bytes


async def test_altered_root_gives_no_size(clock) -> None:
    assert await _size(RAW, b"hello", stored=b"hello!") is None


async def test_direct_pin_has_a_size_only_without_links(clock) -> None:
    direct = {"mode": PinMode.DIRECT, "max_depth": 0}

    assert await _size(RAW, b"hello", **direct) == 5
    assert await _size(DAG_PB, _folder(100), **direct) is None


async def test_hanging_daemon_gives_no_size_within_the_limit(clock) -> None:
    with trio.fail_after(SIZE_S + 0.1):
        assert await _size(RAW, b"hello", is_hanging=True) is None


def test_sizes_are_shown_in_decimal_units() -> None:
    shown = [size_text(size_bytes) for size_bytes in (0, 999, 1000, 999_999, 2**63)]

    assert shown == ["0 B", "999 B", "1.0 kB", "1.0 MB", "9.2 EB"]
