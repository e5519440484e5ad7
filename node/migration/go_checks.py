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

_NODE: Final = "ipfs_connector.ipfshttp.node_multiaddress"
_IGNORED_BY_GO: Final = ("consensus.raft_node.", "api.ipfsproxy.cors_")
_REQUIRED: Final = (
    "cluster.listen_multiaddress", _NODE, "monitor.pubsubmon.check_interval", "informer.disk.metric_ttl",
    "informer.disk.metric_type", "informer.pinqueue.metric_ttl", "observations.metrics.prometheus_endpoint",
)  # fmt: skip
"""Go has no default for these keys if their section exists."""
_REQUIRED_IN: Final = {
    "cluster.connection_manager": ("high_water", "low_water", "grace_period"),
    "cluster.pubsub": ("d_factor", "history_gossip", "history_length"),
}
"""Go has no default for these keys if their object exists."""
_WITHOUT_ZERO: Final = ("cluster.", "informer.", "monitor.", "pin_tracker.")
"""Go refuses a duration of zero in these sections, except for ``mdns_interval``."""
_COMMIT_TIMEOUT: Final = "consensus.raft.commit_timeout"
_SHORTEST_COMMIT_TIMEOUT_S: Final = 0.001
_MAX_NUMBER: Final = 2**63 - 1
_TOO_SHORT: Final = "Go refuses so short a duration; write a longer one"
_TRACING: Final = ("observations", "tracing")


def check_settings_for_go(config: NodeConfig, environ: Mapping[str, str], raft: str) -> None:
    """Raise ConfigError with each reason why Go could not run the peer, whose data will be in ``raft``."""
    service, findings = ServiceJSON.read(config.folder.service_json), Findings()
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
    for path in (("cluster",), RAFT.path):
        if not service.has(path):
            yield ".".join(path), "Go needs this section; add it"
    if service.has(("consensus", "crdt")):
        yield "consensus.crdt", "Go refuses this section beside consensus.raft; remove it"
    for component in (each for each in COMPONENTS if service.has(each.path)):
        for setting in component.settings:
            name, table = f"{component.name}.{setting.key}", service.table(component.path)
            problem = _problem_of(name, setting, table.get(setting.key))
            if problem and not name.startswith(_IGNORED_BY_GO):
                yield name, problem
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
    if name in _REQUIRED and not value:
        return f"Go needs this value; set it, for example to {json_text(setting.default)}"
    is_list = setting.kind in {Kind.TEXTS, Kind.PEER_IDS} or setting.key == "peer_addresses"
    items = value.values() if setting.kind is Kind.HEADERS and isinstance(value, dict) else ()
    if (is_list and isinstance(value, str)) or any(isinstance(item, str) for item in items):
        return "Go needs a list in place of a single string; put the string in brackets"
    if isinstance(value, dict) and not all(map(value.get, _REQUIRED_IN.get(name, ()))):
        return f"Go needs {', '.join(_REQUIRED_IN[name])} in this object; add the missing ones"
    inner = value.values() if isinstance(value, dict) and setting.kind is Kind.OBJECT else ()
    if name.startswith("cluster.") and any(isinstance(n, int) and n < 0 for n in inner):
        return "Go refuses a negative number; correct it"
    if any(isinstance(n, int) and n > _MAX_NUMBER for n in (value, *inner)):
        return f"Go limits most numbers to {_MAX_NUMBER}; write a lower one"
    has_zero = name in _REQUIRED_IN and any(_seconds(each) <= 0 for each in inner)
    return _TOO_SHORT if has_zero or _is_too_short(name, setting, value) else ""


def _is_too_short(name: str, setting: Setting, value: JSONValue) -> bool:
    if name == _COMMIT_TIMEOUT:  # Go takes its default in place of zero.
        return 0 < _seconds(value) < _SHORTEST_COMMIT_TIMEOUT_S
    is_duration = setting.kind is Kind.DURATION and setting.key != "mdns_interval"
    return is_duration and name.startswith(_WITHOUT_ZERO) and _seconds(value) <= 0


def _seconds(value: JSONValue) -> float:
    """Return infinity unless ``value`` is a duration, so that no other value counts as too short."""
    with suppress(ValueError):
        return parse_duration(value) if isinstance(value, str) else math.inf
    return math.inf
