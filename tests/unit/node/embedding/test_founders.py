"""``ClusterPeer.open(founders=)`` on real connections."""

from pathlib import Path

import pytest
import trio

from node import ClusterPeer, ConfigError, Unavailable
from tests.support.node.embedded_peers import SetStore, cid, local
from tests.support.processes.daemons import free_ports

SECRET = "ab" * 32


def arguments(ports: list[int], number: int) -> dict[str, object]:
    return local(
        listen=f"/ip4/127.0.0.1/tcp/{ports[number]}",
        founders=[f"/ip4/127.0.0.1/tcp/{port}" for port in ports],
        secret=SECRET,
    )


@pytest.mark.slow
async def test_founder_names_whom_it_waits_for_and_founds_when_opened_again(tmp_path: Path) -> None:
    ports, members = free_ports(2), []
    with pytest.raises(Unavailable, match=f"waiting for /ip4/127.0.0.1/tcp/{ports[1]} "):
        async with ClusterPeer.open(tmp_path / "0", **arguments(ports, 0), join_timeout_s=2):
            pass
    is_done = [trio.Event(), trio.Event()]

    async def run(number: int) -> None:
        async with ClusterPeer.open(tmp_path / str(number), **arguments(ports, number)) as peer:
            members.append(peer.consensus.peers())
            await peer.pin(cid(number))
            is_done[number].set()
            await is_done[1 - number].wait()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(run, 0)
        nursery.start_soon(run, 1)

    assert (2, members[0]) == (len(members[0]), members[1])


@pytest.mark.slow
async def test_successor_of_a_lost_founder_gets_its_copies_without_a_repair(tmp_path: Path) -> None:
    ports, store = free_ports(3), SetStore()

    async def stay(number: int) -> None:
        async with ClusterPeer.open(tmp_path / str(number), **arguments(ports, number)):
            await trio.sleep_forever()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(stay, 0)
        nursery.start_soon(stay, 1)
        async with ClusterPeer.open(tmp_path / "lost", **arguments(ports, 2)) as lost:
            await lost.pin(cid(1), replication=3, wait=True)
        async with ClusterPeer.open(tmp_path / "new", **arguments(ports, 2) | {"store": store}):
            with trio.move_on_after(60):  # The automatic repair would take ten minutes.
                while not store.cids:  # noqa: ASYNC110
                    await trio.sleep(0.05)
        nursery.cancel_scope.cancel()

    assert {cid(1)} == store.cids


async def test_founders_need_a_secret(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="secret"):
        async with ClusterPeer.open(tmp_path, **arguments([1, 2], 0) | {"secret": None}):
            pass
