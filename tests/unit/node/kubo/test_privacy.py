"""A private Kubo contacts only the members' Kubos. No managed Kubo inherits the cluster's secret."""

from unittest.mock import AsyncMock, patch

import pytest
import trio

from node.config import Folder, ServiceJSON, load_config
from node.kubo.process import KuboProcess
from node.kubo.settings import key_fingerprint
from pinstate.origins import parse_origin
from tests.support.kubo.model import KuboModel
from tests.support.kubo.stand_in import config_of
from tests.support.node.cluster_fakes import OTHER
from tests.support.node.collection_rig import daemon_of


@pytest.mark.parametrize("is_private", [True, False])
async def test_kubo_gets_no_secret_and_needs_its_key_if_private(tmp_path, monkeypatch, is_private):
    monkeypatch.setenv("CLUSTER_SECRET", "secret")
    with patch("subprocess.Popen") as popen:
        await KuboProcess.start(tmp_path / "ipfs", config_of(tmp_path, is_private=is_private))

    environment = popen.call_args.kwargs["env"]
    assert {"PATH"} == {"PATH", "CLUSTER_SECRET"} & environment.keys()
    assert ("1" if is_private else None) == environment.get("LIBP2P_FORCE_PNET")


@pytest.mark.parametrize("is_private", [True, False])
async def test_private_kubo_does_not_dial_the_origin_of_a_pin(tmp_path, autojump_clock, is_private):
    kubo = KuboModel(1, lambda: 0)
    ipfs = daemon_of(kubo, managed=config_of(tmp_path, is_private=is_private))
    ipfs.connect = AsyncMock()

    async with ipfs.connecting([parse_origin(f"/ip4/127.0.0.1/tcp/1/p2p/{OTHER}")]):
        await trio.sleep(1)

    assert (0 if is_private else 1) == ipfs.connect.await_count


def test_only_a_private_kubo_has_a_fingerprint(tmp_path):
    assert key_fingerprint(config_of(tmp_path))
    assert not key_fingerprint(config_of(tmp_path, is_private=False))


@pytest.mark.parametrize(
    ("peer", "kubo", "expected"),
    [
        ("/ip6/::1/tcp/9096", [], ("/ip6/::1/tcp/0", "/ip4/127.0.0.1/tcp/0")),
        ("/ip4/0.0.0.0/tcp/9096", [], ("/ip4/0.0.0.0/tcp/0",)),
        ("/ip4/0.0.0.0/tcp/9096", ["/ip4/127.0.0.1/tcp/4001"], ("/ip4/127.0.0.1/tcp/4001",)),
    ],
)
def test_kubo_listens_only_where_its_settings_or_the_peers_allow(tmp_path, peer, kubo, expected):
    service = ServiceJSON.default(Folder(tmp_path).service_json)
    service.set(("cluster",), "secret", "ab" * 32)
    service.set(("cluster",), "listen_multiaddress", [peer])
    service.set(("ipfs_connector", "ipfshttp"), "node_multiaddress", "managed")
    service.set(("consensus", "raft_node"), "ipfs_listen_multiaddress", kubo)
    service.write()

    assert expected == load_config(Folder(tmp_path), {}).ipfs.managed.listen_multiaddrs
