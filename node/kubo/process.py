"""One run of the managed Kubo: its start, its output, its socket and its end."""

import logging
import os
import re
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from typing import IO, Final, cast

import trio

from node.config.endpoint import MAX_SOCKET_PATH_BYTES
from node.config.settings import KuboConfig
from node.errors import FolderError
from node.kubo import guard
from node.kubo.commands import kubo_environment
from raft_over_libp2p.threads import run_in_thread

logger = logging.getLogger(__name__)

_READY: Final = "Daemon is ready"
_FATAL: Final = re.compile(r"^(?:Error: |(?=panic: |fatal error: )|\S+\tFATAL\t)(.+)")
_READ_BYTES: Final = 65536
_MAX_LINE_BYTES: Final = 2000
_PROC: Final = Path("/proc/self")
PRIVATE_VARIABLES: Final = {
    "LIBP2P_FORCE_PNET": "1",  # Kubo refuses to run without a swarm key.
    "LIBP2P_TCP_MUX": "false",
    "LIBP2P_TCP_REUSEPORT": "false",  # Otherwise two Kubos could listen on one port.
}


class KuboProcess:
    """``ipfs daemon`` below its guard. The owner must call :meth:`read` regularly, and :meth:`stop`."""

    @classmethod
    async def start(cls, program: Path, config: KuboConfig) -> KuboProcess:
        """Start ``program`` on a prepared repository. Raises ``OSError``."""
        socket = config.socket
        api = f"--api=/unix{socket if _fits(socket) else _PROC / 'cwd' / socket.name}"
        command = [program, "daemon", api, "--migrate=true"]
        private = PRIVATE_VARIABLES if config.is_private else {}

        def start_guard() -> subprocess.Popen[bytes]:
            return subprocess.Popen(  # noqa: S603
                [sys.executable, "-IS", guard.__file__, str(os.getpid()), *map(str, command)],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                cwd=socket.parent,
                env=kubo_environment(config.repository) | private,
                start_new_session=True,  # After Ctrl-C, the peer's running requests still need Kubo.
            )

        # trio's open_process would wait while the embedding program uses all of trio's threads.
        return cls(await run_in_thread(start_guard))

    def __init__(self, process: subprocess.Popen[bytes]) -> None:
        self._guard = process
        self._output = cast("IO[bytes]", process.stdout).fileno()
        self._unfinished_line = b""
        self._last_line = self._fatal_error = ""
        self.is_ready = False

    async def read(self) -> str:
        """Wait for more output. Return why Kubo has ended, or "" if it runs. This may be cancelled."""
        await trio.lowlevel.wait_readable(self._output)
        data = os.read(self._output, _READ_BYTES)
        *lines, rest = (self._unfinished_line + (data or b"\n")).split(b"\n")
        self._unfinished_line = rest[:_MAX_LINE_BYTES]
        for line in filter(bytes.strip, lines):
            self._last_line = text = line[:_MAX_LINE_BYTES].decode(errors="replace").strip()
            logger.debug("%s", text)
            self.is_ready |= text == _READY
            if not self._fatal_error and (fatal := _FATAL.match(text)):
                self._fatal_error = fatal[1]
        return "" if data else self._describe_end(await run_in_thread(self._guard.wait))

    def _describe_end(self, code: int) -> str:
        if code < 0 or code > guard.SIGNAL_BASE:
            return f"it was killed by signal {abs(code) % guard.SIGNAL_BASE}"
        cause = self._fatal_error or (self._last_line if self._last_line != _READY else "")
        return f"it exited with code {code}" + (f": {cause}" if code and cause else "")

    async def stop(self) -> None:
        """End Kubo and wait for that, even if the caller is cancelled."""
        with trio.CancelScope(shield=True):
            await run_in_thread(self._stop_guard)

    def _stop_guard(self) -> None:
        with self._guard:  # This closes the pipes.
            self._guard.terminate()
            with suppress(subprocess.TimeoutExpired):
                self._guard.wait(2 * guard.STOP_S)
            self._guard.kill()


async def connect(socket: Path) -> trio.SocketStream:
    """Connect to the Unix socket ``socket``. With /proc, its path may have any length."""
    if _fits(socket):
        return await trio.open_unix_socket(socket)
    folder = os.open(socket.parent, os.O_RDONLY)
    try:
        return await trio.open_unix_socket(f"{_PROC}/fd/{folder}/{socket.name}")
    finally:
        os.close(folder)


def check_socket(config: KuboConfig) -> None:
    """Raise ``FolderError`` if Kubo's socket is reachable only through /proc, and the system has none."""
    if _fits(config.socket) or (_PROC / "fd").is_dir():
        return
    problem = "has a character that is not printable"
    if (excess_bytes := len(os.fsencode(config.socket)) - MAX_SOCKET_PATH_BYTES) > 0:
        problem = f"is too long by {excess_bytes} byte{'s' * (excess_bytes > 1)}"
    raise FolderError(
        f"the path {str(config.folder.path)!r} {problem} for the socket of a managed Kubo on a system "
        "without /proc; put the peer's folder at a short, plain path"
    )


def _fits(socket: Path) -> bool:
    return len(os.fsencode(socket)) <= MAX_SOCKET_PATH_BYTES and str(socket).isprintable()
