"""The numbers in the pages about operation and embedding are those of the constants that define them."""

import re

import pytest

from keys import cluster_secret, key_types
from node import ConsensusConfig, limits
from node.api import batches, rounds
from node.cli import peers as peers_command
from node.client import daemons
from node.client.connections import PLACES, Queue
from node.config import founders
from node.config.durations import parse_duration
from node.config.sections.consensus import NEW_LEASE_S, RAFT_NODE
from node.consensus import services
from node.content.replication import peer_restore, progress
from node.content.status import shards, surveyor
from node.daemon import late_addresses
from node.embedding import local_cluster, queued_cluster
from node.http.proxy import limits as proxy_limits
from node.ipfs import awaited_pins, pin_gate, store
from node.kubo import builds, program, supervisor
from node.monitoring import digest_check, slow_disks, timeout_advice, watches
from node.peers import clones, leaving
from node.peers import founders as founding
from node.pinset.limits import DATABASE_SIZE_RATIO
from node.space import automatic_collection, disk_probe, disk_space, ipfs_space
from node.tracker.integrity import healer
from node.tracker.ownership import record_schema
from raft_over_libp2p import RaftConfig
from raft_over_libp2p import limits as raft_limits
from raft_over_libp2p.core import disk_pace, leader, state
from raft_over_libp2p.host import limits as host_limits
from raft_over_libp2p.host import secret_warnings
from raft_over_libp2p.raft import replay
from tests.project.documents.numbers import Number, each_number
from tests.support.paths import PROJECT


def _found(path: str, pattern: str) -> str:
    """Return the group of ``pattern`` in a file that the tests cannot import."""
    [value] = re.findall(pattern, (PROJECT / path).read_text())
    return value


def _default_s(key: str) -> float:
    [setting] = [each for each in RAFT_NODE.settings if each.key == key]
    return parse_duration(str(setting.default))


RAFT, CONSENSUS = RaftConfig(), ConsensusConfig()
PINSET_SPACE = 1 + DATABASE_SIZE_RATIO
# conftest.py makes the imported SEGMENT_BYTES smaller. A log has its current segment and a spare one.
EMPTY_LOG_BYTES = (
    2 * int(_found("raft_over_libp2p/limits.py", r"SEGMENT_BYTES.* (\d+) \* MIB")) << 20
)
CHANGES_BEHIND = (
    "fall {} operations or {} behind",
    raft_limits.MAX_CHANGE_OPS,
    raft_limits.MAX_CHANGE_BYTES,
)

