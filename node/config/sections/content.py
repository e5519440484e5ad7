"""The sections of service.json that say where and how content is stored."""

from typing import Final

from node.config.sections.setting import (
    Component,
    Effect,
    Kind,
    Setting,
    count,
    duration,
    flag,
    with_effect,
)

MANAGED: Final = "managed"
"""The ``node_multiaddress`` of a peer that runs its own Kubo."""
KUBO_COMMANDS: Final = (
    "add", "block/get", "block/put", "block/rm", "block/stat", "dag/get", "dag/import",
    "dag/put", "id", "pin/add", "pin/ls", "pin/rm", "pin/update", "refs", "repo/gc", "repo/stat",
    "repo/verify", "resolve", "swarm/connect", "swarm/peers",
)  # fmt: skip
"""The commands that a peer sends to its IPFS daemon, except ``version``, which every secret allows."""
IPFS_API: Final = "/ip4/127.0.0.1/tcp/5001"
"""The default address of Kubo's API."""
IPFSHTTP: Final = Component(
    ("ipfs_connector", "ipfshttp"),
    "CLUSTER_IPFSHTTP",
    "The IPFS daemon that holds the content of this peer.",
    (
        Setting(
            "node_multiaddress",
            Kind.IPFS_ADDRESS,
            IPFS_API,
            "The HTTP API of the daemon: a TCP port, followed by `/https` for TLS, or a Unix socket such "
            'as `/unix/run/ipfs.sock`. With `""`, this peer holds no content. With `managed`, it runs its '
            "own Kubo. `init` writes `managed`, unless it is called in Go's way.",
        ),
        Setting(
            "auth_secret",
            Kind.AUTH_SECRET,
            "",
            "For a daemon with `API.Authorizations`: the `AuthSecret` of this peer, such as `bearer:TOKEN` "
            "or `basic:USER:PASSWORD`. Its `AllowedPaths` are `/api/v0`, or at least "
            f"{', '.join(f'`/api/v0/{command}`' for command in KUBO_COMMANDS)}. Not in IPFS Cluster.",
            is_optional=True,
        ),
        duration(
            "ipfs_request_timeout",
            "5m0s",
            "How long this peer waits for the daemon's next answer, unless a setting below "
            "applies. Health checks and the questions of other members end within 10 s.",
        ),
        duration("pin_timeout", "2m0s", "A pin fails after this time without a new block."),
        duration(
            "unpin_timeout", "3h0m0s", "How long this peer waits for the daemon to remove a pin."
        ),
        duration(
            "repogc_timeout",
            "24h0m0s",
            "How long this peer waits for the next answer of a garbage collection. It waits as long, "
            "but at least an hour, for the result of another member.",
        ),
        flag(
            "unpin_disable",
            "If true, this peer removes no pin from the daemon. Removed pins become leftovers.",
            is_optional=True,
        ),
        *with_effect(
            Effect.IGNORED,
            duration(
                "connect_swarms_delay",
                "30s",
                "The pause before the daemon is connected to those of the other members.",
                minimum=0,
            ),
            count(
                "informer_trigger_interval",
                0,
                "The metrics are published again after this many pins.",
                minimum=0,
            ),
        ),
    ),
)
STATELESS: Final = Component(
    ("pin_tracker", "stateless"),
    "CLUSTER_STATELESS",
    "The queue of the pins that this peer has to store.",
    (
        count(
            "concurrent_pins",
            10,
            "How many pins this peer fetches at the same time. Some pins without progress wait "
            "besides these.",
        ),
        Setting(
            "max_pin_queue_size",
            Kind.NUMBER,
            0,
            "A pin fails if this many are queued. 0 means no limit.",
            minimum=0,
            is_optional=True,
        ),
        duration(
            "priority_pin_max_age",
            "24h0m0s",
            "Pins that are older than this wait behind the others.",
            minimum=0,
        ),
        count(
            "priority_pin_max_retries",
            5,
            "Pins with more attempts than this wait behind the others.",
        ),
    ),
)
PUBSUBMON: Final = Component(
    ("monitor", "pubsubmon"),
    "CLUSTER_PUBSUBMON",
    "The metrics that this peer receives from the members.",
    (duration("check_interval", "15s", "How often expired metrics are turned into alerts."),),
)
BALANCED: Final = Component(
    ("allocator", "balanced"),
    "CLUSTER_BALANCED",
    "How this peer chooses the holders of a pin. Without this section it ranks them by `freespace` "
    "alone, unless the file has no informer either.",
    (
        Setting(
            "allocate_by",
            Kind.TEXTS,
            ["tag:group", "freespace"],
            "The metrics by which members are ranked, the most important first: `tag:NAME`, "
            "`freespace`, `reposize` or `pinqueue`. A holder must publish all of them. The "
            "holders are spread over the values of a tag.",
            is_unset_when_zero=True,
        ),
    ),
)
_METRIC_TTL: Final = duration(
    "metric_ttl",
    "30s",
    "How long the metric is valid. It is published again after at most half of this time. "
    "The same metric of another member counts for at least this time.",
)
DISK: Final = Component(
    ("informer", "disk"),
    "CLUSTER_DISK",
    "The metric about the space of the IPFS daemon. An informer is off if its section is absent. If "
    "all three are absent, all run with their defaults.",
    (
        _METRIC_TTL,
        Setting(
            "metric_type",
            Kind.DISK_METRIC,
            "freespace",
            "`freespace` prefers the member with the most room below Kubo's `StorageMax`, and "
            "`reposize` the one with the smallest repository. `allocate_by` must name the same "
            "metric.",
        ),
    ),
)
PINQUEUE: Final = Component(
    ("informer", "pinqueue"),
    "CLUSTER_PINQUEUE",
    "The metric `pinqueue`, the number of queued pins.",
    (
        _METRIC_TTL,
        Setting(
            "weight_bucket_size",
            Kind.NUMBER,
            100000,
            "The number is divided by this and rounded down, so that similar queues rank equally. "
            "0 means 1.",
            minimum=0,
            when_absent=0,
        ),
    ),
)
TAGS: Final = Component(
    ("informer", "tags"),
    "CLUSTER_TAGS",
    "Metrics with fixed values, such as the region of this peer.",
    (
        _METRIC_TTL,
        Setting(
            "tags",
            Kind.TAGS,
            {"group": "default"},
            "Names and values. Each is published as the metric `tag:NAME`.",
            when_absent={},
        ),
    ),
)
