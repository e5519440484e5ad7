"""Sends plain data between two processes, over a connection like that of two members."""

import subprocess
import sys
import time
from typing import Final

import trio
from multiaddr import Multiaddr

from benchmarks.plan import PROJECT
from benchmarks.validity import InvalidRun
from keys.cluster_secret import ClusterSecret
from keys.identity import Identity
from keys.peer_id import PeerID
from node.swarm.stream_host import SwarmStreams
from raft_over_libp2p.host.host import open_swarm
from raft_over_libp2p.transport.streams import RaftStream

_PROTOCOL: Final = "/benchmark/data"
_SECRET: Final = ClusterSecret.from_hex("ab" * 32)
_SENDER: Final = Identity(bytes(32))
_TIMEOUT_S: Final = 300.0


def transfer_s(size_mb: int) -> float:
    """Return the time in which ``size_mb`` arrive from another process."""
    command = [sys.executable, "-m", __name__, str(size_mb)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, cwd=PROJECT) as sender:
        try:
            address = sender.stdout.readline().strip() if sender.stdout else ""
            return trio.run(_receive, Multiaddr(address), size_mb * 10**6)
        finally:
            sender.kill()


async def _receive(address: Multiaddr, size_bytes: int) -> float:
    async with open_swarm(Identity.generate(), _SECRET) as swarm:
        await swarm.connect(_SENDER.peer_id, [address])
        stream = await SwarmStreams(swarm.host, swarm.dial).open_stream(_SENDER.peer_id, _PROTOCOL)
        began = time.monotonic()
        await stream.write(b"!", _TIMEOUT_S)
        while size_bytes > 0:
            if not (data := await stream.read()):
                raise InvalidRun("the plain transfer ended early")
            size_bytes -= len(data)
        return time.monotonic() - began


async def _send(size_mb: int) -> None:
    async def serve(stream: RaftStream, _peer: PeerID) -> None:
        piece = bytes(10**6)
        await stream.read()
        for _ in range(size_mb):
            await stream.write(piece, _TIMEOUT_S)
        await stream.close()

    async with open_swarm(_SENDER, _SECRET, [Multiaddr("/ip4/127.0.0.1/tcp/0")]) as swarm:
        SwarmStreams(swarm.host, swarm.dial).serve(_PROTOCOL, serve)
        print(swarm.listen_addrs[0], flush=True)
        await trio.sleep(_TIMEOUT_S)


if __name__ == "__main__":
    trio.run(_send, int(sys.argv[1]))
