"""Each setting has the effect that the schema, and so docs/reference/settings.md, states."""

import json
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

import pytest

from node.config import Folder, NodeConfig, ServiceJSON, load_config
from node.config.durations import parse_duration
from node.config.schema import COMPONENTS, Effect, JSONValue, Kind, Setting
from node.daemon.reload import Reloader
from node.http.services import bind_servers
from node.monitoring.events import Events
from tests.support.kubo.stocked import PEER_IDS
from tests.support.node.certificates import self_signed

SETTINGS: Final = {f"{c.name}.{s.key}": s for c in COMPONENTS for s in c.settings}

_ADDRESS: Final = f"/ip4/127.0.0.1/tcp/1/p2p/{PEER_IDS[0]}"
_OTHER_VALUES: Final[dict[Kind, JSONValue]] = {
    Kind.TEXT: "/other",
    Kind.SECRET: "ab" * 32,
    Kind.PRIVATE_KEY: "AAAA",
    Kind.AUTH_SECRET: "bearer:token",
    Kind.TEXTS: ["other"],
    Kind.MULTIADDRS: [_ADDRESS],
    Kind.OPTIONAL_MULTIADDR: "",
    Kind.HTTP_ADDRESS: "/unix/run/other.sock",
    Kind.HTTP_ADDRESSES: ["/unix/run/other.sock"],
    Kind.PEER_IDS: [PEER_IDS[0]],
    Kind.OPTIONAL_PEER_IDS: [PEER_IDS[0]],
    Kind.CREDENTIALS: {"ann": "secret"},
    Kind.USERS: {"ann": {"password": "secret", "role": "read"}},
    Kind.HEADERS: {"Server": ["other"]},
    Kind.PERCENTAGE: 90,
    Kind.OBJECT: {},
    Kind.TAGS: {"region": "north"},
    Kind.DISK_METRIC: "reposize",
    Kind.IPFS_ADDRESS: "",
    Kind.IPFS_NETWORK: "public",
    Kind.LOG_LEVEL: "debug",
}


def _other_value(setting: Setting, value: JSONValue) -> JSONValue:
    match setting.kind:
        case Kind.MULTIADDRS if setting.key == "founders":
            return [_ADDRESS, "/dns4/other/tcp/1"]
        case Kind.FLAG:
            return not value
        case Kind.OPTIONAL_MULTIADDR if not value:
            return "/ip4/127.0.0.1/tcp/1"
        case Kind.NUMBER:
            return value + 1
        case Kind.DURATION:
            return f"{parse_duration(value) + 0.25}s"
    return f"{value}.copy" if setting.key.startswith("ssl_") else _OTHER_VALUES[setting.kind]


def _first_values(name: str, folder: Path) -> dict[str, JSONValue]:
    """Return settings with which a change of ``name`` alone contradicts no other setting."""
    values = {
        "cluster.secret": "cd" * 32,
        "cluster.replication_factor_min": 1,
        "cluster.replication_factor_max": 3,
        "consensus.raft.election_timeout": "2s",
        "consensus.raft.heartbeat_timeout": "1.5s",
        "observations.metrics.enable_stats": True,
        "consensus.raft_node.bootstrap": not name.endswith("join_multiaddresses"),
        "api.restapi.http_listen_multiaddress": "/ip4/127.0.0.1/tcp/0",
        "api.pinsvcapi.http_listen_multiaddress": "/ip4/127.0.0.1/tcp/0",
        "api.ipfsproxy.listen_multiaddress": "/ip4/127.0.0.1/tcp/0",
        "observations.metrics.prometheus_endpoint": "/ip4/127.0.0.1/tcp/0",
    }
    section, _, key = name.rpartition(".")
    if key == "non_voter":
        values |= {f"{section}.bootstrap": False, f"{section}.join_multiaddresses": [_ADDRESS]}
    if key in {"ipfs_network", "ipfs_listen_multiaddress", "allow_public_kubos"}:
        values["ipfs_connector.ipfshttp.node_multiaddress"] = "managed"
    if key.startswith("ssl_"):
        for part, path in zip(("cert", "key"), self_signed(folder), strict=True):
            Path(f"{path}.copy").write_bytes(path.read_bytes())
            values[f"{section}.ssl_{part}_file"] = str(path)
    return values


def _write(folder: Path, values: dict[str, JSONValue]) -> None:
    service = ServiceJSON.default(folder / "service.json")
    for name, value in values.items():
        *component, key = name.split(".")
        service.set(tuple(component), key, value)
    service.path.touch(mode=0o600)
    service.path.write_text(json.dumps(service.document))


def _used_parts(config: NodeConfig) -> NodeConfig:
    return replace(config, values={}, without_effect=())


@pytest.mark.parametrize("name", SETTINGS)
async def test_changed_setting_has_its_stated_effect(name: str, tmp_path: Path) -> None:
    setting, values = SETTINGS[name], _first_values(name, tmp_path)
    read = partial(load_config, Folder(tmp_path), {})
    _write(tmp_path, values)
    first, events, levels = read(), Events(), []
    value = values.get(name, setting.of_new_peer or setting.default)
    _write(tmp_path, values | {name: _other_value(setting, value)})

    with bind_servers(first) as servers:
        apis = {replace(each, build=lambda *_: None): servers[each] for each in servers}
        await Reloader(
            first, read, events, servers=apis, backend=None, set_log_level=levels.append
        ).reload()

    said = [event.text for event in events.latest()]
    if said[0].startswith("nothing was reloaded"):
        assert (Effect.REFUSED, True) == (setting.effect, f"{name}: " in said[0]), said
    elif levels or any(apis[api].config != api.config_in(first) for api in apis):
        assert (Effect.RELOADED, f"reloaded; changed settings: {name}") == (setting.effect, said[0])
    elif _used_parts(read()) != _used_parts(first):
        assert (Effect.RESTART, f"restart the daemon to change {name}") == (setting.effect, said[1])
    else:
        assert (Effect.IGNORED, (name,)) == (setting.effect, read().without_effect)


def test_every_setting_has_a_meaning() -> None:
    assert [] == [name for name, setting in SETTINGS.items() if not setting.meaning.endswith(".")]


@pytest.mark.parametrize(
    "key", ["state_sync_interval", "pin_recover_interval", "monitor_ping_interval"]
)
def test_zero_interval_of_a_periodic_task_means_the_default(key: str, tmp_path: Path) -> None:
    name = f"cluster.{key}"
    _write(tmp_path, {name: "0s"})

    assert parse_duration(SETTINGS[name].default) == load_config(Folder(tmp_path), {}).values[name]
