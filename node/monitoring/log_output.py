"""The log of a daemon: lines of text, or one JSON object per line."""

import logging
import queue
import threading
import time
from collections.abc import Callable
from datetime import UTC, datetime
from functools import lru_cache
from io import BytesIO, RawIOBase
from typing import Final

from node import limits
from node.escaping import escape_controls, json_text
from node.monitoring.events import EVENT_TIME
from node.monitoring.journal import with_priority
from node.monitoring.log_levels import LogLevels

_OWN: Final = frozenset({"keys", "node", "pinstate", "raft_over_libp2p"})
_FACT: Final = "fact"
"""The attribute of a log record with the name of a fact."""
_COLOURS: Final = {"warning": "\x1b[33m", "error": "\x1b[31m", "critical": "\x1b[31m"}
_FACT_COLOUR: Final = "\x1b[36m"
_TIME_COLOUR: Final = "\x1b[2m"
_PLAIN: Final = "\x1b[0m"
_FULL_PIPE_S: Final = 0.1
_BATCH_LINES: Final = 1000
"""Limits the lines of one write, which wait in memory in addition to those in the queue."""
_BATCH_S: Final = 0.02
"""The pause after a write. A thread that woke for each line would slow the requests that log one."""


class LineWriter(logging.Handler):
    """Queues formatted lines for one stream. If too many are queued, new ones are lost.

    The stream must not be buffered: Python cannot exit while a thread waits in a buffered one.

    A thread writes them.
    A reader may stall for a long time, for example a terminal after Ctrl-S. Then a write to it blocks, and a
    leader that waits for it sends no heartbeats.
    """

    def __init__(
        self, stream: RawIOBase | BytesIO, on_loss: Callable[[str], None] | None = None
    ) -> None:
        """The thread calls ``on_loss`` with the cause when lines are lost.

        Without ``on_loss``, only a full queue is reported, by a line in ``stream`` itself.
        """
        super().__init__()
        self._stream = stream
        self._on_loss = on_loss
        self._lines: queue.SimpleQueue[str | None] = queue.SimpleQueue()
        self._lost = 0
        self._thread = threading.Thread(target=self._write, name="log", daemon=True)
        self._thread.start()

    def emit(self, record: logging.LogRecord) -> None:
        self.write(self.format(record))

    def write(self, line: str) -> None:
        """Queue ``line``, which has no line break at its end."""
        if self._lines.qsize() < limits.MAX_QUEUED_LOG_LINES:
            self._lines.put(line)
        else:
            self._lost += 1

    def close(self) -> None:
        """Write the queued lines, for at most ``LOG_FLUSH_S``. ``logging`` calls this at exit, too."""
        if self._thread.is_alive():
            self._lines.put(None)
            self._thread.join(limits.LOG_FLUSH_S)
        super().close()

    def _write(self) -> None:
        while True:
            queued = [self._lines.get()]
            queued += (self._lines.get() for _ in range(min(self._lines.qsize(), _BATCH_LINES)))
            lines = [line for line in queued if line is not None]
            lost, self._lost = self._lost, 0
            if lost and self._on_loss:
                self._on_loss("the file takes them too slowly")
            elif lost:
                text = f"{lost} later lines were lost, because nothing read the log"
                notice = logging.LogRecord(__name__, logging.WARNING, "", 0, text, None, None)
                lines.append(self.format(notice))
            self._write_all(
                "".join(f"{line}\n" for line in lines).encode(errors="backslashreplace")
            )
            if None in queued:
                return
            if len(queued) < _BATCH_LINES:
                time.sleep(_BATCH_S)

    def _write_all(self, data: bytes) -> None:
        try:
            while data:
                written = self._stream.write(data)
                if written is None:  # The stream does not block, and its reader is slow.
                    time.sleep(_FULL_PIPE_S)
                data = data[written or 0 :]
        except OSError as error:  # The terminal was closed, or the disk is full.
            if self._on_loss:
                self._on_loss(str(error))


