"""A pinset of any size for a command that reads the folder of a stopped peer."""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from node.pinset import limits
from node.pinset.database import Position, storage_error
from node.pinset.loading import load
from node.pinset.stored_state import StoredPinState
from node.pinset.writer import Writer
from pinstate.log_op import LogOp
from pinstate.snapshot import read_records
from pinstate.state import PinState


@contextmanager
def scratch_pinset(folder: Path) -> Iterator[PinState]:
    """Yield an empty pinset. It and those made from it are in ``folder`` until the block ends.

    Call ``apply`` and ``merge`` only on the latest state. All methods raise ``StorageError``.
    """
    with ExitStack() as files:
        try:
            own = Path(files.enter_context(TemporaryDirectory(".tmp", "pinset-", folder)))
        except OSError as error:
            raise storage_error(folder, error) from error
        yield _ScratchState.load(own, (), files)


class _ScratchState(PinState):
    """A stored state that writes its own changes."""

    __slots__ = ("_files", "_stored", "_writer")

    @classmethod
    def load(
        cls, folder: Path, pins: Iterable[tuple[bytes, bytes]], files: ExitStack
    ) -> _ScratchState:
        database = files.enter_context(closing(load(folder, pins)))
        writer = files.enter_context(closing(Writer(database)))
        return cls(StoredPinState(writer.database.newest()), writer, files)

    def __init__(self, stored: StoredPinState, writer: Writer, files: ExitStack) -> None:
        super().__init__()
        self._stored, self._writer, self._files = stored, writer, files

    def restore(self, chunks: Iterable[bytes]) -> PinState:
        return self.load(self._writer.database.path.parent, read_records(chunks), self._files)

    def apply(self, ops: Sequence[LogOp]) -> PinState:
        return self._followed_by(self._stored.apply(ops))

    def merge(self, payload: bytes) -> PinState:
        return self._followed_by(self._stored.merge(payload))

    def _followed_by(self, stored: StoredPinState) -> PinState:
        writer = self._writer
        if writer.unwritten_bytes >= limits.WRITE_BATCH_BYTES:
            writer.write(writer.added_steps)
        return _ScratchState(stored.handed_to(writer, Position()), writer, self._files)

    def _value(self, cid: bytes) -> bytes | None:
        return self._stored._value(cid)  # noqa: SLF001 - a PinState, too

    def _items(self) -> Iterable[tuple[bytes, bytes]]:
        return self._stored._items()  # noqa: SLF001 - a PinState, too

    def pages(self) -> Iterator[Sequence[tuple[bytes, bytes]]]:
        return self._stored.pages()

    def page_after(self, cid: bytes) -> Sequence[tuple[bytes, bytes]]:
        return self._stored.page_after(cid)

    def __len__(self) -> int:
        return len(self._stored)
