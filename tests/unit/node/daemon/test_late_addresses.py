"""Addresses that the machine gets after the daemon's start. The tests only bind, and send nothing."""

import socket
from collections.abc import Sequence
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
import trio
from multiaddr import Multiaddr
from trio.testing import MockClock

from keys.identity import Identity
from node.config import Folder, NodeConfig, ServiceJSON, load_config
from node.daemon import late_addresses, run
from node.daemon.late_addresses import (
    WAIT_S,
    listen_when_present,
    wait_for_addresses,
    without_missing_addresses,
)
from node.errors import ExitCode, NodeError
from raft_over_libp2p.host.errors import ListenFailed
from raft_over_libp2p.host.host import open_swarm
from raft_over_libp2p.host.resolver import Resolver

LATE = "/ip4/192.0.2.1/tcp/9000"
PRESENT = "/ip4/127.0.0.1/tcp/0"
SETTINGS = {
    "cluster.listen_multiaddress": "CLUSTER_LISTENMULTIADDRESS",
    "api.restapi.http_listen_multiaddress": "CLUSTER_RESTAPI_HTTPLISTENMULTIADDRESS",
    "api.pinsvcapi.http_listen_multiaddress": "CLUSTER_PINSVCAPI_HTTPLISTENMULTIADDRESS",
    "api.ipfsproxy.listen_multiaddress": "CLUSTER_IPFSPROXY_LISTENMULTIADDRESS",
    "observations.metrics.prometheus_endpoint": "CLUSTER_METRICS_PROMETHEUSENDPOINT",
}


def _config(folder: Path, **environ: str) -> NodeConfig:
    service = ServiceJSON.default(folder / "service.json")
    service.set(("api", "ipfsproxy"), "listen_multiaddress", PRESENT)
    service.write()
    return load_config(Folder(folder), {"CLUSTER_METRICS_ENABLESTATS": "true", **environ})


def _appear_after(monkeypatch: pytest.MonkeyPatch, seconds: float) -> None:
    probe, due = late_addresses._why_missing, trio.current_time() + seconds

    async def why_missing(host: str, family: socket.AddressFamily) -> str:
        return await probe(host, family) if trio.current_time() < due else ""

    monkeypatch.setattr(late_addresses, "_why_missing", why_missing)


@pytest.mark.parametrize("setting", SETTINGS)
async def test_start_waits_for_an_address_and_names_its_setting_once(
    tmp_path: Path,
    setting: str,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
    autojump_clock: MockClock,
) -> None:
    config = _config(tmp_path, **{SETTINGS[setting]: LATE})
    _appear_after(monkeypatch, 3)

    assert await wait_for_addresses(config, {})

    assert 3 <= trio.current_time() < 4
    assert caplog.messages == [
        f"waiting up to 60 s to listen on {LATE} in {setting} (this machine has no address 192.0.2.1)"
    ]


@pytest.mark.slow
async def test_wait_for_an_address_ends_with_the_exit_code_that_allows_a_restart(
    tmp_path: Path, autojump_clock: MockClock
) -> None:
    with pytest.raises(NodeError, match=r"has no address 192\.0\.2\.1\) after 60 s") as raised:
        await wait_for_addresses(_config(tmp_path, CLUSTER_LISTENMULTIADDRESS=LATE), {})

    assert (ExitCode.NOT_DONE, WAIT_S) == (raised.value.exit_code, trio.current_time())


@pytest.mark.parametrize(
    ("setting", "found", "is_missing"),
    [
        ("CLUSTER_LISTENMULTIADDRESS", ["127.0.0.1", "192.0.2.1"], True),
        ("CLUSTER_RESTAPI_HTTPLISTENMULTIADDRESS", ["192.0.2.1", "127.0.0.1"], True),
        ("CLUSTER_RESTAPI_HTTPLISTENMULTIADDRESS", ["127.0.0.1", "192.0.2.1"], False),
    ],
)
async def test_start_waits_for_each_address_of_a_name_that_will_be_bound(
    tmp_path: Path,
    setting: str,
    found: list[str],
    is_missing: bool,
    monkeypatch: pytest.MonkeyPatch,
    autojump_clock: MockClock,
) -> None:
    async def resolve(_: Resolver, host: str, *_family: int) -> list[str]:
        return found if host == "peer.example" else ["127.0.0.1"]

    config = _config(tmp_path, **{setting: "/dns4/peer.example/tcp/9000"})
    monkeypatch.setattr(Resolver, "addresses", resolve)
    _appear_after(monkeypatch, 3)

    assert is_missing == await wait_for_addresses(config, {})


async def test_port_in_use_causes_no_wait(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as other:
        taken = f"/ip4/127.0.0.1/tcp/{other.getsockname()[1]}"

        assert not await wait_for_addresses(_config(tmp_path, CLUSTER_LISTENMULTIADDRESS=taken), {})


@pytest.mark.parametrize("is_taken", [False, True])
async def test_second_address_of_the_swarm_delays_nothing_and_is_used_when_it_appears(
    tmp_path: Path,
    is_taken: bool,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
    autojump_clock: MockClock,
) -> None:
    config = _config(tmp_path, CLUSTER_LISTENMULTIADDRESS=f"{LATE},{PRESENT}")
    _appear_after(monkeypatch, 2 * WAIT_S)
    calls = []

    async def listen(multiaddrs: Sequence[str]) -> None:
        calls.append((trio.current_time(), *multiaddrs))
        if is_taken:
            raise ListenFailed("the port is in use")

    assert not await wait_for_addresses(config, {})
    usable, missing = await without_missing_addresses(config)
    await listen_when_present(missing, listen)

    assert (PRESENT,) == usable.cluster.listen_multiaddrs
    assert [(2 * WAIT_S, LATE)] == calls
    assert is_taken == ("the port is in use" in caplog.text)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("is_gone", "remedy"), [(False, "Stop the program"), (True, "Bring up the network")]
)
def test_failure_to_listen_names_its_remedy(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_gone: bool, remedy: str
) -> None:
    async def listen() -> None:
        async with open_swarm(Identity.generate(), None, [Multiaddr(address)]):
            pass

    with socket.create_server(("127.0.0.1", 0)) as other:
        address = f"/ip4/127.0.0.1/tcp/{other.getsockname()[1]}"
        with pytest.raises(ListenFailed) as caught:
            trio.run(listen)
    gone = SimpleNamespace(multiaddr=address if is_gone else PRESENT)
    monkeypatch.setattr(run, "without_missing_addresses", AsyncMock(return_value=(None, [gone])))

    assert remedy in str(run._listen_error(caught.value, _config(tmp_path)))
