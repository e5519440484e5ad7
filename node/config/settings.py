"""The configuration as the rest of the program uses it: one frozen dataclass per component."""

from __future__ import annotations

import math
import os
import socket
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, fields, replace
from pathlib import Path
from typing import Any, Final, TypeAlias

from node.config.deprecated import DeprecatedSettings
from node.config.folder import Folder
from node.config.peer_multiaddr import split_peer_addresses
from node.config.reader import NO_ADDRESS, SettingsReader
from node.config.schema import BALANCED, INFORMERS, JSONValue, Kind
from node.config.sections.proxy import ProxyTarget, as_api_table, proxy_contradictions, proxy_target
from node.config.service_json import ServiceJSON
from node.consensus_config import ConsensusConfig
from node.errors import ConfigError
from raft_over_libp2p.config import RaftConfig
from raft_over_libp2p.errors import LocalProtocolError

NON_VOTER: Final = "consensus.raft_node.non_voter"

_Values: TypeAlias = Mapping[str, Any]
"""The values of one component. ``node.config.values`` has checked their types."""
_Tables: TypeAlias = Mapping[tuple[str, ...], _Values]
_MIN_COMMIT_TIMEOUT_S: Final = 0.005
"""The least that ``RaftConfig`` allows. hashicorp/raft allows 1 ms."""


@dataclass(frozen=True, slots=True)
class ReplicationFactors:
    """How many peers store a pin: -1 and -1 for all peers, else 1 <= minimum <= maximum."""

    minimum: int = -1
    maximum: int = -1

    def problem(self) -> str:
        """Return an error message, or "" if the factors are valid (``isReplicationFactorValid`` in Go)."""
        low, high = self.minimum, self.maximum
        if low < -1 or high < -1 or low == 0 or high == 0:
            return f"replication factors must be -1 or at least 1, not {low} and {high}"
        if (low == -1) != (high == -1):
            return f"replication-min ({low}) and replication-max ({high}) must both be -1 or both positive"
        if low > high:
            return f"replication-min ({low}) is larger than replication-max ({high})"
        return ""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterConfig:
    """``cluster``: this peer's name, addresses and secret."""

    peername: str
    secret_hex: str = field(repr=False)
    """64 hexadecimal digits; empty for a cluster without a private network."""
    previous_secret_hex: str = field(repr=False)
    """The secret that some peers may still have; empty unless it is being changed."""
    listen_multiaddrs: tuple[str, ...]
    announce_multiaddrs: tuple[str, ...]
    peer_addresses: tuple[str, ...]
    peerstore: Path
    dial_timeout_s: float = 3.0
    replication_factor_min: int = -1
    replication_factor_max: int = -1
    mdns_interval_s: float
    """How often this peer looks for others by mDNS; 0 for never."""
    state_sync_interval_s: float
    """How often expired pins are removed."""
    pin_recover_interval_s: float
    """How often failed pins are retried."""
    disable_repinning: bool
    """Whether the pins of a peer that does not respond stay allocated to it."""
    follower_mode: bool = False
    """Whether this peer decides no change of the pinset."""
    no_announce_multiaddrs: tuple[str, ...] = ()
    """Addresses, and networks such as ``/ip4/10.0.0.0/ipcidr/8``, that this peer does not announce."""
    leave_on_shutdown: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class IPFSConfig:
    """``ipfs_connector.ipfshttp``: the IPFS daemon that holds this peer's content."""

    node_multiaddr: str
    """The address of its HTTP API; empty if this peer has no IPFS daemon."""
    ipfs_request_timeout_s: float
    pin_timeout_s: float
    """A pin fails after this time without progress."""
    unpin_timeout_s: float
    repogc_timeout_s: float
    unpin_disable: bool = False
    """Whether this peer never removes a pin from the daemon."""
    counts_blocks: bool = False
    """Whether the blocks of added files are counted for the metrics port."""

    @property
    def summary(self) -> str:
        """What this peer does about the content of pins, for an operator."""
        if self.node_multiaddr:
            return f"pinned on the IPFS daemon at {self.node_multiaddr}"
        return "none: this peer has no IPFS daemon, so it holds only the list of pins"


