"""Starts ``raft-node``."""

import gc
import os
import signal
from typing import Final, NoReturn

_GC_THRESHOLD: Final = 100_000
"""The number of new objects that triggers a garbage collection.
The imports of a short command create fewer objects, and no garbage."""


def main() -> NoReturn:
    """Run the command line."""
    gc.set_threshold(_GC_THRESHOLD)
    if os.getpid() == 1:
        _end_at_sigterm()
    from node.cli.main import main as run

    try:
        run()
    finally:
        gc.freeze()  # Python would otherwise collect all modules at its exit.


def _end_at_sigterm() -> None:
    """Let SIGTERM end the first process of a container, as it ends any other process.

    Linux drops the signal if that process has no handler, and the daemon sets its own only after its imports.
    """
    signal.signal(signal.SIGTERM, lambda number, _frame: os._exit(128 + number))
    # The image's entrypoint blocks the signal, so that it is not lost while Python starts.
    signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGTERM})


if __name__ == "__main__":
    main()