RECOVER = [
    ("waits up to {} for the peer to write", limits.SNAPSHOT_S),
    ("for a snapshot above {}", raft_limits.SMALL_SNAPSHOT_BYTES),
    ("unless the disk has {} free", raft_limits.RESERVED_DISK_BYTES),
    ("{} times the snapshot's size", PINSET_SPACE),
    ("{} times the size of snapshot and log", PINSET_SPACE),
    ("the repair waits {} for it", rounds.STALL_S),
]
RECOVERY_CASES = [
    ("gets no reader within {}.", limits.MAX_OPERATION_TIMEOUT_S),
    ("in a snapshot of up to {}", raft_limits.SMALL_SNAPSHOT_BYTES),
    ("within {} of its join", founding._LATE_CLAIM_S),
    ("asks by multicast DNS for {}", clones._BROWSE_S),
]
BESIDE_GO = [
    ("plus {} for the log's first files", EMPTY_LOG_BYTES),
    (
        "exceed {}, it needs {} times their size plus {}",
        raft_limits.SMALL_SNAPSHOT_BYTES,
        PINSET_SPACE,
        raft_limits.RESERVED_DISK_BYTES,
    ),
    ("after the snapshot exceeds {}", raft_limits.MAX_ENTRY_DATA_BYTES),
    ("RSA of {} to {} bits", key_types.RSA_BITS[0], key_types.RSA_BITS[-1]),
]
GO_MEMBERS = [
    ("waits for that pin, for up to {}", awaited_pins.AWAITED_S),
    ("forgotten the upload, and waits {}", automatic_collection.QUIET_S),
    ("wait up to {} for a collection", pin_gate.PUSH_WAIT_S),
    ("to its followers after up to {}", 2 * RAFT.commit_timeout_s),
    ("follows it within {}", services._SYNC_S),
    ("if there are more than {} pins", surveyor.ALWAYS_FRESH_PINS),
    ("active in the last {}", shards.UPLOAD_PAUSE_S),
]
MEMBERS = [
    ("does not answer for {} (`join_timeout`)", _default_s("join_timeout")),
    ("in turn, for up to {}", limits.JOIN_GIVE_UP_S),
    ("The list has 2 to {} IP addresses", founders.MAX_FOUNDERS),
    ("It then counts, for up to {}", peers_command.COUNT_S),
    ("A pin for all members needs {} copies", limits.EVERYWHERE_COPIES),
    ("no pin has finished for {}", rounds.STALL_S),
    ("ask the same member within {}", progress.ROUND_GAP_S),
    ("tries to leave for {}", leaving.LEAVE_S),
    ("Each takes at least {}", EMPTY_LOG_BYTES),
    ("at most {} circuits", host_limits.MAX_CIRCUITS),
    (
        "limited to {}, {} names, chains of {} names, and {} records",
        host_limits.DNSADDR_S,
        host_limits.MAX_DNSADDR_LOOKUPS,
        host_limits.MAX_DNSADDR_DEPTH,
        host_limits.MAX_DNSADDR_RECORDS,
    ),
    ("At most {} addresses of a peer", host_limits.MAX_ADDRESSES_PER_PEER),
]
ACCESS = [
    (
        "at most {} open connections, and each other API {}",
        limits.MAX_REST_CONNECTIONS,
        limits.MAX_API_CONNECTIONS,
    ),
    (
        "the path may have {} ({} on macOS)",
        *map(int, _found("node/config/endpoint.py", r"PATH_BYTES.* = (\d+) if .* else (\d+)")),
    ),
    ("`--timeout` ({}) for each missing block", _default_s("operation_timeout")),
    ("the command waits only {}", proxy_limits.REPLACED_PIN_S),
    ("takes at most {} paths", proxy_limits.MAX_ARGUMENTS),
    (
        "the client stalls for {}, or Kubo takes no input for {}",
        limits.STALLED_CLIENT_S,
        proxy_limits.STALLED_DAEMON_S,
    ),
]
DEPLOY = [
    (
        "if it hangs for {}",
        parse_duration(_found("packaging/raft-node.service", r"WatchdogSec=(.+)")),
    ),
    ("waits up to {} for the address", late_addresses.WAIT_S),
    ("runs as user {}", int(_found("packaging/Dockerfile", r"USER (\d+)"))),
    ("runs {} pods", int(_found("packaging/kubernetes/kustomization.yaml", r"count: (\d+)"))),
    (
        "one volume of {}",
        int(_found("packaging/kubernetes/statefulset.yaml", r"storage: (\d+)Gi")) << 30,
    ),
    (
        "evict only {} pod",
        int(_found("packaging/kubernetes/disruption-budget.yaml", r"maxUnavailable: (\d+)")),
    ),
    ("no content has arrived for {}", peer_restore.STALL_S),
    ("suit round trips of up to {}", NEW_LEASE_S / timeout_advice._ROUND_TRIPS),
    ("recommends {} round trips", timeout_advice._ROUND_TRIPS),
    ("at most {} times `max_append_entries`", RAFT.max_inflight_appends),
    ("from {} to at most {}", RAFT.max_append_entries, raft_limits.MAX_APPEND_ENTRIES),
    ("`leader_lease_timeout` of `{}`", NEW_LEASE_S),
    ("extends that to {}", leader._LEASE_OF_PAIR_S),
]
TROUBLESHOOTING = [
    ("at most every {}", secret_warnings.QUIET_S),
    (
        "below {} of the disk (at most {}), or below the database's size plus {}",
        disk_space.LOW_SHARE,
        disk_space.MAX_LOW_BYTES,
        raft_limits.RESERVED_DISK_BYTES,
    ),
    ("less than {} is free", disk_space.FULL_BYTES),
    ("a limit of at least {}", limits.MIN_OPEN_FILES),
    ("Raft log take {} or more", slow_disks.SLOW_S),
    ("or {} without writes", slow_disks._RECOVERED_S),
    ("after {} to nine election timeouts", disk_pace.STALL_TIMEOUTS),
    ("has had space for {}", ipfs_space.CHECK_S),
    ("probes its disk every {}", disk_probe._REPEATS.longest_s),
    ("grow from {} to {}", disk_probe.PAUSES.first_s, disk_probe.PAUSES.longest_s),
    ("Free {} times the record's size", record_schema._ROOM_FACTOR),
    ("takes over {} to read its repository", healer._LONG_RUN_S),
    ("compare them every {}", digest_check.RETRY_S),
]
INSTALL = [
    ("Leave {} free on the disk", program._INSTALL_MB * 1e6),
    ("after pauses of up to {}", supervisor._DOWNLOAD_PAUSES.longest_s),
]
SECURITY = [
    ("this {}-byte secret", cluster_secret.SECRET_BYTES),
    ("with a leader for {} election timeouts", state._QUIET_TIMEOUTS),
]
CLIENT = [
    ("It is {} by default, and {} for `add`", limits.CLUSTER_CALL_S, limits.CLUSTER_WAIT_S),
    (
        "A client runs {} changes, {} reads, {} uploads, {} lists and {} watches",
        *(PLACES[q] for q in (Queue.CHANGE, Queue.READ, Queue.UPLOAD, Queue.STREAM, Queue.WATCH)),
    ),
    (
        "An embedded peer runs {} changes, {} reads and {} uploads",
        queued_cluster.CHANGES_AT_ONCE,
        queued_cluster.READS_AT_ONCE,
        queued_cluster.UPLOADS_AT_ONCE,
    ),
    ("for up to {} of the remaining time", daemons._DAEMON_SHARE),
    ("when it has {} items", limits.MAX_CLIENT_LIST_PINS),
    ("more than {} after the batch began", batches.FILL_S),
    ("runs {} batches at once", PLACES[Queue.BULK]),
    ("runs {} batches at once", queued_cluster.BATCHES_AT_ONCE),
    ("A further batch waits for up to {}", limits.MAX_OPERATION_TIMEOUT_S),
    ("with pauses of up to {}", watches.SURVEY_EVERY_S),
    ("serves at most {} watches", watches.MAX_WATCHES),
    (
        "more than {} events are unread, or more than {} pins",
        watches.MAX_WAITING_EVENTS,
        watches.MAX_FOLLOWED_PINS,
    ),
    ("was silent for {}", limits.WATCH_SILENCE_S),
]
CLUSTER_PEER = [
    ("a pin may wait up to {}", local_cluster.METRICS_S),
    ("At most {} pins run at once", store.MAX_CHANGES),
    ("the member waits {} for `has`", limits.IPFS_ANSWER_S),
    ("waits {} for pins, and {} for unpins", store.LAST_PIN_S, store.LAST_UNPIN_S),
    ("At most {} verifications", store.MAX_VERIFICATIONS),
    ("raises, takes over {}", store.VERIFY_S),
]
FOUNDER_WAIT_S = replay._FOUNDER_TIMEOUTS * RAFT.heartbeat_timeout_s
CONSENSUS_PAGE = [
    CHANGES_BEHIND,
    ("your own write for about {}", 2 * RAFT.commit_timeout_s),
    ("within {} heartbeat timeouts ({})", replay._FOUNDER_TIMEOUTS, FOUNDER_WAIT_S),
    ("no other member in those {}", FOUNDER_WAIT_S),
    ("A write waits up to {}", CONSENSUS.leader_timeout_s + CONSENSUS.network_timeout_s),
]
SERVERS = [
    ("| One peer | {} |", host_limits.MAX_PROGRAM_STREAMS_PER_PEER),
    ("| All members together | {}.", host_limits.MAX_PROGRAM_STREAMS),
    ("| All other peers together | {} |", host_limits.MAX_PROGRAM_STREAMS),
    (
        "The first {} streams of each peer | may exceed those {}, by up to {}",
        host_limits.FIRST_PROGRAM_STREAMS,
        host_limits.MAX_PROGRAM_STREAMS,
        host_limits.MAX_PROGRAM_STREAMS_WITH_FIRST - host_limits.MAX_PROGRAM_STREAMS,
    ),
    (
        "buffers up to {} of unread data, and {} of them up to {}",
        host_limits.INITIAL_WINDOW_BYTES,
        host_limits.MAX_LARGE_PROGRAM_WINDOWS,
        host_limits.LARGE_WINDOW_BYTES,
    ),
    ("start about {} calls", host_limits.LIBP2P_STREAMS_BURST),
    ("resets the stream after {}", host_limits.HALF_CLOSED_S),
    ("`SwarmException` after at most {}", host_limits.CONNECT_S),
    ("a connection's {} streams", host_limits.MAX_STREAMS),
    ("RSA keys of up to {} bits", key_types.RSA_BITS[-1]),
]
STATE_MACHINES = [
    CHANGES_BEHIND,
    ("within `timeout_s` ({})", raft_limits.CALL_TIMEOUT_S),
    ("must be smaller than {}", raft_limits.MAX_ENTRY_DATA_BYTES),
    (
        "{} operations or {} can wait",
        raft_limits.MAX_PROPOSALS_QUEUED,
        raft_limits.MAX_PROPOSAL_BYTES_QUEUED,
    ),
    ("within {} heartbeat timeouts", replay._FOUNDER_TIMEOUTS),
    ("within twice `commit_timeout_s` ({})", 2 * RAFT.commit_timeout_s),
    ("a burst can take {} longer", raft_limits.BURST_S),
]


