"""Records what the clients and the faults did."""

import time
from collections import Counter
from pathlib import Path
from threading import Lock


class Journal:
    """A file with a line for each event. Any thread may write."""

    def __init__(self, path: Path) -> None:
        self.counts: Counter[str] = Counter()
        """The number of events of each kind."""
        self.notes: list[str] = []
        """Measurements for the summary."""
        self._path = path
        self._lock = Lock()

    def note(self, text: str) -> None:
        self.notes.append(text)
        self.write("measured", text)

    def write(self, kind: str, details: str = "") -> None:
        """Append an event. Its time is that of the clock which the daemons' logs show."""
        seconds, milliseconds = divmod(time.time_ns() // 10**6, 1000)
        stamp = f"{time.strftime('%H:%M:%S', time.localtime(seconds))}.{milliseconds:03}"
        with self._lock, self._path.open("a") as file:
            self.counts[kind] += 1
            file.write(f"{stamp} {kind}: {details}\n")
