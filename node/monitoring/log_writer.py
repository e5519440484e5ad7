"""Writes log lines in a thread, so that a stalled reader of the log never stops the daemon.

A reader may stall for a long time, for example a terminal after Ctrl-S. Then a write to it blocks, and a
leader that waits for it sends no heartbeats.
"""

from __future__ import annotations

import logging
import queue
import threading
import time
from contextlib import suppress
from io import BytesIO, RawIOBase
from typing import Final

from node import limits

_FULL_PIPE_S: Final = 0.1


class LineWriter(logging.Handler):
    """Queues formatted lines for one stream. If too many are queued, new ones are lost.

    The stream must not be buffered: Python cannot exit while a thread waits in a buffered one.
    """

    def __init__(self, stream: RawIOBase | BytesIO) -> None:
        super().__init__()
        self._stream = stream
        self._lines: queue.Queue[str | None] = queue.Queue(limits.MAX_QUEUED_LOG_LINES)
        self._lost = 0
        self._thread = threading.Thread(target=self._write, name="log", daemon=True)
        self._thread.start()

    def emit(self, record: logging.LogRecord) -> None:
        try:
            self._lines.put_nowait(self.format(record))
        except queue.Full:
            self._lost += 1

    def close(self) -> None:
        """Write the queued lines, for at most ``LOG_FLUSH_S``. ``logging`` calls this at exit, too."""
        if self._thread.is_alive():
            with suppress(queue.Full):
                self._lines.put(None, timeout=limits.LOG_FLUSH_S)
                self._thread.join(limits.LOG_FLUSH_S)
        super().close()

    def _write(self) -> None:
        while (line := self._lines.get()) is not None:
            lost, self._lost = self._lost, 0
            if lost:
                text = f"{lost} later lines were lost, because nothing read the log"
                notice = logging.LogRecord(__name__, logging.WARNING, "", 0, text, None, None)
                line += f"\n{self.format(notice)}"
            data = f"{line}\n".encode(errors="backslashreplace")
            with suppress(OSError):  # The terminal was closed, or the disk is full.
                while data:
                    written = self._stream.write(data)
                    if written is None:  # The stream does not block, and its reader is slow.
                        time.sleep(_FULL_PIPE_S)
                    data = data[written or 0 :]
