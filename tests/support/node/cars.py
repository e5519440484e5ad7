"""Builds CAR files."""

import hashlib
import json

from node.ipfs.car import Block
from node.ipld.car_writer import encode_header, encode_section
from pinstate.cid import cid_text, varint

RAW, DAG_JSON = 0x55, 0x129
IDENTITY, SHA256, SHA512, MD5 = 0x00, 0x12, 0x13, 0xD5
_HASHES = {SHA256: "sha256", SHA512: "sha512", MD5: "md5"}


def block(data: bytes, codec: int = RAW, hash_code: int = SHA256) -> Block:
    digest = data if hash_code == IDENTITY else hashlib.new(_HASHES[hash_code], data).digest()
    return Block(b"".join(map(varint, (1, codec, hash_code, len(digest)))) + digest, data)


def list_of(*blocks: Block) -> Block:
    """Return a block with links to ``blocks``."""
    return block(json.dumps([{"/": cid_text(each.cid)} for each in blocks]).encode(), DAG_JSON)


def car(root: bytes, *blocks: Block) -> bytes:
    return encode_header(root) + b"".join(map(encode_section, blocks))


def version_2(inner: bytes, *, start: int = 60, size: int | None = None) -> bytes:
    """Wrap a CAR, with padding before it and an index after it."""
    place = start.to_bytes(8, "little") + (len(inner) if size is None else size).to_bytes(
        8, "little"
    )
    return b"\x0a\xa1\x67version\x02%b%b%b%ban index" % (bytes(16), place, bytes(8 + 9), inner)