@dataclass(frozen=True, slots=True, kw_only=True)
class TrackerConfig:
    """``pin_tracker.stateless``: how this peer pins on its IPFS daemon."""

    concurrent_pins: int
    max_pin_queue_size: int
    """0 for no limit."""
    priority_pin_max_age_s: float
    """Pins older than this wait behind newer ones."""
    priority_pin_max_retries: int
    """Pins that failed more often wait behind the others."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MetricsConfig:
    """``monitor``, ``informer`` and ``allocator``: what peers publish about themselves, and its use."""

    ping_interval_s: float
    check_interval_s: float
    """How often expired metrics are looked for."""
    disk_metric_ttl_s: float
    disk_metric_type: str
    """``freespace`` or ``reposize``."""
    pinqueue_metric_ttl_s: float
    pinqueue_weight_bucket_size: int
    tags_metric_ttl_s: float
    tags: Mapping[str, str]
    allocate_by: tuple[str, ...]
    """The metrics that a peer needs to be allocated content, most important first."""
    informers: frozenset[str] = frozenset({"disk", "pinqueue", "tags"})
    """The informers that run."""


@dataclass(frozen=True, slots=True, kw_only=True)
class APIConfig:
    """``api.restapi`` or ``api.pinsvcapi``. The timeouts mean the same as in Go's ``net/http``."""

    section: str
    """The name of these settings in service.json, for error messages."""
    listen_multiaddrs: tuple[str, ...]
    ssl_cert_file: Path | None
    """If set, the API uses HTTPS."""
    ssl_key_file: Path | None
    read_timeout_s: float
    read_header_timeout_s: float
    write_timeout_s: float
    idle_timeout_s: float
    max_header_bytes: int
    basic_auth: Mapping[str, str] | None = field(repr=False)
    is_open: bool
    """Whether other machines may use the API without a password."""
    host_names: tuple[str, ...]
    """Allowed names in the Host header, besides IP addresses and localhost."""
    headers: Mapping[str, tuple[str, ...]]
    cors_allowed_origins: tuple[str, ...]
    cors_allowed_methods: tuple[str, ...]
    cors_allowed_headers: tuple[str, ...]
    cors_exposed_headers: tuple[str, ...]
    cors_allow_credentials: bool
    cors_max_age_s: float
    replication: ReplicationFactors
    """For pins whose request has no replication factors."""
    operation_timeout_s: float
    """Time limit of a write or a linearisable read without ``?timeout=``."""
    is_enabled: bool = True
    """False if the section is absent. The API then has no addresses, and is not served over libp2p."""
    listen_key: str = "http_listen_multiaddress"
    """The name of its addresses in the section, for error messages."""


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeConfig(DeprecatedSettings):
    """The whole configuration of a peer."""

    folder: Folder
    cluster: ClusterConfig
    api: APIConfig
    pinning_service: APIConfig
    proxy: APIConfig
    proxy_target: ProxyTarget
    ipfs: IPFSConfig
    tracker: TrackerConfig
    metrics: MetricsConfig
    metrics_multiaddr: str = ""
    """Where the port for Prometheus listens; empty if it is closed."""
    data_folder: Path
    """Contains the log, the vote and the snapshots."""
    init_peerset: tuple[str, ...]
    """Peer IDs of the first voters. This peer's own ID may be missing."""
    is_bootstrapped: bool
    """Whether a new peer starts a cluster with the first voters, or waits to be added to one."""
    join_multiaddrs: tuple[str, ...]
    """Multiaddrs of members that a new peer asks to add it, ending in their peer IDs."""
    is_non_voter: bool
    """Whether a new peer asks to be added without a vote."""
    consensus: ConsensusConfig
    log_level: str
    without_effect: tuple[str, ...]
    """Changed settings, unknown keys, addresses and environment variables that this program ignores."""
    values: Mapping[str, object] = field(repr=False)
    """All settings by their names in service.json, such as ``cluster.peername``."""

    def changed(self, later: NodeConfig) -> tuple[str, ...]:
        """Return the names of the settings that have another value in ``later``."""
        return tuple(name for name in self.values if self.values[name] != later.values[name])

    def password_warning(self) -> str:
        """Return a warning if one API has a password and another listens without one, else ""."""
        apis = (self.api, self.pinning_service, self.proxy)
        guarded = next((api for api in apis if api.basic_auth and api.is_enabled), None)
        return ". ".join(
            f"{guarded.section} has a password, but {other.section} changes pins without one. Set "
            f"{other.section}.basic_auth_credentials, or remove that section"
            for other in apis
            if guarded and other.listen_multiaddrs and not other.basic_auth
        )


