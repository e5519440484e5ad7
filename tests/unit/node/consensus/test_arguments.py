"""``Consensus`` takes the values of a py-libp2p program, and refuses others before it stores anything."""

from contextlib import AsyncExitStack
from pathlib import Path

import pytest
import trio
from libp2p import new_host
from libp2p.peer.id import ID
from multiaddr import Multiaddr

from keys.peer_id import PeerID
from node import ClusterPeer
from node.api.errors import InvalidRequest
from node.consensus import Consensus
from node.consensus.arguments import founder_multiaddrs
from pinstate import Pin, PinState
from raft_over_libp2p import RaftConfig
from tests.support.node.embedded_peers import cid, local
from tests.support.node.world import PEERS, a_world, pin
from tests.support.raft.stock_peers import stock_host

A, B, C = PEERS
ADDRESS = "/ip4/127.0.0.1/tcp/9096"

each_form = pytest.mark.parametrize(
    "form",
    [
        pytest.param(lambda peer: ID(peer.multihash), id="ID"),
        pytest.param(str, id="base58"),
        pytest.param(PeerID.cid_text, id="CID"),
        pytest.param(lambda peer: Multiaddr(f"{ADDRESS}/p2p/{peer}"), id="Multiaddr"),
        pytest.param(lambda peer: f"{ADDRESS}/ipfs/{peer}", id="old multiaddr"),
    ],
)
NO_PEERS = [5, None, A.multihash, "", "node-2", ADDRESS, Multiaddr(ADDRESS), ID(b"x"), cid(1), [A]]


@pytest.mark.slow
@each_form
async def test_each_call_takes_a_peer_in_each_form(form, autojump_clock) -> None:
    async with a_world() as world, world.peer(A, [form(A)]) as one, world.peer(B, None):
        await one.ready(timeout_s=30)
        for add, remove in [(one.log_add_peer, one.log_rm_peer), (one.add_peer, one.rm_peer)]:
            await add(form(B))
            assert one.is_trusted(form(B))
            await one.demote_peer(form(B))
            assert 1 == len(one.raft.configuration().voters)
            await remove(form(B))
            assert ([A], False) == (one.peers(), one.is_trusted(form(B)))
        await one.add_non_voter(form(B))
        await one.promote_peer(form(B))

        assert B == await one.transfer_leadership(form(B))


async def test_other_values_are_refused_and_nothing_is_logged(autojump_clock) -> None:
    async with a_world() as world, world.peer(A, []) as one:
        await one.ready(timeout_s=30)
        await one.log_pin(pin("kept"))
        before, good = one.raft.last_index, pin("good")
        no_pins = [cid(1), good.cid, 5, Pin(cid=cid(1))] + [
            good.replace(**field)
            for field in (
                {"name": 5},
                {"expire_at": 1.5},
                {"metadata": {"a": 1}},
                {"allocations": (str(A),)},
                {"origins": (Multiaddr(ADDRESS),)},
            )
        ]
        on_peers = (
            one.log_add_peer, one.add_peer, one.add_non_voter, one.promote_peer, one.demote_peer,
            one.log_rm_peer, one.rm_peer,
        )  # fmt: skip
        on_pins = (
            one.log_pin,
            one.log_unpin,
            lambda value: one.log_if_unchanged([(None, value)]),
            lambda value: one.log_if_unchanged([(value, None)]),
        )

        for calls, values in [
            (on_peers, NO_PEERS),
            (on_pins, no_pins),
            ([one.rollback], [{}, [good], None]),
            ([one.transfer_leadership], [5, "node-2"]),
        ]:
            for call, value in ((call, value) for call in calls for value in values):
                with pytest.raises((TypeError, ValueError)):
                    await call(value)
        for value in NO_PEERS:
            with pytest.raises((TypeError, ValueError)):
                one.is_trusted(value)

        assert before == one.raft.last_index


