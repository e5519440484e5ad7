"""The section ``consensus`` of service.json."""

from dataclasses import replace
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
    period,
    with_effect,
)


def _raft_duration(key: str, default: str, meaning: str) -> Setting:
    return duration(key, default, meaning, minimum=0.005)


NEW_LEASE_S: Final = 1
"""The lease of a new peer. On a busy link, TCP may need more than Go's 500 ms to repeat lost packets."""
LEASE: Final = replace(
    _raft_duration(
        "leader_lease_timeout",
        "500ms",
        "A leader steps down after this time without responses from a majority. It must not "
        f"exceed `heartbeat_timeout`. Only `{NEW_LEASE_S}s` may, and is then lowered to that timeout. "
        "With exactly two voters, a value from `1s` to `3s` counts as `3s`.",
    ),
    of_new_peer=f"{NEW_LEASE_S}s",
)
RAFT: Final = Component(
    ("consensus", "raft"),
    "CLUSTER_RAFT",
    "The settings of Raft that Go peers have, too.",
    (
        optional_text(
            "data_folder",
            "The folder with the log, the vote and the snapshots, relative to the peer's folder. "
            "If it is empty, the folder is `raft`.",
        ),
        Setting(
            "init_peerset",
            Kind.PEER_IDS,
            [],
            "The peer IDs of the first voters, to which this peer is added. It counts only while "
            "the peer has no Raft data.",
        ),
        duration(
            "wait_for_leader_timeout",
            "15s",
            "The longest time for which an operation waits for a leader. Over HTTP, "
            "`operation_timeout` also ends the wait.",
        ),
        duration(
            "network_timeout",
            "10s",
            "Time limit of sending log entries to another member, and of a forwarded write or change "
            "of the members. A large snapshot gets a multiple of it. Heartbeats and read-index "
            "requests end earlier, after `heartbeat_timeout` and twice `election_timeout`.",
        ),
        Setting(
            "commit_retries",
            Kind.NUMBER,
            1,
            "How often a write is repeated after it did not reach a leader. A write with an "
            "unknown outcome is never repeated.",
            minimum=0,
            when_absent=0,
        ),
        duration("commit_retry_delay", "200ms", "The shortest pause before such a repetition."),
        _raft_duration(
            "heartbeat_timeout",
            "1s",
            "A follower starts an election after one to two times this without contact to a "
            "leader. A leader pauses between heartbeats for at most a fifth of this, two fifths of "
            "`leader_lease_timeout`, or 500 ms, whichever is shortest.",
        ),
        _raft_duration(
            "election_timeout",
            "1s",
            "A candidate starts another election after one to two times this. It must not be less "
            "than `heartbeat_timeout`.",
        ),
        LEASE,
        duration(
            "commit_timeout",
            "50ms",
            "An idle leader sends the commit index again after one to two times this, but at least "
            "5 ms.",
        ),
        count("max_append_entries", 64, "The most log entries in one AppendEntries, up to 1024."),
        count(
            "trailing_logs",
            10240,
            "Entries that stay in the log after a snapshot. A member that lags by more gets the "
            "snapshot. Fewer stay if they exceed 20 MiB, the snapshot's size, and 2 KiB times this.",
        ),
        _raft_duration(
            "snapshot_interval",
            "2m0s",
            "This peer checks whether a snapshot is due after one to two times this.",
        ),
        count(
            "snapshot_threshold",
            8192,
            "A snapshot is due when this many entries were applied since the last one. After one "
            "above 16 MiB, the log must also have grown by a 16th of its size. It is due at once when the "
            "new entries exceed 64 MiB, twice the last snapshot, and 2 KiB times this.",
        ),
        *with_effect(
            Effect.IGNORED,
            count("backups_rotate", 6, "How many backups of the data folder are kept."),
            optional_text("datastore_namespace", "The prefix of the pins in the datastore."),
        ),
    ),
)
RAFT_NODE: Final = Component(
    ("consensus", "raft_node"),
    "CLUSTER_RAFTNODE",
    "The settings that only this program has. IPFS Cluster keeps and ignores this section.",
    (
        Setting(
            "raft_max_snapshots", Kind.NUMBER, 5, "How many snapshots stay on disk.", minimum=1
        ),
        Setting(
            "max_inflight_appends",
            Kind.NUMBER,
            4,
            "The most AppendEntries in flight to one member, up to 8.",
            minimum=1,
        ),
        flag(
            "pre_vote_disabled",
            "If true, this peer starts elections without a pre-vote. It still answers those of "
            "others.",
        ),
        flag(
            "bootstrap",
            "Whether a peer without Raft data starts a cluster with `init_peerset`. If false, it "
            "waits to be added, and `init_peerset` must be empty.",
            default=True,
        ),
        Setting(
            "join_multiaddresses",
            Kind.MULTIADDRS,
            [],
            "Members that a new peer asks to add it. Each address ends in `/p2p/ID`. `bootstrap` "
            "must be false.",
        ),
        Setting(
            "founders",
            Kind.MULTIADDRS,
            [],
            "The addresses of the first voters, without peer IDs. Every peer gets the same two or "
            "more. A peer without Raft data founds a cluster with them, or joins theirs and replaces "
            "the peer that had its address; `bootstrap` has no effect then. It needs `cluster.secret`.",
            is_optional=True,
        ),
        flag(
            "non_voter",
            "Whether a new peer joins without a vote. It needs `join_multiaddresses` or `founders`. "
            "For a member it has no effect: use `peers promote` and `peers demote`.",
            is_optional=True,
        ),
        flag(
            "take_lead_from_go",
            "Whether this peer, if it votes, takes the lead from a Go leader. Under a Go leader, Go "
            "members [mix up pins](go-members.md#a-go-leader).",
            default=True,
            is_optional=True,
        ),
        _raft_duration(
            "join_timeout",
            "30s",
            "A leader removes a new member that does not respond for this time before it is a "
            "voter.",
        ),
        Setting(
            "trusted_peers",
            Kind.OPTIONAL_PEER_IDS,
            None,
            "Peers that this peer accepts as leader although they are not among the members that "
            "it knows. `null` accepts any peer with the secret, but only while this peer has no leader. "
            "Without a secret, it accepts only founders and the members of the cluster that this peer joins.",
        ),
        Setting(
            "previous_secret",
            Kind.SECRET,
            "",
            "A second secret with which peers can connect, while `cluster.secret` is being "
            "changed. An empty variable revokes it, even if `service.json` has one.",
        ),
        period(
            "scrub_interval",
            "720h",
            "This peer reads every block of each of its pins once in this time, and heals damaged "
            "copies. At least `1s`; `0s` is off.",
        ),
        period(
            "repair_after",
            "10m",
            "A pin that has lacked copies for this time gets new holders, as with `pin repair`. "
            "`cluster.disable_repinning` does not prevent that. At least `1s`; `0s` is off.",
        ),
        Setting(
            "gc_watermark",
            Kind.PERCENTAGE,
            0,
            "A percentage of Kubo's `StorageMax`, such as `90`. Above it, or on a full disk, this peer "
            "collects the garbage of its own Kubo after pins were removed or moved. **That also deletes "
            "unpinned blocks that the cluster did not store.** From `1` to `100`; `0` is off. Unless you "
            "set `0`, a peer with a managed Kubo also collects whenever the room is needed.",
            is_optional=True,
        ),
        Setting(
            "ipfs_network",
            Kind.IPFS_NETWORK,
            "private",
            "The IPFS network of a managed Kubo: `private` or `public`. It has no effect on another daemon.",
            is_unset_when_zero=True,
            is_optional=True,
        ),
        flag(
            "allow_public_kubos",
            "Whether this peer gives content from its private managed Kubo to members that "
            "[may publish it](../guide/storage.md#members-with-other-kubos): Go members, and those with "
            "their own or a public Kubo.",
            is_optional=True,
        ),
        Setting(
            "ipfs_listen_multiaddress",
            Kind.MULTIADDRS,
            [],
            "Where a managed Kubo listens for other Kubos. By default it takes a free TCP port at each IP "
            "address of `cluster.listen_multiaddress`.",
            is_optional=True,
        ),
        *with_effect(
            Effect.RELOADED,
            duration(
                "operation_timeout",
                "20s",
                "Time limit of a write or a linearisable read over HTTP, unless the request has "
                "`?timeout=`.",
            ),
            Setting(
                "api_host_names",
                Kind.TEXTS,
                [],
                "Names by which clients may call the HTTP APIs, besides IP addresses and `localhost`. "
                "Requests with a valid password, and the health probes, may use any name.",
            ),
            Setting(
                "api_users",
                Kind.USERS,
                None,
                "The users of all three HTTP APIs, with their [roles](../guide/access.md#roles), such as "
                '`{"ann": {"password": "...", "role": "read"}}`. All three then need a password. In '
                "the variable, write `NAME:ROLE:PASSWORD`, with commas between users.",
                is_optional=True,
            ),
            flag(
                "api_without_password",
                "Whether other machines, and other accounts of this one, may use an HTTP API that has no "
                "password.",
            ),
            Setting("log_level", Kind.LOG_LEVEL, "info", "`debug`, `info`, `warning` or `error`."),
        ),
    ),
)