def load_config(
    folder: Folder,
    environ: Mapping[str, str] = os.environ,
    *,
    api_listen_multiaddrs: tuple[str, ...] = (),
    listen_multiaddrs: tuple[str, ...] = (),
    settings: Mapping[str, JSONValue] | None = None,
    refusals: list[ConfigError] | None = None,
) -> NodeConfig:
    """Read the configuration of the peer in ``folder``.

    Arguments override the environment, which overrides service.json, which overrides the defaults.
    An API without a section is off. ``api_listen_multiaddrs`` switches the REST API on; as in Go, the
    environment does not. ``settings`` replace values of service.json (``ServiceJSON.update``).

    A caller that has more to check gives the list ``refusals``. The reasons are then added to it, and the
    result has a default in place of each malformed value.

    Raises:
        ConfigError: the peer must not start with these settings. The message has all reasons.

    """
    service = ServiceJSON.read(folder.service_json)
    service.update(settings or {})
    if api_listen_multiaddrs and not service.has_api("restapi"):
        service.set(("api",), "restapi", {})
    reader = SettingsReader(service, environ)
    tables, findings = reader.read_all(), reader.findings
    cluster, raft = tables["cluster",], tables["consensus", "raft"]
    own, stats = tables["consensus", "raft_node"], tables["observations", "metrics"]
    api_listening = reader.read_flag("--api-listen", Kind.HTTP_ADDRESSES, api_listen_multiaddrs)
    listening = reader.read_flag("--listen", Kind.MULTIADDRS, listen_multiaddrs)
    for key, problem in _contradictions(tables):
        reader.refuse_combination(key, problem)
    if service.has_api("ipfsproxy"):
        for key, problem in proxy_contradictions(tables):
            reader.refuse_combination(key, problem)
    raft_config = RaftConfig()
    with findings.checking(service.path, "consensus.raft"):
        raft_config = _raft_config(raft, own)
    if refusals is None:
        findings.raise_refusals()
    else:
        refusals += findings.refusals
    config = NodeConfig(
        folder=folder,
        cluster=_cluster_config(folder, cluster, own),
        api=_api_config("restapi", folder, service, tables),
        pinning_service=_api_config("pinsvcapi", folder, service, tables),
        proxy=_api_config("ipfsproxy", folder, service, tables),
        proxy_target=proxy_target(tables),
        ipfs=_ipfs_config(tables["ipfs_connector", "ipfshttp"], stats),
        tracker=TrackerConfig(**_same_names(TrackerConfig, tables["pin_tracker", "stateless"])),
        metrics=_metrics_config(service, tables),
        metrics_multiaddr=stats["prometheus_endpoint"] if stats["enable_stats"] else "",
        data_folder=folder.path / (raft["data_folder"] or "raft"),
        init_peerset=raft["init_peerset"],
        is_bootstrapped=own["bootstrap"],
        join_multiaddrs=own["join_multiaddresses"],
        is_non_voter=own["non_voter"],
        consensus=ConsensusConfig(
            # IPFS Cluster does not count the first attempt.
            commit_retries=raft["commit_retries"] + 1,
            commit_retry_delay_s=raft["commit_retry_delay"],
            leader_timeout_s=raft["wait_for_leader_timeout"],
            network_timeout_s=raft["network_timeout"],
            dial_timeout_s=cluster["dial_peer_timeout"],
            raft_max_snapshots=own["raft_max_snapshots"],
            raft=raft_config,
        ),
        log_level=own["log_level"],
        without_effect=findings.without_effect(),
        values={
            f"{'.'.join(path)}.{key}": value
            for path, table in tables.items()
            for key, value in table.items()
        },
    )
    if api_listening:
        config = replace(config, api=replace(config.api, listen_multiaddrs=api_listening))
    if listening:
        config = replace(config, cluster=replace(config.cluster, listen_multiaddrs=listening))
    return config


