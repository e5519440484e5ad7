"""The daemon's address book: who answers where, what lasts, and whom nobody dials any more."""

import errno
import logging
import socket
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

import pytest
from multiaddr import Multiaddr

from keys.cluster_secret import ClusterSecret
from keys.identity import Identity
from keys.peer_id import PeerID
from node.swarm.addresses import SwarmAddresses
from node.swarm.peerstore import Peerstore
from raft_over_libp2p.host.errors import DialFailed
from raft_over_libp2p.host.host import PeerSwarm, open_swarm

ANY = Multiaddr("/ip4/127.0.0.1/tcp/0")
SECRET = ClusterSecret.from_hex("ab" * 32)
NOBODY = Identity(bytes([9]) * 32).peer_id
ELSEWHERE = "/ip4/10.0.0.9/tcp/9096"


def _multiaddr(peer: PeerID, address: object) -> bytes:
    return Multiaddr(f"{address}/p2p/{peer}").to_bytes()


def _addresses(swarm: PeerSwarm, folder: Path, *lines: str) -> SwarmAddresses:
    return SwarmAddresses(swarm, Peerstore.of(lines, source="test"), folder / "peerstore")


@asynccontextmanager
async def _swarms(count: int) -> AsyncIterator[list[PeerSwarm]]:
    async with AsyncExitStack() as stack:
        yield [
            await stack.enter_async_context(
                open_swarm(Identity(bytes([n + 1]) * 32), SECRET, [ANY])
            )
            for n in range(count)
        ]


@pytest.mark.slow
@pytest.mark.parametrize("is_connected", [False, True])
async def test_a_peer_is_reached_where_it_listens(tmp_path: Path, *, is_connected: bool) -> None:
    async with _swarms(2) as [one, two]:
        addresses = _addresses(one, tmp_path)
        if is_connected:
            await one.connect(two.peer_id, two.listen_addrs)

        await addresses.reach(
            two.peer_id, _multiaddr(two.peer_id, two.listen_addrs[0]), timeout_s=5
        )

        await one.connect(two.peer_id)
        assert not (tmp_path / "peerstore").exists()


@pytest.mark.parametrize("is_connected", [False, True])
async def test_error_names_the_peer_that_answers_at_another_peers_address(
    tmp_path: Path, *, is_connected: bool
) -> None:
    async with _swarms(3) as [one, two, three]:
        addresses = _addresses(one, tmp_path)
        if is_connected:
            await one.connect(two.peer_id, two.listen_addrs)

        with pytest.raises(DialFailed, match=f"another peer answers there: {three.peer_id}"):
            await addresses.reach(
                two.peer_id, _multiaddr(two.peer_id, three.listen_addrs[0]), timeout_s=5
            )


@pytest.mark.slow
async def test_connection_at_another_address_does_not_confirm_a_new_address(tmp_path: Path) -> None:
    """A connection that stands, or an address known already, says nothing about a new address."""
    async with _swarms(2) as [one, two]:
        addresses = _addresses(one, tmp_path, f"{two.listen_addrs[0]}/p2p/{two.peer_id}")
        with socket.create_server(("127.0.0.1", 0)) as free:
            port = free.getsockname()[1]
        await one.connect(two.peer_id)

        with pytest.raises(DialFailed, match=f"tcp/{port}: .*Connection refused"):
            await addresses.reach(
                two.peer_id, _multiaddr(two.peer_id, f"/ip4/127.0.0.1/tcp/{port}"), timeout_s=5
            )


async def test_check_of_a_silent_address_ends_in_time(tmp_path: Path) -> None:
    async with _swarms(1) as [one]:
        with socket.create_server(("127.0.0.1", 0)) as silent:
            port = silent.getsockname()[1]
            with pytest.raises(DialFailed, match=r"no answer within 0\.2 s"):
                await _addresses(one, tmp_path).reach(
                    NOBODY, _multiaddr(NOBODY, f"/ip4/127.0.0.1/tcp/{port}"), timeout_s=0.2
                )


@pytest.mark.slow
async def test_a_peer_is_reached_by_its_id_where_it_is_known(tmp_path: Path) -> None:
    async with _swarms(3) as [one, two, three]:
        addresses = _addresses(one, tmp_path, f"{two.listen_addrs[0]}/p2p/{two.peer_id}")

        await addresses.reach(two.peer_id, None, timeout_s=5)
        with pytest.raises(DialFailed, match="no addresses known"):
            await addresses.reach(three.peer_id, None, timeout_s=5)


async def test_new_address_is_stored_first_in_the_peerstore(tmp_path: Path) -> None:
    async with _swarms(2) as [one, two]:
        peer = two.peer_id
        addresses = _addresses(one, tmp_path, f"/ip4/10.0.0.1/tcp/1/p2p/{peer}")

        addresses.remember(peer, _multiaddr(peer, ELSEWHERE))

        kept = Peerstore.read(tmp_path / "peerstore")
        assert (ELSEWHERE, "/ip4/10.0.0.1/tcp/1") == kept.addresses[str(peer)]
        assert _multiaddr(peer, ELSEWHERE) == addresses.known(peer)


async def test_peerstore_keeps_the_newest_addresses_of_a_peer(tmp_path: Path) -> None:
    async with _swarms(2) as [one, two]:
        addresses = _addresses(one, tmp_path)

        for port in range(1, 8):
            addresses.remember(two.peer_id, _multiaddr(two.peer_id, f"/ip4/10.0.0.1/tcp/{port}"))

        assert [7, 6, 5, 4] == [
            int(line.split("/")[4]) for line in (tmp_path / "peerstore").read_text().split()
        ]


async def test_forgotten_peer_has_no_stored_address_and_is_not_dialled(tmp_path: Path) -> None:
    async with _swarms(2) as [one, two]:
        addresses = _addresses(one, tmp_path, f"{two.listen_addrs[0]}/p2p/{two.peer_id}")

        addresses.forget(two.peer_id)

        assert "" == (tmp_path / "peerstore").read_text()
        assert addresses.known(two.peer_id) is None
        with pytest.raises(DialFailed, match="no addresses known"):
            await one.connect(two.peer_id)


async def test_logged_address_of_this_peer_survives_a_restart(tmp_path: Path) -> None:
    async with _swarms(1) as [one]:
        addresses = _addresses(one, tmp_path)
        addresses.own = ("/ip4/10.0.0.1/tcp/1",)

        addresses.remember(one.peer_id, _multiaddr(one.peer_id, ELSEWHERE))

        again = SwarmAddresses(one, Peerstore.read(tmp_path / "peerstore"), tmp_path / "x")
        assert (ELSEWHERE, ELSEWHERE) == (addresses.logged_own, again.logged_own)
        assert _multiaddr(one.peer_id, "/ip4/10.0.0.1/tcp/1") == addresses.known(one.peer_id)
        assert () == addresses.lines()


async def test_failed_write_of_the_peerstore_is_logged_and_repeated_with_the_next_change(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    def full(*_: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    async with _swarms(2) as [one, two]:
        addresses = _addresses(one, tmp_path)
        with monkeypatch.context() as patched, caplog.at_level(logging.ERROR):
            patched.setattr("node.swarm.peerstore.replace_private_file", full)
            addresses.remember(two.peer_id, _multiaddr(two.peer_id, ELSEWHERE))
        told = "No space left on device" in caplog.text
        addresses.remember(one.peer_id, _multiaddr(one.peer_id, ELSEWHERE))

        assert told
        assert 2 == len((tmp_path / "peerstore").read_text().split())
