"""The real ``ipfs-cluster-service`` works with all settings that ``migrate to-go`` lets through.

A start of Go takes seconds. So each case puts one kind of value into as many places as the command accepts.
"""

import json
from collections.abc import Callable, Iterator
from contextlib import suppress
from copy import deepcopy
from typing import Any, Final

import httpx
import pytest

from node.config import Folder, load_config
from node.config.schema import COMPONENTS, Kind
from node.errors import ConfigError
from node.migration.go_checks import check_settings_for_go
from node.migration.go_settings import files_for_go
from tests.support.processes.cluster import open_cluster
from tests.support.processes.daemons import Daemon
from tests.support.waiting import until

pytestmark = pytest.mark.ipfs_cluster

_ABSENT: Final = object()
_USED_BY_THE_TEST: Final = {
    ("api", "restapi"),
    ("api", "restapi", "http_listen_multiaddress"),
    ("ipfs_connector", "ipfshttp"),
    ("ipfs_connector", "ipfshttp", "node_multiaddress"),
    ("informer", "tags", "tags"),  # Without its tag, a peer of either program gets no allocation.
}
_ADDRESSES: Final = "addresses"
_DURATION: Final = "duration"
_TYPES: Final = {
    Kind.DURATION: _DURATION,
    Kind.MULTIADDRS: _ADDRESSES,
    Kind.HTTP_ADDRESSES: _ADDRESSES,
}
_CASES: Final[dict[str, dict[object, object] | object]] = {
    "absent keys": _ABSENT,
    "null": None,
    "zero": {_DURATION: "0s", int: 0, bool: False, str: "", list: [], _ADDRESSES: [], dict: {}},
    "one": {_DURATION: "", int: 1, _ADDRESSES: [""]},
    "negative": {_DURATION: "-1s", int: -1},
    "largest": {int: 2**63 - 1},
    "other types": {
        _DURATION: 5,
        int: 1.5,
        bool: "false",
        list: "freespace",
        _ADDRESSES: "/ip4/127.0.0.1/tcp/0",
    },
}
"""The value for all keys, or for each type of default."""


def _keys() -> Iterator[tuple[tuple[str, ...], object]]:
    """Yield the path and the type of each key that Go reads."""
    for component in (each for each in COMPONENTS if each.name != "consensus.raft_node"):
        for setting in component.settings:
            path = (*component.path, setting.key)
            if setting.kind is Kind.OBJECT:
                for key, default in setting.default.items():
                    yield (*path, key), _DURATION if isinstance(default, str) else type(default)
            else:
                yield path, _TYPES.get(setting.kind, type(setting.default))


def _changes(case: str) -> Iterator[tuple[tuple[str, ...], object]]:
    if case == "absent sections":
        yield from ((component.path, _ABSENT) for component in COMPONENTS)
    elif case == "only an allocator":
        yield ("informer",), _ABSENT
    elif isinstance(values := _CASES[case], dict):
        yield from ((path, values[kind]) for path, kind in _keys() if kind in values)
    else:
        yield from ((path, values) for path, _ in _keys())


def _changed(service: dict[str, Any], path: tuple[str, ...], value: object) -> dict[str, Any]:
    table = changed = deepcopy(service)
    for name in path[:-1]:
        table = table.setdefault(name, {})
    table.pop(path[-1], None)
    if value is not _ABSENT:
        table[path[-1]] = value
    return changed


def _for_go(peer: Daemon, service: dict[str, Any]) -> bytes:
    """Return the file that the command makes of ``service``. Raises ConfigError if it refuses."""
    folder, raft, data = (
        Folder(peer.folder),
        str(peer.folder / "raft"),
        json.dumps(service).encode(),
    )
    folder.service_json.write_bytes(data)
    check_settings_for_go(load_config(folder, {}), {}, raft)
    return files_for_go({"service.json": data}, data_folder=raft)[0]["service.json"]


@pytest.fixture(scope="module")
def converted(network: None, tmp_path_factory) -> Iterator[tuple[Daemon, dict[str, Any]]]:
    """A peer that the command has converted, and its settings with all sections."""
    with open_cluster(tmp_path_factory.mktemp("to-go"), "python") as cluster:
        [peer] = cluster.members
        peer.stop()
        done = peer.command("migrate", "to-go")
        assert 0 == done.returncode, done.stderr
        peer.set_language("go")
        peer.environment = {}
        with peer.settings() as service:
            service["api"] |= {"pinsvcapi": {}, "ipfsproxy": {}}
        yield peer, service


@pytest.mark.parametrize("case", [*_CASES, "absent sections", "only an allocator"])
def test_go_pins_and_unpins_with_all_that_the_command_accepts(converted, case: str) -> None:
    peer, service = converted
    for path, value in _changes(case):
        if path not in _USED_BY_THE_TEST:
            with suppress(ConfigError):
                _for_go(peer, changed := _changed(service, path, value))
                service = changed
    (peer.folder / "service.json").write_bytes(_for_go(peer, service))
    cid = peer.kubo.add(case)

    def succeeds(method: str, path: str) -> bool:
        with suppress(httpx.TransportError), peer.http() as http:
            return http.request(method, path).is_success
        return False

    def wait(holds: Callable[[], bool]) -> None:
        until(lambda: peer.process.poll() is not None or holds(), explain=peer.said)
        assert peer.process.poll() is None, peer.said()

    peer.log.write_text("")
    peer.start()
    try:
        wait(lambda: "Cluster is READY" in peer.said())
        wait(lambda: succeeds("POST", f"/pins/{cid}?replication=1"))
        wait(lambda: peer.holds(cid))
        wait(lambda: succeeds("DELETE", f"/pins/{cid}"))
        wait(lambda: not peer.holds(cid))
    finally:
        peer.kill()
