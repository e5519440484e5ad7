"""Reads commands and writes answers, like the Go peer's ``console.go``."""

import json
import os
import traceback
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Final, TypeAlias

import trio

from raft_over_libp2p.errors import RaftError
from raft_over_libp2p.host.errors import DialFailed

Command: TypeAlias = Callable[..., Awaitable[object]]
"""Takes the fields of a request as keyword arguments, and returns the result."""

_STDIN: Final = 0
_STDOUT: Final = 1


class CommandFailed(Exception):
    """A command failed. The message says why."""


class Console:
    """Reads each command from a JSON line, and writes each answer as one. Commands run concurrently."""

    def __init__(self) -> None:
        # Closing these duplicates does not close the standard streams of the process.
        self._in = trio.lowlevel.FdStream(os.dup(_STDIN))
        self._out = trio.lowlevel.FdStream(os.dup(_STDOUT))
        self._writing = trio.Lock()

    async def serve(self, commands: Mapping[str, Command]) -> dict[str, Any]:
        """Run commands until the command ``quit``, and return that request.

        At the end of input, the process ends at once without a shutdown, as if it were killed.
        """
        async with trio.open_nursery() as nursery:
            buffer = bytearray()
            async for chunk in self._in:
                buffer += chunk
                *lines, rest = buffer.split(b"\n") if b"\n" in chunk else [buffer]
                buffer = bytearray(rest)
                for line in lines:
                    request = json.loads(line)
                    if request["cmd"] == "quit":
                        nursery.cancel_scope.cancel()
                        return dict(request)
                    nursery.start_soon(self._run, commands, request)
            os._exit(0)

    async def send(self, message: Mapping[str, object]) -> None:
        async with self._writing:
            await self._out.send_all(json.dumps(message).encode() + b"\n")

    async def _run(self, commands: Mapping[str, Command], request: dict[str, Any]) -> None:
        number, name = request.pop("id"), request.pop("cmd")
        command = commands.get(name)
        if command is None:
            await self.send({"id": number, "error": f'unknown command "{name}"'})
            return
        try:
            result = await command(**request)
        except (RaftError, DialFailed, CommandFailed) as error:
            await self.send({"id": number, "error": f"{type(error).__name__}: {error}"})
        except Exception:  # noqa: BLE001 - the test gets every error as the answer
            await self.send({"id": number, "error": traceback.format_exc()})
        else:
            await self.send({"id": number, "result": result})
