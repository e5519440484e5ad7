"""A peer works in a program whose threads are all busy, and while lookups of names hang."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import anyio
import pytest
import trio

from keys.identity import Identity
from node import AsyncClusterClient, AsyncioClusterPeer, ClusterPeer
from node.config.endpoint import TCPEndpoint
from node.ipfs.dialer import Dialer
from tests.support.node.embedded_peers import SetStore, cid, local
from tests.support.processes.daemons import free_ports
from tests.support.raft.names import Names, fake_names

pytestmark = pytest.mark.slow

_PATIENCE_S = 25
_API_NAMES = {"consensus.raft_node.api_host_names": ["here.test", "two.test"]}


@pytest.fixture
def names() -> Iterator[Names]:
    with fake_names() as made:
        yield made


async def _drain(results: AsyncIterator[object]) -> None:
    async for _ in results:
        pass


def _leave_no_thread() -> None:
    limiter = trio.to_thread.current_default_thread_limiter()
    while limiter.available_tokens:
        limiter.acquire_on_behalf_of_nowait(object())


async def test_peers_live_without_a_thread_of_the_program_while_lookups_hang(
    names: Names, tmp_path: Path
) -> None:
    _leave_no_thread()
    stores, [port, api_port] = [SetStore(), SetStore()], free_ports(2)
    hanging = [f"/dns4/{n}.hangs.test/tcp/1/p2p/{Identity.generate().peer_id}" for n in range(45)]
    arguments = local(
        stores[0],
        listen=f"/dns4/here.test/tcp/{port}",
        api=f"/dns4/here.test/tcp/{api_port}",
        settings=_API_NAMES | {"cluster.peer_addresses": hanging},
    )
    with trio.fail_after(_PATIENCE_S):
        async with ClusterPeer.open(tmp_path / "first", **arguments) as first:
            while len(set(names.asked)) <= len(hanging):  # noqa: ASYNC110
                await trio.sleep(0.01)
            address = f"/dns4/here.test/tcp/{port}/p2p/{first.peer_id}"
            joining = local(stores[1], join=[address], secret=first.secret)
            async with ClusterPeer.open(tmp_path / "second", **joining) as second:
                await _drain(second.pin_many(cid(n) for n in range(3)))
                await second.pin(cid("last"), replication=2, wait=True)
                async with AsyncClusterClient(f"http://here.test:{api_port}") as client:
                    assert 4 == len([pin async for pin in client.pins()])

    assert all(cid("last") in store.cids for store in stores)
    assert len(hanging) == sum(name.endswith(".hangs.test") for name in names.asked)


async def test_ipfs_daemon_is_dialled_by_name_without_a_thread_of_the_program(names: Names) -> None:
    _leave_no_thread()
    [listener] = await trio.open_tcp_listeners(0, host="127.0.0.1")
    address = listener.socket.getsockname()
    with trio.fail_after(_PATIENCE_S):
        async with (
            listener,
            await Dialer(TCPEndpoint("here.test", address[1]), "").connect() as tcp,
        ):
            assert address == tcp.socket.getpeername()


async def test_start_can_be_cancelled_while_the_name_of_the_api_hangs(
    names: Names, tmp_path: Path
) -> None:
    async def start() -> None:
        async with ClusterPeer.open(tmp_path, **local(api="/dns4/api.hangs.test/tcp/0")):
            pass

    async with trio.open_nursery() as nursery:
        nursery.start_soon(start)
        while not names.asked:  # noqa: ASYNC110
            await trio.sleep(0.01)
        nursery.cancel_scope.cancel()

    assert ["api.hangs.test"] == names.asked


def test_asyncio_peer_and_client_need_no_thread_of_the_program(
    names: Names, tmp_path: Path
) -> None:
    async def main() -> None:
        asyncio.get_running_loop().run_in_executor = None
        limiter = anyio.to_thread.current_default_thread_limiter()
        while limiter.available_tokens:
            limiter.acquire_on_behalf_of_nowait(object())
        [port] = free_ports(1)
        names.addresses["two.test"] = ["127.0.0.2", "127.0.0.1"]
        async with (
            asyncio.timeout(_PATIENCE_S),
            AsyncioClusterPeer.open(
                tmp_path, **local(api=f"/ip4/127.0.0.1/tcp/{port}", settings=_API_NAMES)
            ) as peer,
            AsyncClusterClient(f"http://two.test:{port}") as client,
        ):
            await _drain(peer.pin_many(cid(n) for n in range(2)))
            await _drain(client.pin_many(cid(n) for n in range(2, 4)))
            assert 4 == len([pin async for pin in client.pins()])

    asyncio.run(main())
