"""Builds the configuration of a peer from the values of its settings, and checks their combinations."""

import math
import os
import re
import socket
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import fields, replace
from functools import partial
from pathlib import Path
from typing import Any, Final, TypeAlias

from node.config.folder import Folder
from node.config.founders import FOUNDERS, entries_of, founder_problems
from node.config.peer_multiaddr import split_peer_addresses
from node.config.reader import NO_ADDRESS, SettingsReader
from node.config.schema import BALANCED, INFORMERS, JSONValue, Kind
from node.config.sections.consensus import NEW_LEASE_S, RAFT_NODE
from node.config.sections.content import MANAGED
from node.config.sections.proxy import as_api_table, proxy_contradictions, proxy_target
from node.config.service_json import ServiceJSON
from node.config.settings import (
    IPFS_NETWORK,
    NON_VOTER,
    APIConfig,
    ClusterConfig,
    IPFSConfig,
    KuboConfig,
    MetricsConfig,
    NodeConfig,
    ReplicationFactors,
    TrackerConfig,
)
from node.config.skipped_addresses import without_covered
from node.config.unknown_keys import shown_key
from node.config.users import API_USERS
from node.consensus_config import ConsensusConfig
from node.errors import ConfigError
from raft_over_libp2p.config import RaftConfig
from raft_over_libp2p.errors import LocalProtocolError

_Values: TypeAlias = Mapping[str, Any]
"""The values of one component. ``node.config.values`` has checked their types."""
_Tables: TypeAlias = Mapping[tuple[str, ...], _Values]
_MIN_COMMIT_TIMEOUT_S: Final = 0.005
"""The smallest commit timeout that ``RaftConfig`` allows. hashicorp/raft allows 1 ms."""
_OF_MANAGED_KUBO: Final = ("ipfs_network", "ipfs_listen_multiaddress", "allow_public_kubos")
_IP_ADDRESS: Final = re.compile(r"/ip[46]/[^/]+")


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

    If the list ``refusals`` is given, errors are appended to it instead of being raised. The result then
    has a default in place of each malformed value.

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
    kubo = kubo_config(folder, tables, listening or cluster["listen_multiaddress"])
    is_set = partial(_is_set, service, environ)
    unused = () if kubo else filter(is_set, _OF_MANAGED_KUBO)
    if kubo and not is_set("ipfs_network"):
        kubo = replace(kubo, is_chosen=False)
    if kubo and not is_set("gc_watermark"):
        own["gc_watermark"] = None
    for key, problem in (*_contradictions(tables), *kubo_contradictions(kubo)):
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
        ipfs=_ipfs_config(folder, tables["ipfs_connector", "ipfshttp"], kubo),
        tracker=TrackerConfig(
            **_same_names(TrackerConfig, tables["pin_tracker", "stateless"]),
            scrub_interval_s=own["scrub_interval"],
        ),
        metrics=_metrics_config(service, tables),
        metrics_multiaddr=stats["prometheus_endpoint"] if stats["enable_stats"] else "",
        data_folder=folder.path / (raft["data_folder"] or "raft"),
        init_peerset=raft["init_peerset"],
        is_bootstrapped=own["bootstrap"] and not own["founders"],
        founders=entries_of(own["founders"]),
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
        without_effect=(*findings.without_effect(), *(f"{RAFT_NODE.name}.{key}" for key in unused)),
        values={
            f"{'.'.join(path)}.{key}": value
            for path, table in tables.items()
            for key, value in table.items()
        },
        overridden=reader.overridden,
    )
    if api_listening:
        config = replace(config, api=replace(config.api, listen_multiaddrs=api_listening))
    if listening := without_covered(listening):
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
            own["non_voter"] and not (own["join_multiaddresses"] or own["founders"]),
            NON_VOTER,
            "can only be used by a peer that joins a cluster through the address of a member",
        ),
        (
            own["founders"] and not cluster["secret"],
            FOUNDERS,
            "needs cluster.secret, because whoever answers at these addresses becomes a voter",
        ),
        (
            own["founders"] and (own["join_multiaddresses"] or raft["init_peerset"]),
            FOUNDERS,
            "replaces raft.init_peerset, raft_node.join_multiaddresses and --bootstrap; remove those",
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
    for problem in founder_problems(own["founders"]):
        yield FOUNDERS, problem
    for text in own["join_multiaddresses"]:
        try:
            split_peer_addresses([text])
        except ValueError as error:
            yield "consensus.raft_node.join_multiaddresses", str(error)
    for name in ("restapi", "pinsvcapi"):
        yield from _api_contradictions(f"api.{name}", tables["api", name])
    for name in ("restapi", "pinsvcapi", "ipfsproxy"):
        for user in tables["api", name]["basic_auth_credentials"] or ():
            if user in own["api_users"]:
                other = f"api.{name}.basic_auth_credentials"
                yield API_USERS, f"user {shown_key(user)} is also in {other}; remove one of the two"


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
        listen_multiaddrs=without_covered(table["listen_multiaddress"]),
        announce_multiaddrs=table["announce_multiaddress"],
        no_announce_multiaddrs=table["no_announce_multiaddress"],
        enable_relay_hop=table["enable_relay_hop"],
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
        take_lead_from_go=own["take_lead_from_go"],
        repair_after_s=own["repair_after"],
        gc_watermark=own["gc_watermark"],
    )


