"""Opens a path below a root in one of its forms: as it is, as JSON, as a CAR or as a tar archive.

Invariant: the last chunk is yielded only after every check has passed. So a read that fails is always
shorter than its stated length.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from contextlib import aclosing, asynccontextmanager
from dataclasses import dataclass
from typing import Final, Literal, TypeAlias

from node.unixfs import tar
from node.unixfs.blocks import Blocks
from node.unixfs.dag import Dag, Item, ItemKind
from node.unixfs.export import export
from node.unixfs.files import FileReader
from node.unixfs.folders import resolve
from node.unixfs.listing import listing
from pinstate.cid import cid_text

Form: TypeAlias = Literal["bytes", "json", "car", "tar"]
"""``bytes`` is the content of a file, or the target of a symbolic link."""

CHUNK_BYTES: Final = 128 * 1024
"""Smaller pieces are joined. Larger ones are passed on without a copy."""


@dataclass(frozen=True, slots=True)
class Content:
    """What a path leads to, in one form."""

    form: Form
    name: bytes
    """The last name of the path, or else the CID. The first entry of a tar archive has it."""
    length_bytes: int | None
    """The length of the whole form. None for JSON and CAR."""
    _dag: Dag
    _item: Item

    @property
    def cid(self) -> bytes:
        return self._item.cid

    @property
    def kind(self) -> ItemKind:
        return self._item.kind

    def chunks(self, start: int = 0, stop: int | None = None) -> AsyncGenerator[bytes]:
        """Yield the content in chunks that are not empty. The caller closes the generator.

        The offsets apply only to the form ``bytes``. Raises ``BadDag``, and the errors of ``Blocks``.
        """
        dag, item, length_bytes = self._dag, self._item, self.length_bytes or 0
        if self.form == "json":
            return _joined(listing(dag, item))
        if self.form == "car":
            return _joined(export(dag, item.cid))
        if self.form == "tar":
            return _joined(tar.archive(dag, item, self.name, length_bytes))
        stop = length_bytes if stop is None else min(stop, length_bytes)
        return _joined(FileReader(dag, stop - start).read(item, start, stop))


@asynccontextmanager
async def open_content(
    blocks: Blocks, root: bytes, names: Sequence[bytes] = (), form: Form = "bytes"
) -> AsyncIterator[Content]:
    """Open what ``names`` lead to from ``root``. A folder has no ``bytes``, and is opened as JSON instead.

    A tar archive is measured first, which reads the first block of each entry.

    Raises:
        NoSuchPath: a name does not exist.
        BadDag: the DAG is malformed, exceeds a limit, or is no UnixFS although the form needs that.

    """
    async with aclosing(Dag(blocks)) as dag:
        item = await resolve(dag, root, names)
        name = names[-1] if names and tar.is_plain_name(names[-1]) else cid_text(item.cid).encode()
        length_bytes = None
        if form != "car":
            item.check_is_unixfs()
        if form == "tar":
            length_bytes = await tar.measure(dag, item, name)
        elif form == "bytes":
            length_bytes = item.size_bytes
            form = "json" if item.kind == "folder" else form
        yield Content(form, name, length_bytes, dag, item)


async def _joined(pieces: AsyncGenerator[bytes]) -> AsyncGenerator[bytes]:
    """Join small pieces. Each chunk is held back until more data follows, or ``pieces`` has ended."""
    held: list[bytes] = []
    held_bytes = 0
    async with aclosing(pieces):
        async for piece in pieces:
            if not piece:
                continue
            if held_bytes >= CHUNK_BYTES:
                yield b"".join(held)
                held, held_bytes = [], 0
            held.append(piece)
            held_bytes += len(piece)
    if held:
        yield b"".join(held)
