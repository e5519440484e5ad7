"""Keeps a power failure during a write to ``ipfs files`` from stopping the managed Kubo for good.

Kubo syncs the CID of that tree's root before the peer syncs its block, and does not start without the block.
So the peer remembers the last root that it has synced, and puts it back after such a failure.
"""

import re
from contextlib import suppress
from pathlib import Path
from typing import Final

import trio

from keys.private_file import replace_private_file
from node.config.settings import KuboConfig
from node.errors import IPFSUnavailable
from node.kubo.commands import kubo_environment, run_command
from node.kubo.durability import Durability
from node.kubo.process import connect
from raft_over_libp2p.threads import run_in_thread

_LOST_ROOT: Final = "error loading filesroot"
"""Kubo exits with this text in its error if it cannot read the root of ``ipfs files``."""
SAVED_ROOT: Final = "raft-node.files-root"
_REQUEST: Final = b"POST /api/v0/files/stat?arg=/ HTTP/1.0\r\nHost: localhost\r\n\r\n"
_HASH: Final = re.compile(rb'"Hash":"(\w+)"')
_ANSWER_S: Final = 2.0
_MAX_ANSWER_BYTES: Final = 65536


class FilesRoot:
    """The last synced root of ``ipfs files`` in one repository."""

    def __init__(self, config: KuboConfig, durability: Durability) -> None:
        self._config = config
        self._durability = durability
        self._saved = ""
        self._is_lost = False

    def note_end(self, error: str) -> None:
        """Note whether Kubo has exited because of a lost root. ``error`` is empty if Kubo runs."""
        self._is_lost = _LOST_ROOT in error

    async def remember(self) -> None:
        """Save the root CID of ``ipfs files``, once its blocks are on the disk.

        Each call asks Kubo, because the tree can return to an earlier root without a new block. A garbage
        collection then deletes the saved root. A failure is ignored, and the next call tries again.
        """
        with suppress(OSError, trio.BrokenResourceError, IPFSUnavailable):
            with trio.move_on_after(_ANSWER_S):
                if (root := await self._ask()) and root != self._saved:
                    await self._durability.sync()
                    await run_in_thread(
                        replace_private_file, self._config.repository / SAVED_ROOT, root
                    )
                    self._saved = root

    async def _ask(self) -> str:
        answer = b""
        async with await connect(self._config.socket) as stream:
            await stream.send_all(_REQUEST)
            while len(answer) < _MAX_ANSWER_BYTES and (data := await stream.receive_some()):
                answer += data
        return found[1].decode() if (found := _HASH.search(answer)) else ""

    def restore(self, program: Path) -> str:
        """Replace a lost root by the remembered one, and return a message if that has worked. This blocks."""
        self._saved = ""  # The repository may be a new one.
        if not self._is_lost:
            return ""
        with suppress(OSError, ValueError):
            root = (self._config.repository / SAVED_ROOT).read_text()
            command = [str(program), "files", "chroot", "--confirm", "--", root]
            environment = kubo_environment(self._config.repository)
            if root and not run_command(command, environment=environment)[0]:
                return (
                    f"`ipfs files` has lost its last changes, and is back at its synced root {root}"
                )
        return ""
