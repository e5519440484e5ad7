"""The settings in service.json: the place, kind and default of each.

The sections ``cluster``, ``consensus.raft`` and ``api.restapi`` have all keys of IPFS Cluster 1.x, so
that both programs can read the same file. Settings that this program does not use are checked and kept.

This program's own settings are in ``consensus.raft_node``. IPFS Cluster keeps and ignores a component
that it does not know, but drops unknown keys of its own components (``config.Manager``).
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum
from typing import Final, TypeAlias

JSONValue: TypeAlias = "str | int | float | bool | list[JSONValue] | dict[str, JSONValue] | None"


class Kind(Enum):
    """The kind of a setting's value; error messages contain the description."""

    TEXT = "a string"
    SECRET = "64 hexadecimal digits (32 bytes), as a string"  # noqa: S105
    PRIVATE_KEY = "a private key in base64, as a string"
    TEXTS = "a string or a list of strings"
    MULTIADDRS = "a multiaddr such as /ip4/127.0.0.1/tcp/9094, or a list of them"
    OPTIONAL_MULTIADDR = 'a multiaddr such as /ip4/127.0.0.1/tcp/5001, or "" for none'
    PEER_IDS = "a list of peer IDs such as 12D3Koo..."
    OPTIONAL_PEER_IDS = "null, or a list of peer IDs such as 12D3Koo..."
    FLAG = "true or false"
    NUMBER = "a whole number"
    DURATION = 'a duration such as "15s", "500ms" or "2m0s"'
    CREDENTIALS = "null, or an object of user names and passwords with at least one entry"
    HEADERS = "an object of header names and lists of strings"
    OBJECT = "an object"
    TAGS = "an object of names and strings"
    DISK_METRIC = '"freespace" or "reposize"'
    LOG_LEVEL = '"debug", "info", "warning" or "error"'


@dataclass(frozen=True, slots=True)
class Setting:
    """One key. ``default`` is its value in service.json."""

    key: str
    kind: Kind
    default: JSONValue
    minimum: float | None = None
    """Smallest allowed number, or duration in seconds."""
    is_unset_when_zero: bool = False
    """0, "" and "0s" mean the default, as in Go."""
    is_optional: bool = False
    """Go omits it from the file if it is empty."""

    @property
    def env_name(self) -> str:
        """The last part of the environment variable's name."""
        return self.key.replace("_", "").upper()


@dataclass(frozen=True, slots=True)
class Component:
    """The settings at one path in service.json, and the prefix of their environment variables."""

    path: tuple[str, ...]
    env_prefix: str
    settings: tuple[Setting, ...]

    @property
    def name(self) -> str:
        return ".".join(self.path)


def _duration(key: str, default: str, *, minimum: float | None = 0) -> Setting:
    return Setting(key, Kind.DURATION, default, minimum=minimum, is_unset_when_zero=minimum != 0)


def _flag(key: str, *, default: bool, is_optional: bool = False) -> Setting:
    return Setting(key, Kind.FLAG, default, is_optional=is_optional)


def _raft_duration(key: str, default: str) -> Setting:
    return _duration(key, default, minimum=0.005)


