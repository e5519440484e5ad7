"""The section ``cluster`` of service.json."""

from typing import Final

from node.config.sections.setting import (
    Component,
    Effect,
    Kind,
    Setting,
    count,
    duration,
    flag,
    optional_text,
    with_effect,
)

CLUSTER: Final = Component(
    ("cluster",),
    "CLUSTER",
    "The name and the addresses of this peer, and its work for the cluster.",
    (
        Setting(
            "peername",
            Kind.TEXT,
            "",
            "The name in lists and logs. If it is empty, the peer has the name of its host.",
        ),
        Setting(
            "secret",
            Kind.SECRET,
            "",
            "The key of the private network, which all members share: 64 hexadecimal digits. "
            "`raft-node init` generates one. If it is empty, any libp2p peer can connect.",
        ),
        Setting(
            "listen_multiaddress",
            Kind.MULTIADDRS,
            ["/ip4/0.0.0.0/tcp/9096"],
            "Where this peer listens for other peers. It needs at least one address.",
        ),
        Setting(
            "announce_multiaddress",
            Kind.MULTIADDRS,
            [],
            "The addresses that other peers dial, for example behind NAT. By default they are "
            "those on which this peer listens.",
        ),
        Setting(
            "no_announce_multiaddress",
            Kind.MULTIADDRS,
            [],
            "Addresses, and networks such as `/ip4/10.0.0.0/ipcidr/8`, that this peer does not "
            "announce. If that leaves no address, it announces only its port on loopback.",
        ),
        duration(
            "dial_peer_timeout",
            "3s",
            "Time limit of one attempt to connect to a peer, with the lookup of its name and the "
            "handshakes. A call to a peer that is not connected also ends at its own time limit.",
        ),
        duration(
            "state_sync_interval",
            "5m0s",
            "How often this peer searches the pinset for expired pins and lost holders.",
        ),
        duration(
            "pin_recover_interval", "12m0s", "How often this peer retries all its failed pins."
        ),
        *with_effect(
            Effect.RELOADED,
            count(
                "replication_factor_min",
                -1,
                "The fewest holders of a pin whose request names no factor. -1 means all members, and "
                "both factors must then be -1.",
                minimum=-1,
            ),
            count(
                "replication_factor_max",
                -1,
                "The number of holders that such a pin gets if enough members can store it.",
                minimum=-1,
            ),
        ),
        duration(
            "monitor_ping_interval",
            "15s",
            "The longest time between two pings of this peer. A ping expires after twice this "
            "time, and its member then counts as down.",
        ),
        Setting(
            "mdns_interval",
            Kind.DURATION,
            "10s",
            '`"0s"` or less switches off the search for members on the local network by multicast '
            "DNS. All other values have the same effect.",
        ),
        Setting(
            "disable_repinning",
            Kind.FLAG,
            True,  # noqa: FBT003
            "If false, the pins of a member that is down or was removed get other holders "
            "automatically.",
            when_absent=False,
        ),
        flag(
            "follower_mode",
            "If true, this peer [refuses every change of the pinset](../guide/access.md#follower-mode). "
            "It still votes and stores content.",
            is_optional=True,
        ),
        optional_text(
            "peerstore_file",
            "The file with the addresses of other peers, relative to the peer's folder. If it is "
            "empty, the file is `peerstore`.",
        ),
        Setting(
            "peer_addresses",
            Kind.MULTIADDRS,
            [],
            "Addresses of other peers besides those in that file. Each ends in `/p2p/ID`.",
        ),
        flag(
            "leave_on_shutdown",
            "If true, this peer [leaves the cluster](../guide/members.md#leaving-at-each-stop) when it "
            "stops, and joins again at its next start.",
        ),
        flag(
            "enable_relay_hop",
            "If true, this peer [relays](../guide/members.md#behind-nat) between members that cannot dial "
            "each other. It uses the relays of other members in any case.",
            default=True,
        ),
        *with_effect(
            Effect.IGNORED,
            optional_text("id", "The peer ID. It is in `identity.json`."),
            Setting(
                "private_key",
                Kind.PRIVATE_KEY,
                "",
                "The key of the peer. It is in `identity.json`.",
                is_optional=True,
            ),
            Setting(
                "connection_manager",
                Kind.OBJECT,
                {"high_water": 400, "low_water": 100, "grace_period": "2m0s"},
                "When go-libp2p closes connections.",
            ),
            Setting(
                "resource_manager",
                Kind.OBJECT,
                {"enabled": True, "memory_limit_bytes": 0, "file_descriptors_limit": 0},
                "The limits of go-libp2p for memory and files.",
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
                "The parameters of gossipsub.",
            ),
            duration(
                "peer_watch_interval",
                "5s",
                "How often a peer checks whether it was removed.",
                minimum=0,
            ),
            flag("pin_only_on_trusted_peers", "Only trusted peers become holders."),
            flag("pin_only_on_untrusted_peers", "Only untrusted peers become holders."),
        ),
    ),
)
