"""Fuzz targets of uploads: CAR files, their multipart bodies, and DAG-PB blocks."""

from collections.abc import AsyncGenerator, Iterable
from contextlib import aclosing
from functools import partial

import trio

from node.ipfs.car import Block, CarReader
from node.ipfs.multipart import BadUpload, checked_body, only_file
from node.ipld.dag_pb import decode_node, encode_node
from tests.simulation.fuzz.target import Target, cuts
from tests.support.kubo.blocks import multipart, split
from tests.support.node.cars import IDENTITY, SHA512, block, car, version_2

_ROOT, _BLOCKS = split(b"a file of three blocks")
_CAR = car(_ROOT, *map(Block._make, _BLOCKS.items()))


def _read_car(pieces: Iterable[bytes]) -> tuple[bytes, list[Block]]:
    reader = CarReader()
    blocks = [found for piece in pieces for found in reader.feed(piece)]
    reader.end()
    return reader.root, blocks


def _car(data: bytes) -> None:
    root, blocks = _read_car([data])
    assert blocks
    assert (root, blocks) == _read_car(cuts(data)) == _read_car([car(root, *blocks)])


def _car_seeds() -> list[bytes]:
    inline = block(b"a", hash_code=IDENTITY)
    return [_CAR, version_2(_CAR), car(inline.cid, inline, block(b"b", hash_code=SHA512))]


async def _body(pieces: Iterable[bytes]) -> AsyncGenerator[bytes]:
    for piece in pieces:
        yield piece


async def _checked_body(data: bytes) -> None:
    async with aclosing(_body(cuts(data))) as stream:
        assert data == b"".join([piece async for piece in checked_body(stream, "boundary")])


async def _read_file(pieces: Iterable[bytes]) -> bytes:
    async with aclosing(_body(pieces)) as stream:
        return b"".join([piece async for _, piece in only_file(stream, "boundary")])


def _only_file(data: bytes) -> None:
    content = trio.run(_read_file, [data])
    assert content in data
    assert content == trio.run(_read_file, cuts(data))


def _dag_pb(data: bytes) -> None:
    node = decode_node(data)
    assert node.file_bytes >= 0
    assert node == decode_node(encode_node(node))


TARGETS = (
    Target("car", _car, _car_seeds, (BadUpload,)),
    Target(
        "only_file",
        _only_file,
        lambda: [multipart(b"\r\n--boundaryx\r"), multipart(b"text").replace(b"\r", b"")],
        (BadUpload,),
    ),
    Target(
        "checked_body", partial(trio.run, _checked_body), lambda: [multipart(b"a")], (BadUpload,)
    ),
    Target("dag_pb", _dag_pb, lambda: [_BLOCKS[_ROOT]], (ValueError,)),
)
