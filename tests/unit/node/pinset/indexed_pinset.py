"""A pinset with its index for searches."""

from node.pinset.database import Position
from node.pinset.index import DatabaseIndex
from node.pinset.loading import load
from node.pinset.reader import Reader
from node.pinset.search import PinSearch
from node.pinset.stored_state import StoredPinState
from node.pinset.writer import Writer
from pinstate.log_op import LogOp
from pinstate.pin_protobuf import encode_pin
from tests.unit.node.pinset.random_pins import START_S


class Pinset:
    """A database with its writer and its index."""

    is_disk_full = False

    def __init__(self, folder, pins=()) -> None:
        self.database = load(folder, [(pin.cid, encode_pin(pin)) for pin in pins])
        self.writer = Writer(self.database)
        self.state = StoredPinState(self.database.newest())
        self.index = DatabaseIndex(self.written, Reader(is_inline=True))

    def apply(self, *ops: LogOp) -> None:
        self.state = self.state.apply(ops).handed_to(self.writer, Position())

    async def written(self):
        if not self.is_disk_full:
            self.writer.write(self.writer.added_steps)
        return self.state.version, self.writer.unwritten()

    async def find(self, search=None, after=None):
        return [hit async for page in self.index.find(search or PinSearch(), after) for hit in page]

    async def created(self) -> list[tuple[bytes, int]]:
        """The pins from the oldest on, with their milliseconds after ``START``."""
        return [(hit.pin.cid, hit.created_ms - START_S * 1000) for hit in await self.find()][::-1]

    def close(self) -> None:
        self.writer.close()
        self.database.close()
