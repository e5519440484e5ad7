"""DAGs of unusual shapes and codecs. Each list has its root last."""

import hashlib

from node.ipfs.car import Block
from pinstate.cid import varint


def block(codec: int, data: bytes) -> Block:
    return Block(b"\x01%b\x12\x20%b" % (varint(codec), hashlib.sha256(data).digest()), data)


def link(cid: bytes) -> bytes:
    size = len(cid) + 1
    return b"\xd8\x2a%b\x00%b" % (bytes([0x40 + size] if size < 24 else [0x58, size]), cid)


def chain(length: int, links: int = 1) -> list[Block]:
    """Return a log in DAG-CBOR. Each entry has ``links`` links to the one before."""
    entries = [block(0x71, b"\x80")]
    for _ in range(length - 1):
        parents = bytes([0x80 + links]) + link(entries[-1].cid) * links
        entries.append(block(0x71, b"\xa1\x67parents" + parents))
    return entries


def git_history() -> list[Block]:
    objects: list[Block] = []

    def add(kind: bytes, body: bytes) -> bytes:
        data = b"%b %d\0%b" % (kind, len(body), body)
        digest = hashlib.sha1(data, usedforsecurity=False).digest()
        objects.append(Block(b"\x01\x78\x11\x14" + digest, data))
        return digest.hex().encode()

    person = b"A <a@example.org> 1 +0000\n"
    people = b"author %bcommitter %b" % (person, person)
    tree = add(b"tree", b"100644 a b\0" + bytes.fromhex(add(b"blob", b"text").decode()))
    first = add(b"commit", b"tree %b\n%b\nparent %b\n" % (tree, people, b"0" * 40))
    other = add(b"commit", b"tree %b\n%b\nother\n" % (tree, people))
    merged = b"mergetag object %b\n type commit\n tag t\n tagger %b \n text\n" % (other, person)
    last = add(b"commit", b"tree %b\nparent %b\n%b%b\nlast\n" % (tree, first, people, merged))
    add(b"tag", b"object %b\ntype commit\ntag v1\ntagger %b\ntext\n" % (last, person))
    return objects
