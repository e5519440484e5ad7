"""Opens the record of pins, and holds the objects that read and write its tables."""

from collections.abc import AsyncIterator, Sequence
from contextlib import ExitStack, asynccontextmanager, closing
from functools import partial
from pathlib import Path

from node.consensus import Consensus
from node.tracker.ownership.damage_marks import DamageMarks
from node.tracker.ownership.not_owned_pins import NotOwnedPins
from node.tracker.ownership.pin_record import PinRecord
from node.tracker.ownership.size_record import SizeRecord
from node.tracker.share import Share
from node.work.notice import Notice
from raft_over_libp2p.errors import StorageError
from raft_over_libp2p.threads import run_in_thread


class RecordTables:
    """The tracker builds its parts before it runs. So the parts hold this object, and not the record."""

    def __init__(self, consensus: Consensus, share: Share, damage: DamageMarks) -> None:
        self.damage = damage
        self.sizes = SizeRecord(lambda: self.record)
        self.not_owned = NotOwnedPins(lambda: self.record, share, consensus.peer_id)
        self.found: Notice[Sequence[bytes]] = Notice()
        """Sent with pins of Kubo that the record may have lacked until now."""
        self.write_refused = Notice[[]]()
        """See ``PinRecord.write_refused``."""
        self._consensus = consensus
        self._record: PinRecord | None = None

    @asynccontextmanager
    async def open(self, path: Path, *, inline: bool, can_verify: bool) -> AsyncIterator[None]:
        """Use the record at ``path`` during the block. Raises ``StorageError``."""
        opening = PinRecord.open(path, lambda: self._consensus.raft.applied_index, inline=inline)
        with ExitStack() as stack:
            enter = partial(stack.enter_context, opening)
            self._record = enter() if inline else await run_in_thread(enter)
            self._record.write_refused.listen(self.write_refused.send)
            try:
                await self.damage.open(self._record, can_verify=can_verify)
                with closing(self.damage):
                    yield
            finally:
                self._record = None

    @property
    def record(self) -> PinRecord:
        """The open record. Raises ``StorageError``."""
        if self._record is None:
            raise StorageError("the pin tracker does not run")
        return self._record
