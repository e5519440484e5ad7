"""The framing of CAR files."""

import pytest

from node.ipfs.car import MAX_BLOCK_BYTES, Block, CarReader
from node.ipfs.multipart import BadUpload
from node.ipld.car_writer import encode_header, encode_section
from pinstate.cid import varint
from tests.support.node.cars import IDENTITY, SHA512, block, car, version_2

A, B = block(b"a"), Block(b"\x12\x20" + bytes(32), b"version 0")
BLOCKS = [A, B, block(b"", hash_code=IDENTITY), block(b"c" * 200, hash_code=SHA512)]
WHOLE = car(A.cid, *BLOCKS)
LINK = b"\xd8\x2a\x58\x25\x00" + A.cid
VERSION = b"\x67version\x01"


def read(data: bytes, piece_bytes: int = 1 << 30) -> tuple[bytes, list[Block]]:
    reader, starts = CarReader(), range(0, len(data), piece_bytes)
    blocks = [found for n in starts for found in reader.feed(data[n : n + piece_bytes])]
    reader.end()
    return reader.root, blocks


def with_header(header: bytes) -> bytes:
    return varint(len(header)) + header + encode_section(A)


@pytest.mark.parametrize("piece_bytes", [1, 7, 1000])
@pytest.mark.parametrize("data", [WHOLE, version_2(WHOLE)], ids=["version 1", "version 2"])
def test_all_blocks_are_read(data: bytes, piece_bytes: int) -> None:
    assert (A.cid, BLOCKS) == read(data, piece_bytes)


@pytest.mark.parametrize("root", BLOCKS, ids=lambda root: f"{len(root.cid)} bytes")
def test_root_may_have_any_form(root: Block) -> None:
    assert root.cid == read(car(root.cid, root))[0]


def test_keys_of_the_header_may_have_any_order() -> None:
    assert (A.cid, [A]) == read(with_header(b"\xa2" + VERSION + b"\x65roots\x81" + LINK))


@pytest.mark.slow
def test_file_may_end_only_after_a_block() -> None:
    ends = {len(car(A.cid, *BLOCKS[:count])) for count in range(1, len(BLOCKS) + 1)}
    wrapped = version_2(WHOLE).removesuffix(b"an index")

    for cut in [WHOLE[:n] for n in range(len(WHOLE)) if n not in ends] + [
        wrapped[:n] for n in range(len(wrapped))
    ]:
        with pytest.raises(BadUpload, match="cut short" if cut else "is empty"):
            read(cut)


@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (with_header(b"\xa1" + VERSION), "has 0 roots"),
        (with_header(b"\xa2\x65roots\x80" + VERSION), "has 0 roots"),
        (with_header(b"\xa2\x65roots\xf6" + VERSION), "has 0 roots"),
        (with_header(b"\xa2\x65roots\x82" + 2 * LINK + VERSION), "has 2 roots"),
        (with_header(b"\xa2\x65roots\x9b" + 8 * b"\xff" + LINK), "header ends early"),
        (with_header(b"\xa2\x65roots\x81\xd8\x2b" + LINK[2:] + VERSION), "a root is no CID"),
        (with_header(b"\xa1\x67version\x03"), "the version 3"),
        (with_header(b"\xa1\x61x\x01"), "unknown key"),
        (with_header(b"\xa1" + VERSION + b"\0"), "longer than its fields"),
        (b"This is a text. " * 10, "does not begin with the header"),
        (varint(2**40), "its header has 1099511627776 bytes"),
        (encode_header(A.cid) + varint(2**62), "a block has 4611686018427387904 bytes"),
        (encode_header(A.cid) + b"\xff" * 20, "the length of a block is too long"),
        (WHOLE + b"\0", "a block has 0 bytes"),
        (car(A.cid, Block(A.cid[:-1], b"")), "is not a CID"),
        (car(A.cid, block(bytes(300), hash_code=IDENTITY)), "a CID of 305 bytes"),
        (version_2(version_2(WHOLE)), "the version 2"),
        (version_2(WHOLE, start=50), "begins within its header"),
        (version_2(WHOLE, size=len(WHOLE) - 1), "beyond the end"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_malformed_file_is_refused_before_its_end(data: bytes, reason: str) -> None:
    with pytest.raises(BadUpload, match=reason):
        CarReader().feed(data)


def test_blocks_have_a_limit() -> None:
    assert read(car(A.cid, Block(A.cid, bytes(MAX_BLOCK_BYTES))))
    with pytest.raises(BadUpload, match="a block has more than"):
        read(car(A.cid, Block(A.cid, bytes(MAX_BLOCK_BYTES + 1))))