def _contradictions(tables: _Tables) -> Iterator[tuple[str, str]]:
    """Yield the settings that this program does not support, or that contradict each other."""
    cluster, raft = tables["cluster",], tables["consensus", "raft"]
    own = tables["consensus", "raft_node"]
    replication_problem = _replication(cluster).problem()
    for is_wrong, key, problem in (
        (not cluster["listen_multiaddress"], "cluster.listen_multiaddress", NO_ADDRESS),
        (replication_problem, "cluster.replication_factor_min", replication_problem),
        (
            own["bootstrap"] and own["join_multiaddresses"],
            "consensus.raft_node.join_multiaddresses",
            "can only be used if raft_node.bootstrap is false",
        ),
        (
            own["non_voter"] and not own["join_multiaddresses"],
            NON_VOTER,
            "can only be used by a peer that joins a cluster through the address of a member",
        ),
        (
            own["previous_secret"] and not cluster["secret"],
            "consensus.raft_node.previous_secret",
            "can only be used if cluster.secret is set",
        ),
        (
            not own["bootstrap"] and raft["init_peerset"],
            "consensus.raft.init_peerset",
            "must be [] if consensus.raft_node.bootstrap is false",
        ),
    ):
        if is_wrong:
            yield key, problem
    for text in own["join_multiaddresses"]:
        try:
            split_peer_addresses([text])
        except ValueError as error:
            yield "consensus.raft_node.join_multiaddresses", str(error)
    for name in ("restapi", "pinsvcapi"):
        yield from _api_contradictions(f"api.{name}", tables["api", name])


def _api_contradictions(name: str, api: _Values) -> Iterator[tuple[str, str]]:
    problem = (
        "a libp2p host of its own is not supported; remove it. HTTP over libp2p is served at the "
        "addresses of cluster.listen_multiaddress"
    )
    for key in ("libp2p_listen_multiaddress", "id", "private_key"):
        if api[key]:
            yield f"{name}.{key}", problem
    if bool(api["ssl_cert_file"]) != bool(api["ssl_key_file"]):
        yield f"{name}.ssl_cert_file", "ssl_key_file must be set, too"


def _replication(cluster: _Values) -> ReplicationFactors:
    return ReplicationFactors(cluster["replication_factor_min"], cluster["replication_factor_max"])


def _cluster_config(folder: Folder, table: _Values, own: _Values) -> ClusterConfig:
    return ClusterConfig(
        peername=table["peername"] or socket.gethostname(),
        secret_hex=table["secret"],
        previous_secret_hex=own["previous_secret"],
        listen_multiaddrs=table["listen_multiaddress"],
        announce_multiaddrs=table["announce_multiaddress"],
        no_announce_multiaddrs=table["no_announce_multiaddress"],
        follower_mode=table["follower_mode"],
        peer_addresses=table["peer_addresses"],
        peerstore=_peerstore_path(folder, table["peerstore_file"] or "peerstore"),
        dial_timeout_s=table["dial_peer_timeout"],
        replication_factor_min=table["replication_factor_min"],
        replication_factor_max=table["replication_factor_max"],
        mdns_interval_s=max(table["mdns_interval"], 0),
        state_sync_interval_s=table["state_sync_interval"],
        pin_recover_interval_s=table["pin_recover_interval"],
        disable_repinning=table["disable_repinning"],
        leave_on_shutdown=table["leave_on_shutdown"],
    )


def _peerstore_path(folder: Folder, name: str) -> Path:
    """Go puts the file into the folder even if ``name`` is absolute."""
    of_go = folder.path / name.lstrip("/")
    return of_go if os.path.exists(of_go) else folder.path / name  # noqa: PTH110 - raises no error