def _peerstore_path(folder: Folder, name: str) -> Path:
    """Return the path of the peerstore file ``name``.

    Go puts the file inside ``folder`` even if ``name`` is absolute. That file is used if it exists.
    """
    of_go = folder.path / name.lstrip("/")
    return of_go if os.path.exists(of_go) else folder.path / name  # noqa: PTH110 - raises no error


def _is_set(service: ServiceJSON, environ: Mapping[str, str], key: str) -> bool:
    """Tell whether the operator has set ``key`` of ``consensus.raft_node``, even to its default."""
    [variable] = (RAFT_NODE.variable(each) for each in RAFT_NODE.settings if each.key == key)
    return service.table(RAFT_NODE.path).get(key) not in (None, "") or bool(environ.get(variable))


def _ipfs_config(folder: Folder, table: _Values, kubo: KuboConfig | None) -> IPFSConfig:
    values = _same_names(IPFSConfig, table) | {"node_multiaddr": table["node_multiaddress"]}
    return IPFSConfig(**values, managed=kubo, scratch_folder=folder.path)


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
    values: dict[str, Any] = _same_names(APIConfig, table) | {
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
        "api_users": own["api_users"],
        "cors_allowed_methods": _cors_methods(table),
        "is_open": own["api_without_password"],
        "is_for_owner": not _is_open_to_all(tables["ipfs_connector", "ipfshttp"]),
        "log_file": folder.path / table["http_log_file"] if table["http_log_file"] else None,
        "host_names": own["api_host_names"],
        "replication": _replication(cluster),
        "operation_timeout_s": own["operation_timeout"],
    }
    return APIConfig(**values)


def _is_open_to_all(ipfs: _Values) -> bool:
    """Tell whether each account of this machine can use the peer's Kubo, so that no API can protect it."""
    return not (ipfs["auth_secret"] or ipfs["node_multiaddress"].startswith("/unix/")) and (
        ipfs["node_multiaddress"] not in {"", MANAGED}
    )


def _cors_methods(table: _Values) -> tuple[str, ...]:
    """Return the allowed CORS methods.

    An empty ``cors_allowed_methods`` means GET, HEAD and POST, as in IPFS Cluster. If an allowed origin has a
    wildcard, POST is left out, so that unknown web pages cannot change the pinset.
    """
    has_wildcard = any("*" in origin for origin in table["cors_allowed_origins"])
    methods: tuple[str, ...] = table["cors_allowed_methods"]
    return methods or (("GET", "HEAD") if has_wildcard else ("GET", "HEAD", "POST"))


def _raft_config(table: _Values, own: _Values) -> RaftConfig:
    values = _same_names(RaftConfig, table) | _same_names(RaftConfig, own)
    values["commit_timeout_s"] = max(values["commit_timeout_s"], _MIN_COMMIT_TIMEOUT_S)
    if values["leader_lease_timeout_s"] == NEW_LEASE_S:
        # ``init`` chose this lease, so the lease must not keep a user from lowering the heartbeat timeout.
        values["leader_lease_timeout_s"] = min(NEW_LEASE_S, values["heartbeat_timeout_s"])
    if values["trusted_peers"] is not None:
        values["trusted_peers"] = frozenset(values["trusted_peers"])
    try:
        return RaftConfig(**values)
    except LocalProtocolError as error:
        # The names in service.json have no unit.
        raise ValueError(str(error).replace("_s ", " ")) from error


def _same_names(config: type[Any], table: _Values) -> dict[str, Any]:
    """Return the values in ``table`` for the fields of ``config``. A field ``x_s`` has the key ``x``."""
    keys = {field.name: field.name.removesuffix("_s") for field in fields(config)}
    return {name: table[key] for name, key in keys.items() if key in table}


def kubo_config(
    folder: Folder, tables: Mapping[tuple[str, ...], Mapping[str, Any]], listening: Sequence[str]
) -> KuboConfig | None:
    """Return None unless Kubo is managed. ``listening`` has the peer's own listen addresses."""
    if tables["ipfs_connector", "ipfshttp"]["node_multiaddress"] != MANAGED:
        return None
    own = tables["consensus", "raft_node"]
    hosts = [found[0] for each in listening if (found := _IP_ADDRESS.match(each))]
    # Kubo does not start unless it can listen somewhere, and the peer's address may appear later.
    hosts += [] if "/ip4/0.0.0.0" in hosts else ["/ip4/127.0.0.1"]
    return KuboConfig(
        folder=folder,
        is_private=own["ipfs_network"] != "public",
        allows_public_kubos=own["allow_public_kubos"],
        secret_hex=tables["cluster",]["secret"],
        listen_multiaddrs=own["ipfs_listen_multiaddress"]
        or tuple(f"{host}/tcp/0" for host in dict.fromkeys(hosts)),
    )


def kubo_contradictions(config: KuboConfig | None) -> Iterator[tuple[str, str]]:
    """Yield the settings with which Kubo must not run, each with the reason."""
    if config and config.is_private and not config.secret_hex:
        problem = (
            "a private IPFS network needs cluster.secret. Set a secret, name your own Kubo with "
            "`init --ipfs ADDRESS`, or choose the public network, where whoever knows a CID can read "
            "it, with `init --ipfs-network public`"
        )
        yield IPFS_NETWORK, problem