_CLUSTER: Final = Component(
    ("cluster",),
    "CLUSTER",
    (
        Setting("id", Kind.TEXT, "", is_optional=True),
        Setting("peername", Kind.TEXT, ""),
        Setting("private_key", Kind.PRIVATE_KEY, "", is_optional=True),
        Setting("secret", Kind.SECRET, ""),
        _flag("leave_on_shutdown", default=False),
        Setting("listen_multiaddress", Kind.MULTIADDRS, ["/ip4/0.0.0.0/tcp/9096"]),
        Setting("announce_multiaddress", Kind.MULTIADDRS, []),
        Setting("no_announce_multiaddress", Kind.MULTIADDRS, []),
        _flag("enable_relay_hop", default=True),
        Setting(
            "connection_manager",
            Kind.OBJECT,
            {"high_water": 400, "low_water": 100, "grace_period": "2m0s"},
        ),
        Setting(
            "resource_manager",
            Kind.OBJECT,
            {"enabled": True, "memory_limit_bytes": 0, "file_descriptors_limit": 0},
        ),
        Setting(
            "pubsub",
            Kind.OBJECT,
            {
                "seen_messages_ttl": "30m0s",
                "heartbeat_interval": "10s",
                "d_factor": 4,
                "history_gossip": 2,
                "history_length": 6,
                "flood_publish": False,
            },
        ),
        _duration("dial_peer_timeout", "3s", minimum=0.001),
        _duration("state_sync_interval", "5m0s"),
        _duration("pin_recover_interval", "12m0s"),
        Setting("replication_factor_min", Kind.NUMBER, -1, minimum=-1, is_unset_when_zero=True),
        Setting("replication_factor_max", Kind.NUMBER, -1, minimum=-1, is_unset_when_zero=True),
        _duration("monitor_ping_interval", "15s"),
        _duration("peer_watch_interval", "5s"),
        _duration("mdns_interval", "10s"),
        _flag("pin_only_on_trusted_peers", default=False),
        _flag("pin_only_on_untrusted_peers", default=False),
        _flag("disable_repinning", default=True),
        _flag("follower_mode", default=False, is_optional=True),
        Setting("peerstore_file", Kind.TEXT, "", is_optional=True),
        Setting("peer_addresses", Kind.MULTIADDRS, []),
    ),
)
_RAFT: Final = Component(
    ("consensus", "raft"),
    "CLUSTER_RAFT",
    (
        Setting("data_folder", Kind.TEXT, "", is_optional=True),
        Setting("init_peerset", Kind.PEER_IDS, []),
        _duration("wait_for_leader_timeout", "15s", minimum=0.001),
        _duration("network_timeout", "10s", minimum=0.001),
        Setting("commit_retries", Kind.NUMBER, 1, minimum=0),
        _duration("commit_retry_delay", "200ms", minimum=0.001),
        Setting("backups_rotate", Kind.NUMBER, 6, minimum=1, is_unset_when_zero=True),
        Setting("datastore_namespace", Kind.TEXT, "", is_optional=True),
        _raft_duration("heartbeat_timeout", "1s"),
        _raft_duration("election_timeout", "1s"),
        _raft_duration("commit_timeout", "50ms"),
        Setting("max_append_entries", Kind.NUMBER, 64, minimum=1, is_unset_when_zero=True),
        Setting("trailing_logs", Kind.NUMBER, 10240, minimum=1, is_unset_when_zero=True),
        _raft_duration("snapshot_interval", "2m0s"),
        Setting("snapshot_threshold", Kind.NUMBER, 8192, minimum=1, is_unset_when_zero=True),
        _raft_duration("leader_lease_timeout", "500ms"),
    ),
)
_RAFT_NODE: Final = Component(
    ("consensus", "raft_node"),
    "CLUSTER_RAFTNODE",
    (
        Setting("raft_max_snapshots", Kind.NUMBER, 5, minimum=1),
        Setting("max_inflight_appends", Kind.NUMBER, 4, minimum=1),
        _flag("pre_vote_disabled", default=False),
        _flag("bootstrap", default=True),
        Setting("join_multiaddresses", Kind.MULTIADDRS, []),
        _duration("join_timeout", "30s", minimum=0.005),
        Setting("trusted_peers", Kind.OPTIONAL_PEER_IDS, None),
        _duration("operation_timeout", "20s", minimum=0.001),
        Setting("api_host_names", Kind.TEXTS, []),
        _flag("api_without_password", default=False),
        Setting("log_level", Kind.LOG_LEVEL, "info"),
        Setting("previous_secret", Kind.SECRET, ""),
    ),
)


def _http_api(name: str, port: int) -> Component:
    """Return the settings of an HTTP API, which are the same for all APIs of IPFS Cluster."""
    return Component(
        ("api", name),
        f"CLUSTER_{name.upper()}",
        (
            Setting("http_listen_multiaddress", Kind.MULTIADDRS, [f"/ip4/127.0.0.1/tcp/{port}"]),
            Setting("ssl_cert_file", Kind.TEXT, "", is_optional=True),
            Setting("ssl_key_file", Kind.TEXT, "", is_optional=True),
            _duration("read_timeout", "0s"),
            _duration("read_header_timeout", "5s"),
            _duration("write_timeout", "0s"),
            _duration("idle_timeout", "2m0s"),
            Setting("max_header_bytes", Kind.NUMBER, 4096, minimum=4096, is_unset_when_zero=True),
            Setting("libp2p_listen_multiaddress", Kind.MULTIADDRS, [], is_optional=True),
            Setting("id", Kind.TEXT, "", is_optional=True),
            Setting("private_key", Kind.PRIVATE_KEY, "", is_optional=True),
            Setting("basic_auth_credentials", Kind.CREDENTIALS, None),
            Setting("http_log_file", Kind.TEXT, ""),
            Setting("headers", Kind.HEADERS, {}),
            Setting("cors_allowed_origins", Kind.TEXTS, []),
            Setting("cors_allowed_methods", Kind.TEXTS, ["GET"]),
            Setting("cors_allowed_headers", Kind.TEXTS, []),
            Setting("cors_exposed_headers", Kind.TEXTS, []),
            _flag("cors_allow_credentials", default=False),
            _duration("cors_max_age", "0s"),
        ),
    )


