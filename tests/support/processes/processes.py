"""Starts test peers: as new processes, or forked from a Python process that has imported their modules."""

from __future__ import annotations

import json
import os
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Final, Protocol, TypeAlias

import trio

from tests.support.paths import PROJECT
from tests.support.processes.python_peer.forks import MAX_REQUEST_BYTES, STANDARD_STREAMS

PYTHON_PEER: Final = (sys.executable, "-m", "tests.support.processes.python_peer")
"""The command of a Python peer. It must run in the project's folder."""


class Running(Protocol):
    """The part of ``trio.Process`` that :class:`PeerProcess` uses."""

    @property
    def stdin(self) -> trio.abc.SendStream | None: ...

    @property
    def stdout(self) -> trio.abc.ReceiveStream | None: ...

    @property
    def stderr(self) -> trio.abc.ReceiveStream | None: ...

    def kill(self) -> None: ...

    def send_signal(self, sig: signal.Signals) -> None: ...

    async def wait(self) -> object:
        """Wait until the process has ended."""
        ...


Spawn: TypeAlias = Callable[[Sequence[str]], Awaitable[Running]]
"""Starts a command with pipes for its standard streams."""


async def spawn(command: Sequence[str]) -> Running:
    return await trio.lowlevel.open_process(
        command,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        cwd=PROJECT,
    )


class PythonForks:
    """Starts Python peers within milliseconds. All tests of a process share one instance. Linux only."""

    def __init__(self) -> None:
        ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with theirs:
            self._process = subprocess.Popen(
                [*PYTHON_PEER[:-1], f"{PYTHON_PEER[-1]}.forks", str(theirs.fileno())],
                stdin=subprocess.DEVNULL,
                cwd=PROJECT,
                pass_fds=[theirs.fileno()],
            )
        self._requests = ours
        self._one_at_a_time = threading.Lock()

    def close(self) -> None:
        self._requests.close()
        self._process.wait()

    async def spawn(self, command: Sequence[str]) -> Running:
        """Start ``command``, which must begin with :data:`PYTHON_PEER`."""
        pidfd, ours = await trio.to_thread.run_sync(self._fork, command[len(PYTHON_PEER) :])
        return _Fork(pidfd, *ours)

    def _fork(self, arguments: Sequence[str]) -> tuple[int, list[int]]:
        """Return the pidfd of the new process, and our ends of its standard streams."""
        (child_in, our_in), (our_out, child_out), (our_err, child_err) = (
            os.pipe() for _ in range(STANDARD_STREAMS)
        )
        theirs = [child_in, child_out, child_err]
        with self._one_at_a_time:  # the peers of a cluster start concurrently
            socket.send_fds(self._requests, [json.dumps(arguments).encode()], theirs)
            answer, pidfds, _, _ = socket.recv_fds(self._requests, MAX_REQUEST_BYTES, 1)
        for end in theirs:
            os.close(end)
        if not answer:
            raise RuntimeError(f"the process that forks has ended: {self._process.wait()}")
        return pidfds[0], [our_in, our_out, our_err]


class _Fork:
    """A process that :class:`PythonForks` started, controlled through its pidfd."""

    def __init__(self, pidfd: int, stdin: int, stdout: int, stderr: int) -> None:
        self._pidfd = pidfd
        self.stdin = trio.lowlevel.FdStream(stdin)
        self.stdout = trio.lowlevel.FdStream(stdout)
        self.stderr = trio.lowlevel.FdStream(stderr)

    def __del__(self) -> None:
        os.close(self._pidfd)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)

    def send_signal(self, sig: signal.Signals) -> None:
        with suppress(ProcessLookupError):  # the process has ended
            signal.pidfd_send_signal(self._pidfd, sig)

    async def wait(self) -> None:
        """Wait until the process has ended. Only its parent can read the exit code."""
        await trio.lowlevel.wait_readable(self._pidfd)
