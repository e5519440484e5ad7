"""``open_swarm`` accepts the texts and key files that ``open_host`` accepts, and names what is wrong."""

from pathlib import Path
from typing import Any

import pytest
from multiaddr import Multiaddr

from keys.cluster_secret import ClusterSecret
from keys.errors import InvalidClusterSecret, InvalidIdentity
from keys.identity import Identity
from raft_over_libp2p.host import ListenFailed, open_swarm

LOOPBACK = "/ip4/127.0.0.1/tcp/0"
SECRET = "ab" * 32


@pytest.mark.parametrize("kind", [str, Path])
async def test_open_swarm_creates_a_key_file_and_reads_it_again(kind: type, tmp_path: Path) -> None:
    file = tmp_path / "keys" / "peer.key"
    for _ in range(2):
        async with open_swarm(kind(file)) as swarm:
            assert Identity.load(file).peer_id == swarm.peer_id


@pytest.mark.parametrize(
    "secrets", [{"secret": SECRET}, {"secret": "cd" * 32, "previous_secret": SECRET}], ids=len
)
async def test_open_swarm_accepts_secrets_as_hex_digits(secrets: dict[str, Any]) -> None:
    async with (
        open_swarm(Identity.generate(), listen_multiaddrs=[LOOPBACK], **secrets) as one,
        open_swarm(Identity.generate(), ClusterSecret.from_hex(SECRET)) as two,
    ):
        await two.connect(one.peer_id, one.listen_addrs)


@pytest.mark.parametrize(
    "listen", [[LOOPBACK], LOOPBACK, Multiaddr(LOOPBACK)], ids=["list", "text", "multiaddr"]
)
async def test_open_swarm_listens_on_addresses_in_any_form(listen: Any) -> None:
    async with open_swarm(Identity.generate(), None, listen) as swarm:
        [address] = swarm.listen_addrs

        assert "127.0.0.1" == address.value_for_protocol("ip4")


async def test_open_swarm_listens_on_and_advertises_texts_later() -> None:
    async with open_swarm(Identity.generate()) as swarm:
        await swarm.listen([LOOPBACK])
        swarm.advertise(["/ip4/127.0.0.1/tcp/9"])

        assert 1 == len(swarm.listen_addrs)
        assert [Multiaddr(f"/ip4/127.0.0.1/tcp/9/p2p/{swarm.peer_id}")] == swarm.host.get_addrs()


@pytest.mark.parametrize(
    ("wrong", "error", "message"),
    [
        ({"identity": bytes(32)}, TypeError, "identity must be .* not bytes"),
        ({"identity": __file__}, InvalidIdentity, "test_arguments.py: "),
        ({"secret": ""}, InvalidClusterSecret, "^secret: .* 64 hex digits, not 0"),
        ({"secret": SECRET.encode()}, TypeError, "^secret must be .* not bytes"),
        ({"secret": [LOOPBACK]}, TypeError, "^secret must be .* not list"),
        ({"previous_secret": SECRET[1:]}, InvalidClusterSecret, "^previous_secret: .* not 63"),
        ({"listen_multiaddrs": ["127.0.0.1:9"]}, ListenFailed, "127.0.0.1:9.*write an address as"),
        ({"listen_multiaddrs": "/ip4/127.0.0.1/tcp/x"}, ListenFailed, "write an address as"),
        ({"listen_multiaddrs": [9000]}, TypeError, "9000.*write an address as"),
        ({"announce_multiaddrs": ["here"]}, ValueError, "here.*write an address as"),
    ],
)
async def test_wrong_argument_of_open_swarm_is_named_and_creates_no_key_file(
    wrong: dict[str, Any], error: type[Exception], message: str, tmp_path: Path
) -> None:
    file = tmp_path / "peer.key"
    with pytest.raises(error, match=message) as raised:
        async with open_swarm(**{"identity": file} | wrong):
            pass

    assert SECRET[1:] not in str(raised.value)
    assert not file.exists()
