"""Run blocking calls outside the event loop."""

from collections.abc import Callable
from concurrent.futures import Future, InvalidStateError

import trio

from raft_over_libp2p.storage.interface import SnapshotReader


class Worker:
    """Runs one call at a time in a thread; with ``is_inline``, in the trio thread."""

    def __init__(self, *, is_inline: bool) -> None:
        self._is_inline = is_inline
        self._one_at_a_time = trio.CapacityLimiter(1)

    async def run[T](self, work: Callable[[], T]) -> T:
        """Return the result of ``work``.

        A cancelled caller still waits for a call that has begun. So no thread writes to the data folder
        after the server has closed it. Long work ends early through ``storage.progress``.
        """
        if self._is_inline:
            await trio.lowlevel.checkpoint()
            return work()
        return await trio.to_thread.run_sync(work, limiter=self._one_at_a_time)

    async def open(self, open_reader: Callable[[], SnapshotReader]) -> SnapshotReader:
        """Return the result of ``open_reader``, which must not write.

        A cancelled caller does not wait for the disk. The reader is then closed.
        """
        if self._is_inline:
            return await self.run(open_reader)
        opened: Future[SnapshotReader] = Future()

        def work() -> None:
            reader = open_reader()
            try:
                opened.set_result(reader)
            except InvalidStateError:
                reader.close()

        try:
            await trio.to_thread.run_sync(work, limiter=self._one_at_a_time, abandon_on_cancel=True)
        except BaseException:
            if not opened.cancel():
                opened.result().close()
            raise
        return opened.result()
