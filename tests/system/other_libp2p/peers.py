"""Builds and runs a peer of go-libp2p or js-libp2p.

Its arguments are its only security protocol (``noise`` or ``tls``), and its secret or "". It prints its
multiaddr, and then answers each command with one line, which starts with ``error:`` after a failure:

* ``dial MULTIADDR`` and ``ping MULTIADDR`` answer ``ok``.
* ``protocols MULTIADDR`` lists the protocols that identify has reported for that peer.
* ``digest MULTIADDR FILE`` sends the file over ``DIGEST_PROTOCOL``, and answers what that peer returns.
"""

import shutil
import subprocess
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

import trio

from tests.support.processes.go_build import build_go_program

DIGEST_PROTOCOL: Final = "/test/digest/1.0.0"
"""Reads a stream to its end, and answers with the SHA-256 in hexadecimal digits."""

_HERE: Final = Path(__file__).resolve().parent
_INSTALL_S: Final = 600


def build_go() -> list[Path]:
    """Return the command of the go-libp2p peer."""
    return [build_go_program(_HERE / "go")]


def install_js(folder: Path) -> list[Path]:
    """Install the js-libp2p peer and its locked packages in ``folder``, and return its command."""
    for name in ("package.json", "package-lock.json", "peer.mjs"):
        shutil.copy(_HERE / "js" / name, folder)
    subprocess.run(
        ["npm", "ci", "--engine-strict", "--ignore-scripts", "--no-audit", "--no-fund"],
        cwd=folder,
        check=True,
        timeout=_INSTALL_S,
    )
    return [Path("node"), folder / "peer.mjs"]


@dataclass(frozen=True)
class OtherPeer:
    """A running peer. ``address`` is its multiaddr without its ID."""

    process: trio.Process
    address: str
    peer_id: str

    async def ask(self, *words: object) -> str:
        await self.process.stdin.send_all(f"{' '.join(map(str, words))}\n".encode())
        return await _read_line(self.process)


@asynccontextmanager
async def open_peer(
    command: Sequence[Path], security: str, secret: str
) -> AsyncIterator[OtherPeer]:
    """Run a peer until the block ends."""
    run = partial(
        trio.run_process,
        [*command, security, secret],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    )
    async with trio.open_nursery() as nursery:
        process = await nursery.start(run)
        async with process.stdin, process.stdout:
            address, _, peer_id = (await _read_line(process)).partition("/p2p/")
            yield OtherPeer(process, address, peer_id)
        nursery.cancel_scope.cancel()


async def _read_line(process: trio.Process) -> str:
    line = b""
    while not line.endswith(b"\n"):
        piece = await process.stdout.receive_some()
        assert piece, "the peer has ended; its standard error has the cause"
        line += piece
    return line.decode().strip()