@each_number(
    {
        "docs/guide/recover.md": RECOVER,
        "docs/reference/recovery-cases.md": RECOVERY_CASES,
        "docs/guide/beside-go.md": BESIDE_GO,
        "docs/reference/go-members.md": GO_MEMBERS,
        "docs/guide/members.md": MEMBERS,
        "docs/guide/access.md": ACCESS,
        "docs/guide/deploy.md": DEPLOY,
        "docs/guide/troubleshooting.md": TROUBLESHOOTING,
        "docs/install.md": INSTALL,
        "SECURITY.md": SECURITY,
        "docs/embedding/client.md": CLIENT,
        "docs/embedding/cluster-peer.md": CLUSTER_PEER,
        "docs/embedding/consensus.md": CONSENSUS_PAGE,
        "docs/embedding/servers.md": SERVERS,
        "docs/embedding/state-machines.md": STATE_MACHINES,
    }
)
def test_page_has_the_number_of_the_code(number: Number) -> None:
    assert number.in_code == number.in_page()


@pytest.mark.parametrize(
    "text",
    [
        "install/command-line/) {}.{} or later".format(*program._OLDEST),
        f"| Linux on x86-64 | {builds.BUILDS['Linux x86_64'].version} |",
        f"| Linux on 64-bit Arm, macOS | {builds.BUILDS['Linux aarch64'].version} |",
        f"| Linux on 64-bit Arm, macOS | {builds.BUILDS['Darwin arm64'].version} |",
    ],
)
def test_install_page_names_the_releases_of_kubo_that_the_code_takes(text: str) -> None:
    assert text in (PROJECT / "docs/install.md").read_text()
