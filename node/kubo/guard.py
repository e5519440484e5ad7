"""A script that runs a command only as long as its parent lives: ``guard.py PARENT_PID COMMAND...``.

Kubo does not watch its parent. Linux's parent-death signal follows a *thread*, and the peer starts
processes from temporary threads, so it cannot use that signal itself.

The guard stops the command when its standard input closes, when it gets SIGTERM, or when it has another
parent. The last check is needed if a forked child of the peer keeps the input open. The guard copies the
command's output, and exits with the command's code, or with 128 plus the number of its signal.
"""

import ctypes
import math
import os
import select
import signal
import subprocess
import sys
import time
from contextlib import suppress

STOP_S = 4.0
"""The time between SIGTERM and SIGKILL."""
SIGNAL_BASE = 128
_CHECK_S = 0.5
_PR_SET_PDEATHSIG = 1
_INPUT, _OUTPUT = 0, 1


def _die_with_guard() -> None:
    if sys.platform == "linux":
        ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)


def _guard(parent: int, command: list[str]) -> int:
    output, child_output = os.pipe()
    # The command gets a process group, because `ipfs` may be a script that starts the real program.
    child = subprocess.Popen(  # noqa: S603
        command,
        stdin=subprocess.DEVNULL,
        stdout=child_output,
        stderr=child_output,
        process_group=0,
        umask=0o077,
        preexec_fn=_die_with_guard,  # noqa: PLW1509 - this process has one thread
    )
    os.close(child_output)
    os.set_blocking(_OUTPUT, False)  # Output is dropped if the peer does not read it.
    watched, kill_at = [_INPUT, output], math.inf

    def stop(*_: object) -> None:
        nonlocal watched, kill_at
        if kill_at == math.inf:
            watched, kill_at = [output], time.monotonic() + STOP_S
            with suppress(OSError):
                os.killpg(child.pid, signal.SIGTERM)

    signal.signal(signal.SIGTERM, stop)
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    while time.monotonic() < kill_at:
        readable, _, _ = select.select(watched, [], [], _CHECK_S)
        if _INPUT in readable or os.getppid() != parent or child.poll() is not None:
            stop()
        if output in readable:
            if not (data := os.read(output, 65536)):
                break
            with suppress(OSError):
                os.write(_OUTPUT, data)
    with suppress(OSError):
        os.killpg(child.pid, signal.SIGKILL)
    code = child.wait()
    return code if code >= 0 else SIGNAL_BASE - code


if __name__ == "__main__":
    sys.exit(_guard(int(sys.argv[1]), sys.argv[2:]))
