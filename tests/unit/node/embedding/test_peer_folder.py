"""What the arguments of ``ClusterPeer.open`` do to a new and to an existing folder."""

from pathlib import Path

import pytest

from node import ConfigError, FolderError
from node.config import Folder, load_config
from node.embedding.peer_folder import PeerArguments, open_folder
from node.maintenance.folder_setup import NewPeer, create_folder
from tests.support.node.fakes import A

MEMBER = f"/ip4/127.0.0.1/tcp/9096/p2p/{A}"
SECRET = "ab" * 32


def opened(path: Path, **given: object):
    absent = dict.fromkeys(("secret", "ipfs", "name", "api", "pinning_api"))
    usual = absent | {"listen": (), "join": (), "settings": {}, "has_store": False}
    return open_folder(Folder(path), PeerArguments(**usual | given))


def files(path: Path) -> dict[Path, bytes]:
    return {each: each.read_bytes() for each in path.rglob("*.json")}


def test_new_folder_saves_the_arguments_for_the_daemon(tmp_path: Path) -> None:
    settings = {"ipfs_connector.ipfshttp.pin_timeout": "7s"}
    opened(tmp_path, name="archive", join=MEMBER, secret=SECRET, settings=settings)

    config = load_config(Folder(tmp_path), {})
    assert ("archive", SECRET) == (config.cluster.peername, config.cluster.secret_hex)
    assert ((MEMBER,), False) == (config.join_multiaddrs, config.is_bootstrapped)
    assert 7 == config.ipfs.pin_timeout_s
    assert config.api.listen_multiaddrs


def test_secret_for_kubo_is_an_argument(tmp_path: Path) -> None:
    assert "bearer:a" == opened(tmp_path, ipfs_auth="bearer:a").config.ipfs.auth_secret
    with pytest.raises(ConfigError, match=r"ipfs_auth: the value \(not shown\)"):
        opened(tmp_path, ipfs_auth="ann:sesame")


def test_existing_folder_is_not_rewritten_and_its_apis_stay_off(tmp_path: Path) -> None:
    create_folder(Folder(tmp_path), NewPeer(peername="old", secret_hex=SECRET))
    before = files(tmp_path)

    peer = opened(tmp_path, name="new", join=[MEMBER], secret=SECRET.upper())

    assert ("new", None) == (peer.config.cluster.peername, peer.first_voters)
    assert not peer.config.api.is_enabled
    assert () == peer.config.pinning_service.listen_multiaddrs
    assert before == files(tmp_path)


def test_environment_of_the_program_changes_nothing(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setenv("CLUSTER_PEERNAME", "from the environment")

    assert "given" == opened(tmp_path, name="given").config.cluster.peername


@pytest.mark.parametrize("ipfs", ["managed", "/ip4/127.0.0.1/tcp/5002"])
@pytest.mark.parametrize("is_member", [False, True])
def test_peer_that_could_not_join_with_the_default_saves_its_kubo(
    tmp_path, ipfs, is_member
) -> None:
    opened(tmp_path, join=MEMBER, secret=SECRET)
    if is_member:
        Folder(tmp_path).member_file.touch()

    opened(tmp_path, ipfs=ipfs)

    saved = opened(tmp_path).config.ipfs
    assert ("managed" if is_member else ipfs) == saved.node_multiaddr
    assert is_member == bool(saved.managed and not saved.managed.is_chosen)


def test_member_keeps_its_secret(tmp_path: Path) -> None:
    opened(tmp_path, secret=SECRET)
    Folder(tmp_path).member_file.touch()
    before = files(tmp_path)

    with pytest.raises(FolderError, match="another secret"):
        opened(tmp_path, secret="cd" * 32)
    assert before == files(tmp_path)


def test_folder_that_lost_its_identity_gets_no_new_one(tmp_path: Path) -> None:
    opened(tmp_path)
    Folder(tmp_path).identity_json.unlink()

    with pytest.raises(FolderError, match=r"identity\.json does not exist"):
        opened(tmp_path)


@pytest.mark.parametrize(
    ("given", "address"),
    [
        ({"ipfs": "http://127.0.0.1:5002/"}, "/ip4/127.0.0.1/tcp/5002"),
        ({"ipfs": "http://[::1]:5002"}, "/ip6/::1/tcp/5002"),
        ({"ipfs": "http://kubo:5002"}, "/dns/kubo/tcp/5002"),
        ({"ipfs": "https://kubo"}, "/dns/kubo/tcp/443/https"),
        ({"ipfs": "/unix/run/kubo.sock"}, "/unix/run/kubo.sock"),
        ({"ipfs": "none"}, ""),
        ({"has_store": True}, ""),
        ({}, "managed"),
        ({"ipfs_auth": "bearer:a"}, "/ip4/127.0.0.1/tcp/5001"),
    ],
)
def test_address_of_kubo(tmp_path: Path, given: dict, address: str) -> None:
    config = opened(tmp_path, **given).config
    assert address == config.ipfs.node_multiaddr
    assert config.folder.path == config.ipfs.scratch_folder


@pytest.mark.parametrize("exists", [False, True])
@pytest.mark.parametrize(
    ("given", "named"),
    [
        ({"listen": "0.0.0.0:9096"}, "listen"),
        ({"join": "/ip4/127.0.0.1/tcp/9096", "secret": SECRET}, "join"),
        ({"secret": "short"}, "secret"),
        ({"secret": ""}, "secret"),
        ({"ipfs": "127.0.0.1:5001"}, "ipfs"),
        ({"ipfs": "ftp://kubo:5001"}, "ipfs"),
        ({"api": "9094"}, "api"),
        ({"settings": {"peername": "a"}}, "peername"),
        ({"settings": {"cluster.peernme": "a"}}, "cluster.peernme"),
        ({"settings": {"cluster.secret": SECRET}}, "cluster.secret"),
        ({"settings": {"cluster.mdns_interval": 0.5}}, "cluster.mdns_interval"),
        ({"settings": {"cluster.peerstore_file": Path("a")}}, "cluster.peerstore_file"),
    ],
)
def test_malformed_argument_is_named_and_changes_nothing(
    tmp_path: Path, given: dict, named: str, exists: bool
) -> None:
    if exists:
        opened(tmp_path, secret=SECRET)
    before = files(tmp_path)

    with pytest.raises(ConfigError, match=f"^ClusterPeer.open: {named}: "):
        opened(tmp_path, **given)
    assert before == files(tmp_path)


def test_new_peer_does_not_try_to_join_with_a_random_secret(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="needs the secret"):
        opened(tmp_path, join=MEMBER)
