"""Starts daemons, test peers and Kubos. On Linux, they are killed when the test process ends.

A command that begins with :data:`RAFT_NODE` or :data:`PYTHON_PEER` is forked from a process that has done
the imports. Such a command gets a new interpreter if ``may_fork`` is false, or if its environment changes a
variable such as ``LD_PRELOAD`` or ``PYTHONPATH``. On systems other than Linux, each command is a plain
subprocess.
"""

import atexit
import json
import os
import select
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import weakref
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, suppress
from functools import cache
from pathlib import Path
from typing import IO, Any, Final, TypeAlias

from tests.support.paths import PROJECT
from tests.support.processes import fork_server
from tests.support.processes.namespaces import Namespace
from tests.support.processes.pidfds import pidfd_send_signal

RAFT_NODE: Final = (sys.executable, "-m", "node")
PYTHON_PEER: Final = (sys.executable, "-m", "tests.support.processes.python_peer")
"""The command of a Python test peer. It must run in the project's folder."""

_REPLY_BYTES: Final = 32
_ONE_SERVER: Final = threading.Lock()


class _Child:
    """A child of the fork server, with the methods of ``subprocess.Popen`` that control a process."""

    def __init__(self, command: Sequence[str], replies: socket.socket) -> None:
        self.args = command
        self._replies = replies
        weakref.finalize(self, replies.close)
        reply, pidfds, _, _ = socket.recv_fds(replies, _REPLY_BYTES, 1)
        self.pid, self._pidfd = _number_in(reply), pidfds[0]
        weakref.finalize(self, os.close, self._pidfd)

    def poll(self) -> int | None:
        with suppress(subprocess.TimeoutExpired):
            return self.wait(0)
        return None

    def wait(self, timeout: float | None = None) -> int:
        ending = select.poll()
        ending.register(self._pidfd, select.POLLIN)
        if not ending.poll(None if timeout is None else 1000 * timeout):
            raise subprocess.TimeoutExpired(self.args, timeout)
        return _number_in(self._replies.recv(_REPLY_BYTES, socket.MSG_PEEK))

    def send_signal(self, number: int) -> None:
        with suppress(ProcessLookupError):  # The process has ended.
            pidfd_send_signal(self._pidfd, number)

    def terminate(self) -> None:
        self.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)


Process: TypeAlias = _Child | subprocess.Popen[bytes]


def launch(
    command: Sequence[str | Path],
    stdout: IO[Any],
    stderr: IO[Any] | None = None,
    *,
    stdin: IO[Any] | None = None,
    environment: Mapping[str, str] | None = None,
    cwd: Path | None = None,
    namespace: Namespace | None = None,
    may_fork: bool = True,
) -> Process:
    """Start ``command``. By default it has no input, and its errors go to ``stdout``.

    The environment, the folder and the namespaces default to those of the calling thread.
    """
    words = list(map(str, command))
    with ExitStack() as opened:
        stdin, stderr = stdin or opened.enter_context(Path(os.devnull).open("rb")), stderr or stdout
        if sys.platform != "linux":
            return subprocess.Popen(
                words, stdin=stdin, stdout=stdout, stderr=stderr, env=environment, cwd=cwd
            )
        request = {
            "command": words,
            "environment": dict(os.environ if environment is None else environment),
            "cwd": str(Path(cwd or ".").absolute()),
            "may_fork": may_fork,
        }
        places = {name: f"/proc/thread-self/ns/{name}" for name in fork_server.NAMESPACES}
        if namespace:
            places["net"] = namespace.path
        replies, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        files = [opened.enter_context(theirs), stdin, stdout, stderr]
        files += [opened.enter_context(Path(path).open("rb", 0)) for path in places.values()]
        with _ONE_SERVER:
            socket.send_fds(_server(), [json.dumps(request).encode()], [f.fileno() for f in files])
    return _Child(words, replies)


def run(
    command: Sequence[str | Path], stdin: str = "", *, joins_output: bool = False, **options: Any
) -> subprocess.CompletedProcess[str]:
    """Run ``command`` to its end, and return its output. ``options`` are those of :func:`launch`.

    With ``joins_output``, the standard output also contains the errors.
    """
    reading, writing = os.pipe()
    with (
        tempfile.TemporaryFile("w+") as given,
        os.fdopen(reading) as output,
        tempfile.TemporaryFile("w+") as errors,
    ):
        given.write(stdin)
        given.seek(0)
        with os.fdopen(writing, "w") as theirs:
            process = launch(
                command, theirs, None if joins_output else errors, stdin=given, **options
            )
        try:
            printed, code = output.read(), process.wait()
        finally:
            process.kill()
        errors.seek(0)
        return subprocess.CompletedProcess(command, code, printed, errors.read())


@cache
def _server() -> socket.socket:
    """Start the fork server of this process, and return the socket for requests."""
    requests, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    with theirs:
        server = subprocess.Popen(
            [sys.executable, "-m", fork_server.__name__, str(theirs.fileno())],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            cwd=PROJECT,
            pass_fds=[theirs.fileno()],
        )
    atexit.register(server.wait)
    atexit.register(requests.close)  # This handler runs before the wait, and ends the server.
    return requests


def _number_in(reply: bytes) -> int:
    if not reply:
        raise RuntimeError("the fork server has ended")
    return int(reply)
