"""The multiaddrs of members in Raft's configuration."""

import pytest

from raft_over_libp2p import Configuration, LocalProtocolError, Server, ServerID
from raft_over_libp2p.addresses import address_field, addresses_of, founding_configuration
from raft_over_libp2p.replicated import Counters
from raft_over_libp2p.testing import memory_cluster

A = ServerID("12D3KooWAakVbvz4AW6iP8ALNsVWQ1Uyx6SWcHJxjXCf5Nwc3PdW")
B = ServerID("QmY7Yh4UquoXHLPFo2XbhXkhBvFoPwmQUSa92pxnxjQuPU")
HERE, THERE = "/dns/a.example/tcp/1", "/ip4/127.0.0.1/tcp/2"


def test_founding_configuration_does_not_depend_on_the_order() -> None:
    founders = [B, f"{THERE}/p2p/{A}", f"{HERE}/p2p/{A}"]
    configuration = founding_configuration(founders)

    assert configuration == founding_configuration(founders[::-1])
    assert [HERE, THERE] == list(map(str, addresses_of(configuration, A)))
    assert [] == addresses_of(configuration, B)


@pytest.mark.parametrize("founder", [THERE, "localhost:9000", f"/tcp/x/p2p/{A}", f"host/p2p/{A}"])
def test_malformed_founder_is_refused_with_an_example(founder: str) -> None:
    with pytest.raises(LocalProtocolError, match="write it as /ip4/"):
        founding_configuration([founder])


@pytest.mark.parametrize("addresses", [[f"{THERE}/p2p/{B}"], [THERE] * 100])
def test_addresses_of_another_peer_and_too_many_are_refused(addresses: list[str]) -> None:
    with pytest.raises(LocalProtocolError):
        address_field(A, addresses)


def test_malformed_address_in_the_log_is_skipped() -> None:
    configuration = Configuration((Server(A, f"/ /nothing/1 {THERE}"),))

    assert [THERE] == list(map(str, addresses_of(configuration, A)))


@pytest.mark.slow
async def test_member_keeps_its_addresses_through_other_changes_and_snapshots(
    autojump_clock,
) -> None:
    async with memory_cluster(1, state_machine=Counters) as cluster:
        leader, new = await cluster.leader(), await cluster.add_server()
        await leader.raft.join(new.server_id, [THERE])
        await leader.raft.demote_voter(new.server_id)
        await leader.raft.add_voter(new.server_id)
        await leader.raft.snapshot()
        await cluster.restart(leader)

        assert [THERE] == list(map(str, addresses_of(leader.raft.configuration(), new.server_id)))
