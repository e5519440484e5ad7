"""``/dnsaddr`` is resolved within limits, for one peer, and again at each dial."""

import pytest
import trio
from multiaddr import Multiaddr

from keys.identity import Identity
from raft_over_libp2p.host import limits
from raft_over_libp2p.host.dnsaddr import parse_record, resolve
from raft_over_libp2p.host.errors import DialFailed
from raft_over_libp2p.host.host import open_swarm
from tests.support.raft.zone import Zone

A = "12D3KooWMouSYH5NswSHYzd2CaDBS7XPvHCyHswANCS2W24r74E6"
B = "12D3KooWGeL3oCZrZwtpBA4VfA4hNCY1rj9wE92uMtbG5hF2fNdN"
AT_A, AT_B = f"/ip4/127.0.0.1/tcp/1/p2p/{A}", f"/dns4/localhost/tcp/2/wss/p2p/{B}"
NAME = Multiaddr("/dnsaddr/top")


async def test_nested_records_are_filtered_by_peer() -> None:
    zone = Zone({"top": [f"/dnsaddr/a/p2p/{A}", f"/dnsaddr/b/p2p/{B}"], "a": [AT_A], "b": [AT_B]})

    assert [AT_A] == await resolve("top", A, zone)
    assert ["top", "a"] == zone.asked
    assert {AT_A, AT_B} == set(await resolve("top", None, zone))


async def test_a_nested_name_with_an_id_gives_only_that_peer() -> None:
    zone = Zone({"top": [f"/dnsaddr/both/p2p/{B}"], "both": [AT_A, AT_B]})

    assert [AT_B] == await resolve("top", None, zone)


async def test_bad_records_and_names_do_not_hide_good_ones(autojump_clock) -> None:
    bad = ["/dnsaddr/top", "/dnsaddr/silent", "/dnsaddr/broken", "x", "/ip4/127.0.0.1/tcp/3"]
    zone = Zone({"top": [*bad, f"/ip4/127.0.0.1/udp/1/quic-v1/p2p/{A}", AT_A]})

    assert [AT_A] == await resolve("top", A, zone)
    assert limits.DNSADDR_S == trio.current_time()
    assert 1 == zone.asked.count("top")


@pytest.mark.parametrize(
    ("name", "reason"),
    [
        ("absent", f"the TXT records of _dnsaddr.absent have no address of {A}"),
        ("other", f"the TXT records of _dnsaddr.other have no address of {A}"),
        ("silent", "was not resolved within 5 s"),
        ("broken", "SERVFAIL"),
        ("udp-only", "QUIC is not supported"),
        ("chain0", "too many other names, such as chain4"),
    ],
)
async def test_failure_is_explained(autojump_clock, name: str, reason: str) -> None:
    chain = {f"chain{number}": [f"/dnsaddr/chain{number + 1}"] for number in range(4)}
    quic = f"/ip4/127.0.0.1/udp/1/quic-v1/p2p/{A}"
    zone = Zone({"other": [AT_B], "udp-only": [quic], **chain, "chain4": [AT_A]})

    with pytest.raises(DialFailed, match=reason):
        await resolve(name, A, zone)


@pytest.mark.slow
async def test_look_ups_and_addresses_are_limited() -> None:
    names = [f"n{number}" for number in range(100)]
    records = {
        name: [f"/ip4/127.0.0.{number}/tcp/{port}/p2p/{A}" for port in range(5)]
        for number, name in enumerate(names)
    }
    zone = Zone({"top": [f"/dnsaddr/{name}" for name in names], **records})

    assert limits.MAX_DNSADDR_RECORDS == len(await resolve("top", A, zone))
    assert limits.MAX_DNSADDR_LOOKUPS == len(zone.asked)


@pytest.mark.parametrize(
    ("record", "expected"),
    [
        (f"dnsaddr=/ip4/127.0.0.1/tcp/1/ipfs/{A}", ("/ip4/127.0.0.1/tcp/1", A)),
        (f"dnsaddr={AT_A}/p2p/{A}", ("/ip4/127.0.0.1/tcp/1", A)),
        (f"dnsaddr={AT_A}/", ("/ip4/127.0.0.1/tcp/1", A)),
        ("dnsaddr=/dnsaddr/a", ("/dnsaddr/a", None)),
        (f"dnslink={AT_A}", None),
        (f"dnsaddr=/p2p/{A}", None),
        (f"dnsaddr=/ip6zone/\x1b[2J/ip6/::1/tcp/1/p2p/{A}", None),
        (f"dnsaddr=/ip4/127.0.0.1/tcp/1/p2p/{'z' * 700}", None),
    ],
)
def test_record(record: str, expected) -> None:
    assert expected == parse_record(record.encode())


@pytest.mark.parametrize("is_cluster_name", [False, True])
async def test_each_dial_gets_the_present_records(is_cluster_name: bool) -> None:
    moving, zone = Identity.generate(), Zone({})
    async with open_swarm(Identity.generate()) as one:
        one.dialler.look_up_txt = zone
        if is_cluster_name:
            one.book.cluster_names = (NAME,)
        else:
            one.remember(moving.peer_id, [NAME])
        with pytest.raises(DialFailed, match="/dnsaddr/top: the TXT records"):
            await one.connect(moving.peer_id, timeout_s=20)
        async with open_swarm(moving, None, [Multiaddr("/ip4/127.0.0.1/tcp/0/ws")]) as two:
            zone.multiaddrs["top"] = [f"{two.listen_addrs[0]}/p2p/{two.peer_id}"]
            await one.connect(moving.peer_id, timeout_s=20)

            assert one.dialler.is_connected(two.host.get_id())


@pytest.mark.slow
async def test_check_of_a_name_fails_if_another_peer_answers_there() -> None:
    listen = [Multiaddr("/ip4/127.0.0.1/tcp/0")]
    async with (
        open_swarm(Identity.generate(), None, listen) as one,
        open_swarm(Identity.generate(), None, listen) as two,
        open_swarm(Identity.generate(), None, listen) as other,
    ):
        one.dialler.look_up_txt = zone = Zone({"top": [str(two.host.get_addrs()[0])]})
        await one.check_address(two.peer_id, NAME, timeout_s=20)
        zone.multiaddrs["top"] = [f"{other.listen_addrs[0]}/p2p/{two.peer_id}"]

        with pytest.raises(DialFailed, match="another peer answers there"):
            await one.check_address(two.peer_id, NAME, timeout_s=20)


async def test_dial_of_only_an_unsupported_address_names_it() -> None:
    async with open_swarm(Identity.generate()) as one:
        with pytest.raises(DialFailed, match="quic-v1: QUIC is not supported"):
            await one.connect(A, [Multiaddr("/ip4/127.0.0.1/udp/1/quic-v1")])