_RESTAPI: Final = _http_api("restapi", 9094)
_PINSVCAPI: Final = _http_api("pinsvcapi", 9097)
_IPFSHTTP: Final = Component(
    ("ipfs_connector", "ipfshttp"),
    "CLUSTER_IPFSHTTP",
    (
        Setting("node_multiaddress", Kind.OPTIONAL_MULTIADDR, "/ip4/127.0.0.1/tcp/5001"),
        _duration("connect_swarms_delay", "30s"),
        _duration("ipfs_request_timeout", "5m0s", minimum=0.001),
        _duration("pin_timeout", "2m0s", minimum=0.001),
        _duration("unpin_timeout", "3h0m0s", minimum=0.001),
        _duration("repogc_timeout", "24h0m0s", minimum=0.001),
        Setting("informer_trigger_interval", Kind.NUMBER, 0, minimum=0),
        Setting("unpin_disable", Kind.FLAG, default=False, is_optional=True),
    ),
)
_STATELESS: Final = Component(
    ("pin_tracker", "stateless"),
    "CLUSTER_STATELESS",
    (
        Setting("concurrent_pins", Kind.NUMBER, 10, minimum=1, is_unset_when_zero=True),
        Setting("max_pin_queue_size", Kind.NUMBER, 0, minimum=0, is_optional=True),
        _duration("priority_pin_max_age", "24h0m0s"),
        Setting("priority_pin_max_retries", Kind.NUMBER, 5, minimum=0),
    ),
)
_PUBSUBMON: Final = Component(
    ("monitor", "pubsubmon"),
    "CLUSTER_PUBSUBMON",
    (_duration("check_interval", "15s", minimum=0.001),),
)
_BALANCED: Final = Component(
    ("allocator", "balanced"),
    "CLUSTER_BALANCED",
    (Setting("allocate_by", Kind.TEXTS, ["tag:group", "freespace"]),),
)
_DISK: Final = Component(
    ("informer", "disk"),
    "CLUSTER_DISK",
    (
        _duration("metric_ttl", "30s", minimum=0.001),
        Setting("metric_type", Kind.DISK_METRIC, "freespace"),
    ),
)
_PINQUEUE: Final = Component(
    ("informer", "pinqueue"),
    "CLUSTER_PINQUEUE",
    (
        _duration("metric_ttl", "30s", minimum=0.001),
        Setting("weight_bucket_size", Kind.NUMBER, 100000, minimum=0),
    ),
)
_TAGS: Final = Component(
    ("informer", "tags"),
    "CLUSTER_TAGS",
    (
        _duration("metric_ttl", "30s", minimum=0.001),
        Setting("tags", Kind.TAGS, {"group": "default"}),
    ),
)

COMPONENTS: Final = (
    _CLUSTER, _RAFT, _RAFT_NODE, _RESTAPI, _PINSVCAPI, _IPFSHTTP, _STATELESS, _PUBSUBMON, _BALANCED,
    _DISK, _PINQUEUE, _TAGS,
)  # fmt: skip
"""The components that this program uses."""

WITHOUT_EFFECT: Final = frozenset(
    {
        "cluster.id", "cluster.leave_on_shutdown", "cluster.no_announce_multiaddress",
        "cluster.enable_relay_hop", "cluster.connection_manager", "cluster.resource_manager",
        "cluster.pubsub", "cluster.peer_watch_interval", "cluster.pin_only_on_trusted_peers",
        "cluster.pin_only_on_untrusted_peers", "consensus.raft.backups_rotate",
        "consensus.raft.datastore_namespace", "api.restapi.http_log_file",
        "api.pinsvcapi.http_log_file", "ipfs_connector.ipfshttp.informer_trigger_interval",
        "ipfs_connector.ipfshttp.connect_swarms_delay",
    }
)  # fmt: skip
"""Settings that only IPFS Cluster uses. The daemon warns if one is changed."""

RELOADED: Final = frozenset(
    {
        "cluster.replication_factor_min", "cluster.replication_factor_max",
        "consensus.raft_node.operation_timeout", "consensus.raft_node.api_host_names",
        "consensus.raft_node.api_without_password", "consensus.raft_node.log_level",
    }
    | {
        f"{api.name}.{setting.key}"
        for api in (_RESTAPI, _PINSVCAPI)
        for setting in api.settings
        if setting.key not in {"http_listen_multiaddress", "http_log_file"}
    }
)  # fmt: skip
"""Settings that a running daemon takes over after SIGHUP. The others take effect after a restart."""

SECTIONS: Final = frozenset(
    {
        "consensus", "api", "ipfs_connector", "state", "pin_tracker", "monitor", "allocator",
        "informer", "observations", "datastore",
    }
)  # fmt: skip
"""Sections that contain components. Those that are not in ``COMPONENTS`` are kept unchanged."""

TOP_LEVEL: Final = SECTIONS | {"cluster", "source"}
