"""The configuration as the rest of the program uses it: one frozen dataclass per component."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from node.config.folder import Folder
from node.config.sections.proxy import ProxyTarget
from node.config.users import Role, User
from node.consensus_config import ConsensusConfig
from raft_over_libp2p.deprecation import warn_deprecated

NON_VOTER: Final = "consensus.raft_node.non_voter"
IPFS_NETWORK: Final = "consensus.raft_node.ipfs_network"
ALLOW_PUBLIC_KUBOS: Final = "consensus.raft_node.allow_public_kubos"


def _moved(old: str, new: str = "") -> property:
    def get(config: DeprecatedSettings) -> object:
        warn_deprecated(f"NodeConfig.{old}", f"NodeConfig.consensus.{new or old}")
        return getattr(config.consensus, new or old)

    return property(get)


class DeprecatedSettings:
    """A base class of ``NodeConfig``, with the settings that moved into ``consensus``."""

    __slots__ = ()
    consensus: ConsensusConfig

    commit_attempts = _moved("commit_attempts", "commit_retries")
    commit_retry_delay_s = _moved("commit_retry_delay_s")
    leader_timeout_s = _moved("leader_timeout_s")
    network_timeout_s = _moved("network_timeout_s")
    raft_max_snapshots = _moved("raft_max_snapshots")
    raft = _moved("raft")

    def consensus_config(self) -> ConsensusConfig:
        """Deprecated: use ``consensus``."""
        warn_deprecated("NodeConfig.consensus_config", "NodeConfig.consensus")
        return self.consensus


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
    enable_relay_hop: bool = True
    """Whether this peer relays between members that cannot dial each other."""
    follower_mode: bool = False
    """Whether this peer refuses to initiate changes of the pinset."""
    no_announce_multiaddrs: tuple[str, ...] = ()
    """Addresses, and networks such as ``/ip4/10.0.0.0/ipcidr/8``, that this peer does not announce."""
    leave_on_shutdown: bool = False
    take_lead_from_go: bool = True
    repair_after_s: float = 0.0
    """A pin that has lacked copies for this time gets new holders; 0 for never."""
    gc_watermark: float | None = 0.0
    """Above this percentage of ``StorageMax``, this peer collects its IPFS daemon's garbage; 0 for never.
    With None, it collects only when its managed Kubo needs room."""


@dataclass(frozen=True, slots=True, kw_only=True)
class KuboConfig:
    """The Kubo that this peer runs itself."""

    folder: Folder
    is_private: bool
    secret_hex: str = field(repr=False)
    """The cluster's secret, from which the key of the private network is derived."""
    listen_multiaddrs: tuple[str, ...]
    allows_public_kubos: bool = False
    """Whether members outside the private network get the content, too."""
    is_chosen: bool = True
    """Whether an operator has chosen the network. False if it is only the default."""

    @property
    def repository(self) -> Path:
        return self.folder.kubo / "repo"

    @property
    def socket(self) -> Path:
        return self.folder.kubo / "api.sock"


@dataclass(frozen=True, slots=True, kw_only=True)
class IPFSConfig:
    """``ipfs_connector.ipfshttp``: the IPFS daemon that holds this peer's content."""

    node_multiaddr: str
    """The address of its HTTP API, or ``managed``; empty if this peer has no IPFS daemon."""
    ipfs_request_timeout_s: float
    pin_timeout_s: float
    """A pin fails after this time without progress."""
    unpin_timeout_s: float
    repogc_timeout_s: float
    unpin_disable: bool = False
    """Whether this peer never removes a pin from the daemon."""
    auth_secret: str = field(default="", repr=False)
    """This peer's ``AuthSecret`` in the daemon's ``API.Authorizations``."""
    managed: KuboConfig | None = None
    scratch_folder: Path | None = None
    """The folder for the block list of a large DAG. None stands for the system's temporary folder."""

    @property
    def summary(self) -> str:
        """What this peer does about the content of pins, for an operator."""
        if self.managed and self.managed.is_private:
            return "pinned on a managed Kubo, in a private IPFS network of the members"
        if self.managed:
            return "pinned on a managed Kubo, in the public IPFS network: whoever knows a CID can read it"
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
    scrub_interval_s: float = 0.0
    """Each pin is verified once in this time; 0 for never."""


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
    """Whether other machines and accounts may use the API without a password."""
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
    """The key of the listen addresses in this API's section, for error messages."""
    api_users: Mapping[str, User] = field(default_factory=dict, repr=False)
    """The users that all APIs share."""
    is_for_owner: bool = False
    """Whether, of this machine's accounts, only the peer's own and root get in without a password."""
    log_file: Path | None = None
    """Gets a line for each request."""

    @property
    def users(self) -> dict[str, User]:
        """All users of this API by their names. Without users, the API needs no password."""
        admins = (self.basic_auth or {}).items()
        return {**{name: User(password, Role.ADMIN) for name, password in admins}, **self.api_users}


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
    """The listen address of the Prometheus endpoint. Empty if the endpoint is disabled."""
    data_folder: Path
    """Contains the log, the vote and the snapshots."""
    init_peerset: tuple[str, ...]
    """Peer IDs of the first voters. This peer's own ID may be missing."""
    is_bootstrapped: bool
    """Whether a new peer starts a cluster with the first voters, or waits to be added to one."""
    join_multiaddrs: tuple[str, ...]
    """Multiaddrs of members that a new peer asks to add it, ending in their peer IDs."""
    founders: tuple[str, ...] = ()
    """The sorted addresses at which a new peer founds or finds its cluster, without peer IDs."""
    is_non_voter: bool
    """Whether a new peer asks to be added without a vote."""
    consensus: ConsensusConfig
    log_level: str
    without_effect: tuple[str, ...]
    """Changed settings, unknown keys, addresses and environment variables that this program ignores."""
    values: Mapping[str, object] = field(repr=False)
    """All settings by their names in service.json, such as ``cluster.peername``."""
    overridden: Mapping[str, str] = field(default_factory=dict)
    """The secrets and passwords of service.json that a variable replaces, each with the variable's name."""

    def changed(self, later: NodeConfig) -> tuple[str, ...]:
        """Return the names of the settings that have another value in ``later``."""
        return tuple(name for name in self.values if self.values[name] != later.values[name])

    def check_no_go_log_elsewhere(self) -> None:
        """Raise FolderError if a Go peer seems to have written this peer's log outside ``data_folder``."""
        named = str(self.values["consensus.raft.data_folder"])
        self.folder.check_no_go_log_elsewhere(named, self.cluster.peerstore)

    def password_warning(self) -> str:
        """Return a warning if one API has a password and another listens without one, else ""."""
        apis = (self.api, self.pinning_service, self.proxy)
        guarded = next((api for api in apis if api.users and api.is_enabled), None)
        return ". ".join(
            f"{guarded.section} has a password, but {other.section} changes pins without one. Set "
            f"{other.section}.basic_auth_credentials, or remove that section"
            for other in apis
            if guarded and other.listen_multiaddrs and not other.users
        )
