"""Streams the content at an IPFS path as a file's bytes, a JSON listing, tar, CAR or a raw block.

Invariant: the last chunk is yielded only after every check has passed. So a read that fails is always
shorter than its stated length, and a tar archive that fails has no end mark.
"""

from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from contextlib import aclosing, asynccontextmanager
from dataclasses import dataclass
from typing import Final, Literal, TypeAlias

from node.api.content_request import is_name
from node.unixfs import tar
from node.unixfs.blocks import Blocks
from node.unixfs.dag import Dag, ItemKind
from node.unixfs.export import Selection, export, note_links
from node.unixfs.files import FileReader
from node.unixfs.listing import Page, listing
from node.unixfs.memory import Share
from node.unixfs.paths import Resolved, resolve
from pinstate.cid import cid_text

Form: TypeAlias = Literal["bytes", "json", "car", "tar", "raw"]
"""``bytes`` is the content of a file, or the target of a symbolic link."""

WHOLE_DAG: Final = Selection()
CHUNK_BYTES: Final = 128 * 1024
"""Smaller pieces are joined. Larger ones are passed on without a copy."""


@dataclass(frozen=True, slots=True)
class Content:
    """What a path leads to, in one form."""

    form: Form
    name: bytes
    """The last name of the path, or else the CID. The first entry of a tar archive has it."""
    length_bytes: int | None
    """The length of the whole form. None for JSON and CAR, and for the tar archive of a large tree."""
    selection: Selection
    """The blocks of a CAR."""
    path: Resolved
    _blocks: Blocks
    _archive: tar.Archive
    has_entries: bool = True
    """Whether JSON lists the entries of a folder."""
    page: Page | None = None
    """The entries that JSON lists. None stands for all."""

    @property
    def cid(self) -> bytes:
        return self.path.item.cid

    @property
    def kind(self) -> ItemKind:
        return self.path.item.kind

    @property
    def memory(self) -> Share:
        return self._blocks.memory

    @property
    def stated_bytes(self) -> int:
        """The size of all blocks below the item, as its links state it. Nothing checks that."""
        return sum(link.size_bytes for link in self.path.item.node.links)

    def chunks(self, start: int = 0, stop: int | None = None) -> AsyncGenerator[bytes]:
        """Yield the content in chunks that are not empty. Call this once, and close the generator.

        The offsets apply only to ``bytes`` and ``raw``. Raises ``BadDag``, and the errors of ``Blocks``.
        """
        return _joined(self._pieces(start, stop), self.memory)

    def _pieces(self, start: int, stop: int | None) -> AsyncGenerator[bytes]:
        item, length_bytes = self.path.item, self.length_bytes or 0
        if self.form == "json":
            dag = Dag(self._blocks, (), item)
            return listing(dag, item, has_entries=self.has_entries, page=self.page)
        if self.form == "car":
            return export(Dag(self._blocks, (), item), self.path, self.selection)
        if self.form == "raw":
            return _only(self.path.data[start:stop])
        if self.form == "tar":
            return self._archive.pieces()
        stop = length_bytes if stop is None else min(stop, length_bytes)
        dag = Dag(self._blocks, ["file"] if stop - start == length_bytes else [], item)
        return FileReader(dag, stop - start).read(item, start, stop)


@asynccontextmanager
async def open_content(
    blocks: Blocks,
    root: bytes,
    names: Sequence[bytes] = (),
    form: Form = "bytes",
    selection: Selection = WHOLE_DAG,
) -> AsyncIterator[Content]:
    """Open what ``names`` lead to from ``root``. A folder has no ``bytes``, and is opened as JSON instead.

    A tar archive is measured first, as far as ``tar.Archive`` looks ahead.

    Raises:
        NoSuchPath: a name does not exist.
        BadDag: the DAG is malformed, exceeds a limit, or is no UnixFS although the form needs that.

    """
    dag = Dag(blocks)
    path = await resolve(dag, root, names, has_proof=selection.is_trustless)
    item = path.item
    name = names[-1] if names and is_name(names[-1]) else cid_text(item.cid).encode()
    async with aclosing(tar.Archive(blocks, item, name)) as archive:
        length_bytes = None
        if form not in {"car", "raw"}:
            item.check_is_unixfs()
        elif form == "raw" or selection.is_trustless:
            # A 304 response sends no chunks, but its client may still request the linked CIDs.
            await note_links(dag, item.cid, path.data)
        if form == "raw":
            length_bytes = len(path.data)
        elif form == "tar":
            length_bytes = await archive.measure()
        elif form == "bytes":
            length_bytes = item.size_bytes
            form = "json" if item.kind == "folder" else form
        yield Content(form, name, length_bytes, selection, path, blocks, archive)


async def _only(piece: bytes) -> AsyncGenerator[bytes]:
    yield piece


async def _joined(pieces: AsyncGenerator[bytes], memory: Share) -> AsyncGenerator[bytes]:
    """Join small pieces. Each chunk is held back until more data follows, or ``pieces`` has ended."""
    held: list[bytes] = []
    held_bytes = 0
    async with aclosing(pieces):
        async for piece in pieces:
            if not piece:
                continue
            if held_bytes >= CHUNK_BYTES:
                memory.has_sent = True
                yield b"".join(held)
                memory.resume(held_bytes)
                held, held_bytes = [], 0
            held.append(piece)
            held_bytes += len(piece)
    if held:
        yield b"".join(held)