class LogOutput:
    """Writes the log of this process to one stream, which must not be buffered (``LineWriter``).

    Only this project's packages log below the level ``warning``. py-libp2p logs misbehaving peers and
    failed dials as errors; this program reports them itself.
    """

    def __init__(
        self, stream: RawIOBase | BytesIO, *, is_json: bool, is_journal: bool = False
    ) -> None:
        """Log to ``stream``. In systemd's journal, lines get a priority, and only JSON gets a timestamp."""
        self._is_json = is_json
        formatter = (
            _JSONFormatter()
            if is_json
            else _TextFormatter(is_coloured=stream.isatty(), has_time=not is_journal)
        )
        self._writer = LineWriter(stream)
        self._writer.setFormatter(_JournalFormatter(formatter) if is_journal else formatter)
        root = logging.getLogger()
        root.addHandler(self._writer)
        root.setLevel(logging.WARNING)
        logging.getLogger("libp2p").setLevel(logging.CRITICAL)
        self._fixed: frozenset[str] = frozenset()
        self.set_level("info")

    def set_level(self, level: str) -> None:
        """Log messages of ``level`` and above: ``debug``, ``info``, ``warning`` or ``error``."""
        for name in _OWN - self._fixed:
            logging.getLogger(name).setLevel(level.upper())

    def set_levels(self, levels: LogLevels, default: str) -> None:
        """Apply the levels from the command line.

        A later :meth:`set_level` keeps the per-component levels.
        """
        self.set_level(levels.overall or default)
        for name, level in levels.by_logger.items():
            logging.getLogger(name).setLevel(level.upper())
        self._fixed = frozenset(levels.by_logger)

    def close(self) -> None:
        """Write the last lines, and log nothing more."""
        logging.getLogger().removeHandler(self._writer)
        self._writer.close()

    def report(self, name: str, value: str) -> None:
        """Log a fact about the starting daemon, such as its address. The text format omits its time."""
        logging.getLogger("node.start").info("%s", value, extra={_FACT: name})

    def failed(self, reason: str) -> None:
        """Log why the daemon ends."""
        for line in [reason] if self._is_json else reason.splitlines():
            logging.getLogger("node.daemon").error("%s", line)


class _JournalFormatter(logging.Formatter):
    def __init__(self, inner: logging.Formatter) -> None:
        super().__init__()
        self._inner = inner

    def format(self, record: logging.LogRecord) -> str:
        return with_priority(record.levelname.lower(), self._inner.format(record))


class _TextFormatter(logging.Formatter):
    """``2026-12-18T19:00:00.000Z  warning  disk     text``."""

    def __init__(self, *, is_coloured: bool, has_time: bool) -> None:
        super().__init__()
        self._is_coloured = is_coloured
        self._has_time = has_time
        # The lines of a batch of requests have the same time, level and logger, so one entry is enough.
        self._start = lru_cache(maxsize=1)(self._start_of_line)

    def format(self, record: logging.LogRecord) -> str:
        # Another peer chose parts of some messages. They must not control the terminal.
        text = escape_controls(record.getMessage())
        if (fact := getattr(record, _FACT, None)) is not None:
            return f"{self._coloured(fact.ljust(9), _FACT_COLOUR)}  {text}"
        time_s = getattr(record, EVENT_TIME, record.created)
        line = self._start(time_s, record.levelname, record.name) + text
        if record.exc_info:
            traceback = self.formatException(record.exc_info).splitlines()
            line = "\n".join([line, *map(escape_controls, traceback)])
        return line

    def _start_of_line(self, time_s: float, level_name: str, logger_name: str) -> str:
        level = level_name.lower()
        start = f"{self._coloured(level.ljust(7), _COLOURS.get(level, ''))}  {_component(logger_name):9}  "
        return (
            f"{self._coloured(_time(time_s), _TIME_COLOUR)}  {start}" if self._has_time else start
        )

    def _coloured(self, text: str, colour: str) -> str:
        return f"{colour}{text}{_PLAIN}" if self._is_coloured and colour else text


class _JSONFormatter(logging.Formatter):
    def format(self, record: logging.LogRecord) -> str:
        text, fact = record.getMessage(), getattr(record, _FACT, "")
        fields = {
            "time": _time(getattr(record, EVENT_TIME, record.created)),
            "level": record.levelname.lower(),
            "component": _component(record.name),
            "text": f"{fact}: {text}" if fact else text,
        }
        if record.exc_info:
            fields["traceback"] = self.formatException(record.exc_info)
        return json_text(fields)


def _time(time_s: float) -> str:
    """Format a Unix time as ISO 8601 in UTC, so that the logs of several machines can be merged."""
    time = datetime.fromtimestamp(time_s, UTC)
    return time.isoformat(timespec="milliseconds").replace("+00:00", "Z")


def _component(logger_name: str) -> str:
    package, _, module = logger_name.partition(".")
    if package == "raft_over_libp2p":
        return "raft"
    return module.partition(".")[0] if package == "node" else package
