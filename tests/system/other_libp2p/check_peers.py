"""The host of ``open_swarm`` against go-libp2p and js-libp2p.

The file's name keeps it out of ``make test-all``, because it downloads npm packages.
"""

import hashlib
import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import pytest
from libp2p.abc import INetStream
from libp2p.host.ping import PingService
from libp2p.network.stream.exceptions import StreamEOF
from libp2p.peer.id import ID
from multiaddr import Multiaddr

from keys import ClusterSecret, Identity
from node import open_swarm
from raft_over_libp2p.host.errors import DialFailed
from raft_over_libp2p.host.host import PeerSwarm
from tests.support.waiting import PATIENCE_S, eventually
from tests.system.other_libp2p.peers import DIGEST_PROTOCOL, build_go, install_js, open_peer

# The fixture's downloads and builds have their own limits.
pytestmark = pytest.mark.timeout(120, func_only=True)

SECRET, OTHER_SECRET = "ab" * 32, "cd" * 32
DATA = random.Random(0).randbytes(1 << 20)
"""It exceeds a Noise frame, a TLS record and the first window of Yamux."""
DIGEST = hashlib.sha256(DATA).hexdigest()


@pytest.fixture(scope="module", params=["go", "js"])
def command(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> list[Path]:
    return build_go() if request.param == "go" else install_js(tmp_path_factory.mktemp("js"))


async def _read_all(stream: INetStream) -> bytes:
    data = bytearray()
    with suppress(StreamEOF):
        while piece := await stream.read(65536):
            data += piece
    return bytes(data)


async def _serve_digest(stream: INetStream) -> None:
    await stream.write(hashlib.sha256(await _read_all(stream)).hexdigest().encode())
    await stream.close()


@asynccontextmanager
async def _open_ours(secret: str) -> AsyncIterator[tuple[PeerSwarm, Multiaddr]]:
    """Yield a swarm that serves ``DIGEST_PROTOCOL``, and its multiaddr."""
    key = ClusterSecret.from_hex(secret) if secret else None
    async with open_swarm(Identity.generate(), key, [Multiaddr("/ip4/127.0.0.1/tcp/0")]) as swarm:
        swarm.host.set_stream_handler(DIGEST_PROTOCOL, _serve_digest)
        yield swarm, swarm.host.get_addrs()[0]


@pytest.mark.parametrize("dialler", ["ours", "theirs"])
@pytest.mark.parametrize("secret", ["", SECRET], ids=["public", "private"])
@pytest.mark.parametrize("security", ["noise", "tls"])
async def test_identify_ping_and_a_programs_protocol_work_in_both_directions(
    command: list[Path], tmp_path: Path, security: str, secret: str, dialler: str
) -> None:
    (tmp_path / "data").write_bytes(DATA)
    async with open_peer(command, security, secret) as other, _open_ours(secret) as (swarm, own):
        host, peer = swarm.host, ID.from_base58(other.peer_id)
        if dialler == "ours":
            await swarm.connect(other.peer_id, [Multiaddr(other.address)], timeout_s=PATIENCE_S)
        else:
            assert "ok" == await other.ask("dial", own)

        await eventually(lambda: other.ask("protocols", own), lambda text: DIGEST_PROTOCOL in text)
        store = host.get_peerstore()
        await eventually(
            lambda: peer in store.peer_ids() and DIGEST_PROTOCOL in store.get_protocols(peer)
        )

        assert "ok" == await other.ask("ping", own)
        assert 1 == len(await PingService(host).ping(peer))

        assert DIGEST == await other.ask("digest", own, tmp_path / "data")
        stream = await host.new_stream(peer, [DIGEST_PROTOCOL])
        await stream.write(DATA)
        await stream.close_write()
        assert DIGEST.encode() == await _read_all(stream)


@pytest.mark.parametrize("secret", ["", OTHER_SECRET], ids=["no-secret", "other-secret"])
async def test_peer_outside_of_the_private_network_cannot_connect_in_either_direction(
    command: list[Path], secret: str
) -> None:
    async with open_peer(command, "noise", secret) as other, _open_ours(SECRET) as (swarm, own):
        assert (await other.ask("dial", own)).startswith("error:")
        with pytest.raises(DialFailed):
            await swarm.connect(other.peer_id, [Multiaddr(other.address)])
