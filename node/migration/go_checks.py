"""Refuses the settings that this program accepts, and with which ipfs-cluster-service 1.1.6 does not run."""

import math
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Final

from node.config import NodeConfig, ServiceJSON
from node.config.durations import parse_duration
from node.config.endpoint import parse_endpoint
from node.config.findings import Findings
from node.config.schema import COMPONENTS, JSONValue, Kind, Setting
from node.config.sections.consensus import RAFT
from node.config.sections.content import IPFSHTTP, MANAGED
from node.escaping import json_text
from node.migration.go_settings import add_defaults_for_go

_NODE: Final = "ipfs_connector.ipfshttp.node_multiaddress"
_IGNORED_BY_GO: Final = ("consensus.raft_node.", "api.ipfsproxy.cors_")
_WITHOUT_ZERO: Final = ("cluster.", "informer.", "ipfs_connector.", "monitor.", "pin_tracker.")
"""With a duration of zero in these sections, Go does not start, panics, or ends each request to Kubo."""
_OFF_WHEN_ZERO: Final = ("mdns_interval", "connect_swarms_delay")
_ORDERED: Final = {
    "cluster.connection_manager": ("low_water", "high_water"),
    "cluster.pubsub": ("history_gossip", "history_length"),
}
_MAX_OF: Final = {
    **dict.fromkeys(("max_pin_queue_size", "max_header_bytes"), 10**8),
    **dict.fromkeys(("concurrent_pins", "d_factor", "history_length"), 10**5),
}
"""With far larger values, Go runs out of memory, or its arithmetic overflows."""
_COMMIT_TIMEOUT: Final = "consensus.raft.commit_timeout"
_SHORTEST_COMMIT_TIMEOUT_S: Final = 0.001
_MAX_NUMBER: Final = 2**63 - 1
_TOO_SHORT: Final = "Go refuses so short a duration; write a longer one"
_ADDRESS_LISTS: Final = (Kind.MULTIADDRS, Kind.HTTP_ADDRESSES)
_TRACING: Final = ("observations", "tracing")


def check_settings_for_go(config: NodeConfig, environ: Mapping[str, str], raft: str) -> None:
    """Raise ConfigError with each reason why Go could not run the peer, whose data will be in ``raft``."""
    service, findings = ServiceJSON.read(config.folder.service_json), Findings()
    add_defaults_for_go(service)
    for name, problem in (*_problems_of_form(service), *_problems_of_values(service, config)):
        findings.refuse(service.path, name, f"{problem}. Nothing was changed")
    for name, is_wrong in (
        ("CLUSTER_IPFSHTTP_NODEMULTIADDRESS", config.ipfs.managed),
        ("CLUSTER_RAFT_DATAFOLDER", environ.get("CLUSTER_RAFT_DATAFOLDER") != raft),
    ):
        if is_wrong and environ.get(name):
            advice = "Nothing was changed. Write it into service.json, and unset the variable"
            findings.refuse("environment", name, f"Go cannot run with this value. {advice}")
    for component in COMPONENTS:
        for setting in component.settings:
            name, variable = f"{component.name}.{setting.key}", component.variable(setting)
            if _is_too_short(name, setting, environ.get(variable)):
                findings.refuse("environment", variable, f"{_TOO_SHORT}. Nothing was changed")
    findings.raise_refusals()


def _problems_of_form(service: ServiceJSON) -> Iterator[tuple[str, str]]:
    if service.has(("consensus", "crdt")):
        yield "consensus.crdt", "Go refuses this section beside consensus.raft; remove it"
    for component in (each for each in COMPONENTS if service.has(each.path)):
        for setting in component.settings:
            name, table = f"{component.name}.{setting.key}", service.table(component.path)
            problem = _problem_of(name, setting, value := table.get(setting.key))
            if problem and not name.startswith(_IGNORED_BY_GO):
                yield name, problem
            if (
                setting.kind is Kind.OBJECT
                and isinstance(setting.default, dict)
                and isinstance(value, dict)
            ):
                yield from _problems_of_object(name, setting.default, value)
    if service.has(_TRACING) and not service.table(_TRACING).get("jaeger_agent_endpoint"):
        yield ".".join(_TRACING), "Go needs jaeger_agent_endpoint here; remove the section"


