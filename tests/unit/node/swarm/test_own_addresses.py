"""Where a peer says it is: which address comes first, and when the cluster is told."""

import pytest

from node.peers.address_sync import address_to_log
from node.swarm.own_addresses import best_address, is_loopback, own_addresses

LOOPBACK = "/ip4/127.0.0.1/tcp/9096"
PRIVATE = "/ip4/10.0.0.1/tcp/9096"
PUBLIC = "/ip4/8.8.8.8/tcp/9096"
NAME = "/dns4/node-1.example/tcp/9096"


def test_public_addresses_come_before_private_ones_and_loopback_last() -> None:
    assert (PUBLIC, PRIVATE, LOOPBACK) == own_addresses((), (LOOPBACK, PRIVATE, PUBLIC))


def test_announced_addresses_replace_the_listening_ones() -> None:
    assert (NAME,) == own_addresses((NAME,), (LOOPBACK, PUBLIC))


@pytest.mark.parametrize("anywhere", ["/ip4/0.0.0.0/tcp/9096", "/ip6/::/tcp/9096"])
def test_address_of_every_interface_is_replaced_by_concrete_ones(anywhere: str) -> None:
    found = own_addresses((), (anywhere,))

    assert anywhere not in found
    assert is_loopback(found[-1])


def test_best_address_for_a_remote_peer_is_the_first() -> None:
    assert PUBLIC == best_address((PUBLIC, LOOPBACK), towards=PRIVATE)


def test_best_address_for_a_local_peer_is_loopback() -> None:
    assert LOOPBACK == best_address((PUBLIC, LOOPBACK), towards="/ip4/127.0.0.1/tcp/1")
    assert PUBLIC == best_address((PUBLIC,), towards="/ip4/127.0.0.1/tcp/1")


def test_peer_without_addresses_has_no_best_address() -> None:
    assert best_address(()) is None
    assert best_address((), towards=LOOPBACK) is None


@pytest.mark.parametrize(
    ("agreed", "own", "is_explicit", "expected"),
    [
        (None, (PUBLIC, LOOPBACK), False, PUBLIC),
        (None, (LOOPBACK,), False, LOOPBACK),
        (PRIVATE, (PUBLIC, LOOPBACK), False, PUBLIC),
        (PRIVATE, (PUBLIC, PRIVATE, LOOPBACK), False, None),  # one of its own stays
        (PRIVATE, (LOOPBACK,), False, None),  # never loopback unless it is all there is
        (NAME, (PUBLIC,), False, None),  # a name may be this peer's
        (NAME, (PUBLIC,), True, PUBLIC),
        (PUBLIC, (NAME,), True, NAME),
        (PUBLIC, (), False, None),
    ],
)
def test_address_is_logged_only_if_the_logged_one_is_outdated(
    agreed: str | None, own: tuple[str, ...], is_explicit: bool, expected: str | None
) -> None:
    assert expected == address_to_log(agreed, own, is_explicit=is_explicit, is_local=False)


@pytest.mark.parametrize(("is_local", "expected"), [(True, None), (False, PRIVATE)])
def test_logged_loopback_address_is_replaced_unless_the_cluster_is_local(
    *, is_local: bool, expected: str | None
) -> None:
    own = (PRIVATE, LOOPBACK)

    assert expected == address_to_log(LOOPBACK, own, is_explicit=False, is_local=is_local)


@pytest.mark.parametrize(
    ("route", "expected"),
    [
        ("10.0.0.5", ["10.0.0.5", "172.17.0.1", "127.0.0.1"]),
        (None, ["172.17.0.1", "10.0.0.5", "127.0.0.1"]),
    ],
)
def test_address_of_the_default_route_comes_first(
    monkeypatch: pytest.MonkeyPatch, route: str | None, expected: list[str]
) -> None:
    monkeypatch.setattr("node.swarm.own_addresses._source_host", lambda *_: route)
    monkeypatch.setattr(
        "node.swarm.own_addresses.get_network_addrs", lambda _: ["172.17.0.1", "10.0.0.5"]
    )

    found = own_addresses((), ("/ip4/0.0.0.0/tcp/9096",))

    assert [f"/ip4/{host}/tcp/9096" for host in expected] == list(found)