def _ipfs_config(table: _Values, stats: _Values) -> IPFSConfig:
    return IPFSConfig(
        **_same_names(IPFSConfig, table),
        node_multiaddr=table["node_multiaddress"],
        counts_blocks=stats["enable_stats"],
    )


def _metrics_config(service: ServiceJSON, tables: _Tables) -> MetricsConfig:
    disk, queue = tables["informer", "disk"], tables["informer", "pinqueue"]
    tags, allocate_by = tables["informer", "tags"], tables["allocator", "balanced"]["allocate_by"]
    return MetricsConfig(
        ping_interval_s=tables["cluster",]["monitor_ping_interval"],
        check_interval_s=tables["monitor", "pubsubmon"]["check_interval"],
        disk_metric_ttl_s=disk["metric_ttl"],
        disk_metric_type=disk["metric_type"],
        pinqueue_metric_ttl_s=queue["metric_ttl"],
        pinqueue_weight_bucket_size=queue["weight_bucket_size"],
        tags_metric_ttl_s=tags["metric_ttl"],
        tags=tags["tags"],
        allocate_by=allocate_by if service.uses(BALANCED) else ("freespace",),
        informers=frozenset(each.path[1] for each in INFORMERS if service.uses(each)),
    )


def _api_config(name: str, folder: Folder, service: ServiceJSON, tables: _Tables) -> APIConfig:
    table, own, cluster = tables["api", name], tables["consensus", "raft_node"], tables["cluster",]
    table = as_api_table(table) if name == "ipfsproxy" else table
    is_enabled = service.has_api(name)
    read_timeout_s = table["read_timeout"] or math.inf
    values = _same_names(APIConfig, table) | {
        "section": f"api.{name}",
        "is_enabled": is_enabled,
        "listen_key": "listen_multiaddress" if name == "ipfsproxy" else "http_listen_multiaddress",
        "listen_multiaddrs": table["http_listen_multiaddress"] if is_enabled else (),
        "ssl_cert_file": folder.path / table["ssl_cert_file"] if table["ssl_cert_file"] else None,
        "ssl_key_file": folder.path / table["ssl_key_file"] if table["ssl_key_file"] else None,
        "read_timeout_s": read_timeout_s,
        "read_header_timeout_s": table["read_header_timeout"] or read_timeout_s,
        "write_timeout_s": table["write_timeout"] or math.inf,
        "idle_timeout_s": table["idle_timeout"] or read_timeout_s,
        "basic_auth": table["basic_auth_credentials"],
        "cors_allowed_methods": _cors_methods(table),
        "is_open": own["api_without_password"],
        "host_names": own["api_host_names"],
        "replication": _replication(cluster),
        "operation_timeout_s": own["operation_timeout"],
    }
    return APIConfig(**values)


def _cors_methods(table: _Values) -> tuple[str, ...]:
    """In Go, no methods mean GET, HEAD and POST. Here, an origin with a wildcard gets no POST that way."""
    has_wildcard = any("*" in origin for origin in table["cors_allowed_origins"])
    methods: tuple[str, ...] = table["cors_allowed_methods"]
    return methods or (("GET", "HEAD") if has_wildcard else ("GET", "HEAD", "POST"))


def _raft_config(table: _Values, own: _Values) -> RaftConfig:
    values = _same_names(RaftConfig, table) | _same_names(RaftConfig, own)
    values["commit_timeout_s"] = max(values["commit_timeout_s"], _MIN_COMMIT_TIMEOUT_S)
    if values["trusted_peers"] is not None:
        values["trusted_peers"] = frozenset(values["trusted_peers"])
    try:
        return RaftConfig(**values)
    except LocalProtocolError as error:
        # The names in service.json have no unit.
        raise ValueError(str(error).replace("_s ", " ")) from error


def _same_names(config: type[Any], table: _Values) -> dict[str, Any]:
    """Return the fields of ``config`` that are settings in ``table``, there without the unit ``_s``."""
    keys = {field.name: field.name.removesuffix("_s") for field in fields(config)}
    return {name: table[key] for name, key in keys.items() if key in table}