def _problems_of_values(service: ServiceJSON, config: NodeConfig) -> Iterator[tuple[str, str]]:
    address = config.ipfs.node_multiaddr
    if address != MANAGED == service.table(IPFSHTTP.path).get("node_multiaddress"):
        yield _NODE, "Go fails on this value before it reads the variable; write the address here"
    if address not in {"", MANAGED} and getattr(parse_endpoint(address), "tls_name", None):
        yield _NODE, "Go cannot reach an IPFS daemon over TLS; write an address without TLS"
    if config.metrics_multiaddr.startswith("/unix/"):
        yield "observations.metrics.prometheus_endpoint", "Go needs a TCP port here; write one"
    service.fit_lease()
    lease_s = (raft := service.values(RAFT, {}))["leader_lease_timeout"]
    if lease_s > min(raft["heartbeat_timeout"], config.consensus.raft.heartbeat_timeout_s):
        yield (
            f"{RAFT.name}.leader_lease_timeout",
            "Go refuses one above heartbeat_timeout; lower it",
        )


def _problem_of(name: str, setting: Setting, value: JSONValue) -> str:
    if name == _NODE and not value:
        return f"Go needs this value; set it, for example to {json_text(setting.default)}"
    is_list = setting.kind in {Kind.TEXTS, Kind.PEER_IDS} or setting.key == "peer_addresses"
    items = value.values() if setting.kind is Kind.HEADERS and isinstance(value, dict) else ()
    if (is_list and isinstance(value, str)) or any(isinstance(item, str) for item in items):
        return "Go needs a list in place of a single string; put the string in brackets"
    if setting.kind in _ADDRESS_LISTS and isinstance(value, list) and "" in value:
        return "Go refuses an empty address; remove it from the list"
    return _TOO_SHORT if _is_too_short(name, setting, value) else _too_large(setting.key, value)


def _problems_of_object(
    name: str, defaults: Mapping[str, JSONValue], given: Mapping[str, JSONValue]
) -> Iterator[tuple[str, str]]:
    """Check an object of ``cluster``. This program ignores its content, so nothing else has checked it."""
    for key, default in defaults.items():
        value = given.get(key)
        if value is None or (value == "" and isinstance(default, str)):
            continue
        is_duration = isinstance(default, str)
        if type(value) is not type(default) or (is_duration and _seconds(value) == math.inf):
            yield f"{name}.{key}", f"Go cannot read this value; write one like {json_text(default)}"
        elif isinstance(value, int) and value < 0:
            yield f"{name}.{key}", "Go refuses a negative number; correct it"
        elif problem := _TOO_SHORT if _seconds(value) <= 0 else _too_large(key, value):
            yield f"{name}.{key}", problem
    if name in _ORDERED:
        low_key, high_key = _ORDERED[name]
        low, high = given.get(low_key), given.get(high_key)
        if isinstance(low, int) and isinstance(high, int) and low > high:
            yield (
                f"{name}.{low_key}",
                f"Go refuses a value above {high_key}, which is {high}; lower it",
            )


def _too_large(key: str, value: JSONValue) -> str:
    most = _MAX_OF.get(key, _MAX_NUMBER)
    is_large = isinstance(value, int) and value > most
    return f"Go may fail with a number above {most}; write a lower one" if is_large else ""


def _is_too_short(name: str, setting: Setting, value: JSONValue) -> bool:
    if name == _COMMIT_TIMEOUT:  # Go takes its default in place of zero.
        return 0 < _seconds(value) < _SHORTEST_COMMIT_TIMEOUT_S
    is_duration = setting.kind is Kind.DURATION and setting.key not in _OFF_WHEN_ZERO
    return is_duration and name.startswith(_WITHOUT_ZERO) and _seconds(value) <= 0


def _seconds(value: JSONValue) -> float:
    """Return infinity unless ``value`` is a duration, so that no other value counts as too short."""
    with suppress(ValueError):
        return parse_duration(value) if isinstance(value, str) else math.inf
    return math.inf
