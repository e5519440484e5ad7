"""The processes of the demo: daemons that are killed and started again, and short commands."""

import os
import signal
import subprocess
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

import trio

RAFT_NODE = (sys.executable, "-m", "node.cli.main")
"""The command ``raft-node``, also if it is not on the PATH."""
_SETTINGS = ("CLUSTER_", "IPFS_", "RAFT_NODE_", "LIBP2P_")
_SHUTDOWN_S = 15.0
_LOG_LINES_SHOWN = 8


class DemoFailed(Exception):
    """The demonstration did not succeed; the message says why."""


@dataclass(slots=True)
class DaemonProcess:
    """A program that runs until it is stopped. Its output goes to the file ``log``."""

    command: Sequence[str]
    log: Path
    environment: Mapping[str, str] = field(default_factory=dict)
    """Variables besides those of the demo."""
    process: trio.Process | None = field(default=None, repr=False)
    was_stopped: bool = False

    @property
    def is_running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    @property
    def pid(self) -> int | None:
        return self.process.pid if self.process else None

    async def start(self) -> None:
        """Start the program in a session of its own, so that Ctrl-C reaches the demo alone."""
        self.was_stopped = False
        with self.log.open("ab") as log:
            self.process = await trio.lowlevel.open_process(
                self.command,
                env=_environment(self.environment),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    async def kill(self) -> None:
        """End the program with SIGKILL, as a crash would."""
        await self._end(signal.SIGKILL)

    async def stop(self) -> None:
        """End the program with SIGTERM, and with SIGKILL if that takes too long."""
        if self.is_running:
            self.was_stopped = True
            with trio.move_on_after(_SHUTDOWN_S):
                await self._end(signal.SIGTERM)
            await self.kill()

    async def _end(self, number: signal.Signals) -> None:
        if self.process is not None and self.is_running:
            self.process.send_signal(number)
            await self.process.wait()

    def check(self) -> None:
        """Raise ``DemoFailed`` if the program ended by itself."""
        code = self.process.poll() if self.process else None
        if code not in {None, -signal.SIGKILL} and not self.was_stopped:
            raise DemoFailed(
                f"{self.log.stem} ended with exit code {code}\n{self.last_log_lines()}"
            )

    def last_log_lines(self) -> str:
        """Return the end of the program's output."""
        lines = self.log.read_text(errors="replace").splitlines() if self.log.exists() else []
        return "\n".join([f"  {self.log}:", *(f"    {line}" for line in lines[-_LOG_LINES_SHOWN:])])


async def run_command(
    command: Sequence[str], *, folder: Path, environment: Mapping[str, str] | None = None
) -> str:
    """Run ``command`` in ``folder`` and return its output. Ctrl-C reaches the demo alone."""
    done = await trio.run_process(
        command,
        cwd=folder,
        env=_environment(environment or {}),
        capture_stdout=True,
        capture_stderr=True,
        check=False,
        start_new_session=True,
    )
    if done.returncode:
        output = (done.stdout + done.stderr).decode().strip()
        raise DemoFailed(f"{' '.join(command)} failed: {output}")
    return done.stdout.decode()


def _environment(added: Mapping[str, str]) -> dict[str, str]:
    """Leave out the user's settings for a real peer, which could open ports to the network."""
    kept = {name: text for name, text in os.environ.items() if not name.startswith(_SETTINGS)}
    return {**kept, **added}