@pytest.mark.parametrize(
    "arguments",
    [
        *({"cluster_peers": [A, value]} for value in NO_PEERS),
        *({"cluster_peers": value} for value in (str(A), A, Multiaddr(f"/p2p/{A}"))),
        {"cluster_peers": [f"/ip4/300.0.0.1/tcp/1/p2p/{A}"]},
        {"state": [pin("a")]},
        {"config": RaftConfig()},
    ],
)
async def test_wrong_argument_of_open_creates_no_file(arguments: dict, tmp_path: Path) -> None:
    given = {"cluster_peers": [], "host": new_host(), "data_folder": tmp_path / "raft"} | arguments

    with pytest.raises((TypeError, ValueError)):
        async with Consensus.open(**given):
            pass

    assert not list(await trio.Path(tmp_path).iterdir())


def test_founders_in_a_set_have_one_order() -> None:
    assert [f"/p2p/{peer}" for peer in sorted(PEERS)] == founder_multiaddrs(set(map(str, PEERS)))


@pytest.mark.slow
async def test_plain_hosts_found_a_cluster_by_their_multiaddrs(tmp_path: Path) -> None:
    async with AsyncExitStack() as stack:
        hosts = [await stack.enter_async_context(stock_host()) for _ in range(2)]
        founders = [host.get_addrs()[0] for host in hosts]
        one, two = [
            await stack.enter_async_context(Consensus.open(founders, host, f"{tmp_path}/{number}"))
            for number, host in enumerate(hosts)
        ]
        await one.log_pin(Pin.of(cid(1), allocations=[hosts[1].get_id()]), timeout_s=50)

        assert (two.peer_id.multihash,) == one.state().get(cid(1)).allocations
        assert one.leader() in {host.get_id() for host in hosts}
        for host in hosts:
            assert host.get_id() in one.peers()
            assert str(host.get_id()) in one.peers()


@pytest.mark.parametrize("has_database", [False, True])
async def test_state_answers_for_the_text_of_a_cid(
    has_database: bool, tmp_path: Path, autojump_clock
) -> None:
    kept, absent = pin("kept"), pin("absent")
    async with a_world() as world, world.peer(A, [], tmp_path if has_database else None) as one:
        await one.log_pin(kept)
        state = one.state()

        assert has_database == (type(state) is not PinState)
        for form in (
            kept.cid_text,
            kept.cid_text.encode(),
            bytearray(kept.cid),
            kept,
            Path(kept.cid_text),
        ):
            assert (kept.cid, True) == (state.get(form).cid, form in state)
        assert (None, False) == (state.get(absent.cid_text), absent.cid_text in state)
        for value in (absent, kept.reference, 5, "", "kept", object()):
            assert (None, False) == (state.get(value), value in state)


def test_allocations_of_a_pin_are_peers_in_any_form() -> None:
    forms = [A, ID(A.multihash), str(A), A.cid_text(), A.multihash]

    assert (A.multihash,) * 5 == Pin.of(cid(1), allocations=forms).allocations
    for value in (5, "node-2", "1", cid(1)):
        with pytest.raises((TypeError, ValueError), match="allocation"):
            Pin.of(cid(1), allocations=[value])


@pytest.mark.slow
async def test_cluster_peer_takes_libp2p_ids_and_multiaddrs(tmp_path: Path) -> None:
    async with ClusterPeer.open(tmp_path / "one", **local()) as one:
        joining = {"join": Multiaddr(one.addresses[0]), "secret": one.secret, "non_voter": True}
        async with ClusterPeer.open(tmp_path / "two", **local(**joining)) as two:
            own, address = ID.from_base58(one.peer_id), Multiaddr(two.addresses[0])

            assert two.peer_id == (await one.add_peer(address)).id
            assert own == await two.transfer_leadership(own)
            pinned = await one.pin(cid(1), replication=1, holders=[own], origins=[address])
            await one.remove_peer(two.consensus.peer_id)

            assert (own.to_bytes(),) == pinned.allocations
            assert [own] == one.consensus.peers()
            assert own == await one.transfer_leadership(pinned.allocations[0])
            with pytest.raises(InvalidRequest):
                await one.remove_peer(own.to_bytes()[:-1])
