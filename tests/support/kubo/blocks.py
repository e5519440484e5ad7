"""Makes blocks: those that Kubo makes of a small file with ``ADD_OPTIONS``, and unusual DAGs."""

import re
from collections.abc import Callable, Sequence
from functools import lru_cache
from hashlib import sha256

from blake3 import blake3

from node.errors import IPFSError
from pinstate.cid import raw_sha256_cid, read_varint, varint

CHUNK_BYTES = 8
ADD_OPTIONS = {"chunker": f"size-{CHUNK_BYTES}", "cid-version": "1"}
MULTIPART = "multipart/form-data; boundary=boundary"

_RAW = b"\x01\x55"
_DAG_PB = b"\x01\x70"
_SHA256 = b"\x12\x20"
_LONG_BLAKE3 = b"\x1e\x40"
_LINK = b"\x12\x2a\x0a\x24"


def node_cid(block: bytes) -> bytes:
    return _DAG_PB + _SHA256 + sha256(block).digest()


def long_cid(block: bytes) -> bytes:
    """Return a raw CID with a BLAKE3 digest of 64 bytes. Kubo pins it, but ``dag/export`` panics."""
    return _RAW + _LONG_BLAKE3 + blake3(block).digest(64)


def has_long_hash(cid: bytes) -> bool:
    return cid.startswith(_LONG_BLAKE3, 2)


def _multihash(cid: bytes) -> bytes:
    return cid if cid.startswith(_SHA256) else cid[2:]


def as_raw(cid: bytes) -> bytes:
    return _RAW + _multihash(cid)


def as_node(cid: bytes) -> bytes:
    return _DAG_PB + _multihash(cid)


def is_raw(cid: bytes) -> bool:
    return cid.startswith(_RAW)


@lru_cache(1024)
def is_intact(cid: bytes, block: bytes) -> bool:
    return cid.endswith(blake3(block).digest(64) if has_long_hash(cid) else sha256(block).digest())


def split(data: bytes) -> tuple[bytes, dict[bytes, bytes]]:
    """Return the root of ``data``, and all blocks by CID. The root block comes last."""
    if len(data) <= CHUNK_BYTES:
        return raw_sha256_cid(data), {raw_sha256_cid(data): data}
    assert len(data) < 128, "each size has to fit into one byte"
    chunks = [data[start : start + CHUNK_BYTES] for start in range(0, len(data), CHUNK_BYTES)]
    links = (b"%b%b\x12\x00\x18%c" % (_LINK, raw_sha256_cid(c), len(c)) for c in chunks)
    unixfs = b"\x08\x02\x18%c" % len(data) + b"".join(b"\x20%c" % len(c) for c in chunks)
    root = b"%b\x0a%c%b" % (b"".join(links), len(unixfs), unixfs)
    return node_cid(root), {raw_sha256_cid(c): c for c in chunks} | {node_cid(root): root}


def chain(
    leaf: bytes, depth: int, cid_of: Callable[[bytes], bytes] = raw_sha256_cid
) -> tuple[bytes, dict[bytes, bytes]]:
    """Like :func:`split`, for a file whose only leaf lies below ``depth`` nodes."""
    cid = cid_of(leaf)
    blocks, unixfs = {cid: leaf}, b"\x08\x02\x18%c\x20%c" % (len(leaf), len(leaf))
    for _ in range(depth):
        link = b"\x0a%c%b\x12\x00\x18%c" % (len(cid), cid, len(leaf))
        node = b"\x12%c%b\x0a%c%b" % (len(link), link, len(unixfs), unixfs)
        cid = node_cid(node)
        blocks[cid] = node
    return cid, blocks


def join(leaves: Sequence[bytes]) -> tuple[bytes, dict[bytes, bytes]]:
    """Like :func:`split`, for a file with these leaves, which may have any size."""
    sizes = [varint(len(leaf)) for leaf in leaves]
    cids = list(map(raw_sha256_cid, leaves))
    links = (b"\x0a\x24%b\x12\x00\x18%b" % pair for pair in zip(cids, sizes, strict=True))
    unixfs = b"\x20".join([b"\x08\x02\x18" + varint(sum(map(len, leaves))), *sizes])
    root = b"".join(b"\x12%c%b" % (len(link), link) for link in links)
    root += b"\x0a" + varint(len(unixfs)) + unixfs
    return node_cid(root), dict(zip(cids, leaves, strict=True)) | {node_cid(root): root}


@lru_cache(1024)
def links_of(cid: bytes, block: bytes) -> tuple[bytes, ...]:
    """Return the CIDs that ``block`` refers to, each once. An empty block is a node without links."""
    if is_raw(cid):
        return ()
    links, start = [], 0
    while block.startswith(b"\x12", start):
        size_bytes, start = read_varint(block, start + 1)
        links.append(block[start + 2 : start + 2 + block[start + 1]])
        start += size_bytes
    if block[start : start + 1] not in {b"", b"\x0a"}:
        raise IPFSError("protobuf: (PBNode) invalid wireType, expected 2, got 7")
    return tuple(dict.fromkeys(links))


def multipart(data: bytes) -> bytes:
    """Return a body of the type ``MULTIPART`` with one file."""
    head = b'Content-Disposition: form-data; name="file"; filename="file"'
    return b"--boundary\r\n%b\r\n\r\n%b\r\n--boundary--\r\n" % (head, data)


def names_in(body: bytes) -> list[str]:
    """Return the names of the files in a multipart ``body``."""
    return [name.decode() for name in re.findall(rb'filename="(.*?)"', body)]


def files_in(body: bytes) -> list[bytes]:
    """Return the contents of the files in a multipart ``body``."""
    boundary = body.partition(b"\r\n")[0]
    return [part.partition(b"\r\n\r\n")[2][:-2] for part in body.split(boundary)[1:-1]]
