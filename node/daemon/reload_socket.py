"""The socket through which ``raft-node reload`` asks a daemon for a reload, and gets the result.

A signal has no answer, so the sender of SIGHUP cannot tell whether the reload worked.

1. A connection is the request. The daemon reads its settings after it has accepted the connection, and
   answers after it has applied or refused them.
2. The socket has a name in Linux's abstract namespace, made from the identity of the peer's folder. It is
   no file, so a crash leaves nothing behind, and the folder's path may have any length.
3. Such a name has no permissions, so each side checks the user of the other one.
"""

import json
import logging
import os
import socket
import struct
import sys
from collections.abc import Awaitable, Callable
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final

import trio

from node.config.folder_access import explain
from node.errors import ExitCode, FolderError, NodeError

logger = logging.getLogger(__name__)

_CREDENTIALS: Final = struct.Struct("iII")
"""Linux's ``struct ucred``: the IDs of a process, its user and its group."""
_ROOT: Final = 0
_BACKLOG: Final = 16
_MAX_LINES: Final = 16
_MAX_LINE_CHARS: Final = 2000
_MAX_ANSWER_BYTES: Final = 1 << 20
_SEND_S: Final = 1.0
_ACCEPT_PAUSE_S: Final = 0.1
_ANSWER_S: Final = 60.0
"""How long the command waits for the daemon. systemd gives a reload 90 s by default."""


async def serve_reloads(
    folder: Path,
    reload: Callable[[], Awaitable[tuple[bool, list[str]]]],
    *,
    task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Answer requests, one at a time. ``reload`` returns whether it worked, and its report."""
    if sys.platform != "linux":
        task_status.started()
        return
    with ExitStack() as stack:
        try:
            # A unit may forbid Unix sockets with RestrictAddressFamilies=.
            listener = stack.enter_context(trio.socket.socket(socket.AF_UNIX))
            await listener.bind(_name(folder))
            listener.listen(_BACKLOG)
        except OSError as error:
            logger.warning("`raft-node reload` cannot reach this daemon (%s); send SIGHUP", error)
            return
        finally:
            task_status.started()
        while True:
            try:
                client, _ = await listener.accept()
            except OSError:  # The process has no free file descriptor.
                await trio.sleep(_ACCEPT_PAUSE_S)
                continue
            async with trio.SocketStream(client) as stream:
                if _user_of(client) in {_ROOT, os.geteuid()}:
                    is_done, report = await reload()
                else:
                    is_done, report = False, ["only the daemon's user and root may reload it"]
                lines = [line[:_MAX_LINE_CHARS] for line in report[:_MAX_LINES]]
                with trio.move_on_after(_SEND_S), suppress(trio.BrokenResourceError):
                    await stream.send_all(json.dumps({"done": is_done, "report": lines}).encode())


def request_reload(folder: Path) -> list[str]:
    """Make the daemon of ``folder`` reload its settings. Return its report when they are in effect.

    Raises:
        NodeError: the daemon refused the settings, does not run, or did not answer.

    """
    if sys.platform != "linux":
        raise NodeError("this command needs Linux. Send SIGHUP to the daemon", ExitCode.USAGE)
    try:
        name, owner = _name(folder), os.stat(f"{folder}/.").st_uid  # noqa: PTH116 - enters the folder
    except OSError as error:
        raise FolderError(explain(error)) from error
    with socket.socket(socket.AF_UNIX) as daemon:
        daemon.settimeout(_ANSWER_S)
        try:
            daemon.connect(name)
        except OSError as error:
            raise NodeError(
                f"no daemon of {folder} takes requests: it is stopped, still starting, in another "
                "container, or of an earlier release, which needs SIGHUP",
                ExitCode.UNREACHABLE,
            ) from error
        if (user := _user_of(daemon)) not in {_ROOT, os.geteuid(), owner}:
            raise NodeError(
                f"the program that answers runs as user {user}, who does not own {folder}. If that is "
                "the daemon's user, run this command as that user",
                ExitCode.OUTCOME_UNKNOWN,
            )
        try:
            with daemon.makefile("rb") as stream:
                answer = json.loads(stream.read(_MAX_ANSWER_BYTES))
        except (OSError, ValueError) as error:
            raise NodeError(
                "the daemon stopped or did not answer. Its log shows whether it has reloaded",
                ExitCode.OUTCOME_UNKNOWN,
            ) from error
    report: list[str] = answer["report"]
    if not answer["done"]:
        raise NodeError("\n".join(report))
    return report


def _name(folder: Path) -> str:
    status = folder.stat()
    return f"\0raft-node/reload/{status.st_dev}/{status.st_ino}"


def _user_of(connection: socket.socket | trio.socket.SocketType) -> int:
    packed = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
    return int(_CREDENTIALS.unpack(packed)[1])
