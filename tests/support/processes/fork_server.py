"""``python -m tests.support.processes.fork_server FD`` is the parent of all that ``launcher`` starts.

It forks for each request on the Unix socket FD. The child runs one of the preloaded modules, or executes
another program. When FD is closed, the server kills all its children and ends.

A request is a JSON object with file descriptors: a socket for the replies, the three standard streams, and
the namespaces. The first reply is the process ID with a pidfd. The second reply is the exit code.
"""

import atexit
import ctypes
import gc
import importlib
import json
import os
import random
import runpy
import selectors
import signal
import socket
import sys
import tempfile
import threading
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from tests.support.processes.pidfds import pidfd_open, pidfd_send_signal

NAMESPACES: Final = ("mnt", "net")
_PRELOADED: Final = {
    "node": ("node.cli.main", "node.cli.pin", "node.cli.status", "node.daemon.run", "httpcore"),
    "tests.support.processes.python_peer": ("tests.support.processes.python_peer.main",),
}
"""For each ``python -m`` that a fork can replace, the imports that take most of its start."""
_START_VARIABLES: Final = ("PYTHON", "LD_", "LC_", "LANG", "MALLOC_", "LIBP2P_DEBUG")
"""Prefixes of the variables that take effect only before or during the imports."""
_MAX_REQUEST_BYTES: Final = 1 << 20
_PR_SET_PDEATHSIG: Final = 1


class _Server:
    def __init__(self, requests: socket.socket) -> None:
        self._requests = requests
        self._children: dict[int, tuple[int, socket.socket]] = {}
        """The process ID and the socket for the replies, by pidfd."""
        self._loaded: set[str] = set()
        self._generators: list[random.Random] = []
        self._selector = selectors.PollSelector()
        self._selector.register(requests, selectors.EVENT_READ)

    def serve(self) -> str:
        """Fork for each request. The call returns only in a child, with the module that it must run."""
        while True:
            for key, _ in self._selector.select():
                if key.fd in self._children:
                    self._reap(key.fd)
                    continue
                text, fds, _, _ = socket.recv_fds(
                    self._requests, _MAX_REQUEST_BYTES, 4 + len(NAMESPACES)
                )
                if not text:
                    self._end()
                if module := self._fork(json.loads(text), fds):
                    return module

    def _fork(self, request: Mapping[str, Any], fds: Sequence[int]) -> str | None:
        module = _module_of(request)
        if module and module not in self._loaded:
            self._load(module)
        if process_id := os.fork():
            replies, pidfd = socket.socket(fileno=fds[0]), pidfd_open(process_id)
            self._children[pidfd] = process_id, replies
            self._selector.register(pidfd, selectors.EVENT_READ)
            for fd in fds[1:]:
                os.close(fd)
            with suppress(ConnectionError):  # The launcher no longer waits for the reply.
                socket.send_fds(replies, [b"%d" % process_id], [pidfd])
            return None
        self._requests.close()
        for pidfd, (_, replies) in self._children.items():
            os.close(pidfd)
            replies.close()
        _take_place(fds, request["cwd"])
        if not module:
            for number in (signal.SIGINT, signal.SIGPIPE, signal.SIGXFSZ):
                signal.signal(number, signal.SIG_DFL)
            os.execvpe(request["command"][0], request["command"], request["environment"])  # noqa: S606
        for generator in self._generators:
            generator.seed()
        _renew_interpreter(request["command"][2:], request["environment"])
        return module

    def _load(self, module: str) -> None:
        gc.disable()
        for name in _PRELOADED[module]:
            importlib.import_module(name)
        if threading.active_count() != 1:
            raise RuntimeError(f"a fork would lose threads: {threading.enumerate()}")
        self._loaded.add(module)
        self._generators += [each for each in gc.get_objects() if type(each) is random.Random]
        gc.freeze()  # Otherwise a child's garbage collector would copy each page that it scans.
        gc.enable()

    def _reap(self, pidfd: int) -> None:
        process_id, replies = self._children.pop(pidfd)
        self._selector.unregister(pidfd)
        os.close(pidfd)
        code = os.waitstatus_to_exitcode(os.waitpid(process_id, 0)[1])
        with replies, suppress(ConnectionError):  # The test has dropped its ``Process``.
            replies.send(b"%d" % code)

    def _end(self) -> None:
        # Kill each child, because Linux clears the parent-death signal of one that changes its user.
        for pidfd in list(self._children):
            pidfd_send_signal(pidfd, signal.SIGKILL)
            self._reap(pidfd)
        os._exit(0)


def _module_of(request: Mapping[str, Any]) -> str | None:
    """Return the module of the command, or None if the command needs a real start."""
    command = request["command"]
    changed = request["environment"].items() ^ os.environ.items()
    if not request["may_fork"] or any(name.startswith(_START_VARIABLES) for name, _ in changed):
        return None
    return next((name for name in _PRELOADED if command[:3] == [sys.executable, "-m", name]), None)


def _take_place(fds: Sequence[int], cwd: str) -> None:
    """Give this child its standard streams, its namespaces and its folder."""
    libc = ctypes.CDLL(None, use_errno=True)
    libc.prctl(_PR_SET_PDEATHSIG, ctypes.c_ulong(signal.SIGKILL))
    for number, fd in enumerate(fds[1:4]):
        os.dup2(fd, number)
    for name, fd in zip(NAMESPACES, fds[4:], strict=True):
        is_there = os.path.samestat(os.fstat(fd), Path("/proc/self/ns", name).stat())
        if not is_there and libc.setns(fd, 0):
            raise OSError(ctypes.get_errno(), f"cannot enter the namespace {name}")
    for fd in fds:
        os.close(fd)
    os.chdir(cwd)


def _renew_interpreter(arguments: list[str], environment: Mapping[str, str]) -> None:
    """Give this child its own arguments, environment and streams. The seed of ``hash`` cannot change."""
    signal.signal(signal.SIGINT, signal.default_int_handler)
    sys.argv = arguments
    os.environ.clear()
    os.environ.update(environment)
    time.tzset()
    tempfile.tempdir = None
    sys.stdin, sys.stdout, sys.stderr = (
        open(number, old.mode, 1 if number == 2 else -1, old.encoding, old.errors, closefd=False)  # noqa: SIM115
        for number, old in enumerate((sys.stdin, sys.stdout, sys.stderr))
    )


def _exit_early(codes: Sequence[int]) -> None:
    """End this child before Python frees its modules, if ``codes`` has an exit code.

    Freeing the modules would copy their shared pages, which takes longer than most commands.
    """
    for code in codes:
        for stream in (sys.stdout, sys.stderr):
            if not stream.closed:
                stream.flush()
        os._exit(code)


def _main() -> None:
    # After Ctrl-C, the tests still need this server to stop their daemons.
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    codes: list[int] = []
    # Python runs this handler last, so the child's threads and other exit handlers still finish.
    atexit.register(_exit_early, codes)
    module = _Server(socket.socket(fileno=int(sys.argv[1]))).serve()
    try:
        runpy.run_module(module, run_name="__main__", alter_sys=True)
    except SystemExit as end:
        if isinstance(end.code, int):
            codes.append(end.code)
        raise


if __name__ == "__main__":
    _main()
