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
from tests.project.documents.numbers import (
    each_place,
    missing,
    number,
    release,
    seconds,
    size,
    text_at,
)
from tests.support.paths import PROJECT


def _found(path: str, pattern: str) -> str:
    """Return the group of ``pattern`` in a file that the tests cannot import."""
    [value] = re.findall(pattern, (PROJECT / path).read_text())
    return value


def _packaged(name: str, key: str) -> int:
    """Return the number that follows ``key`` in a file of ``packaging/``."""
    return int(_found(f"packaging/{name}", rf"{key} (\d+)"))


def _default_s(key: str) -> float:
    [setting] = [each for each in RAFT_NODE.settings if each.key == key]
    return parse_duration(str(setting.default))


RAFT, CONSENSUS = RaftConfig(), ConsensusConfig()
PINSET_SPACE = 1 + DATABASE_SIZE_RATIO
# conftest.py makes the imported SEGMENT_BYTES smaller. A log has its current segment and a spare one.
EMPTY_LOG_BYTES = (
    2 * int(_found("raft_over_libp2p/limits.py", r"SEGMENT_BYTES.* (\d+) \* MIB")) << 20
)
SOCKET_PATH_BYTES = _found("node/config/endpoint.py", r"PATH_BYTES.* = (\d+) if .* else (\d+)")

PAGES = {
    "docs/guide/recover.md": {
        "Time and space": [
            seconds(limits.SNAPSHOT_S),
            size(raft_limits.SMALL_SNAPSHOT_BYTES, raft_limits.RESERVED_DISK_BYTES),
            2 * number(PINSET_SPACE),
        ],
        "All data is lost, except a backup": [seconds(rounds.STALL_S)],
    },
    "docs/reference/recovery-cases.md": {
        "Backups and exports in pipes": [
            seconds(limits.MAX_OPERATION_TIMEOUT_S),
            size(raft_limits.SMALL_SNAPSHOT_BYTES),
        ],
        "A founder is not replaced as expected": [seconds(founding._LATE_CLAIM_S)],
        "How a peer looks for its clone": [seconds(clones._BROWSE_S)],
    },
    "docs/guide/beside-go.md": {
        "What is refused": [
            size(
                EMPTY_LOG_BYTES,
                raft_limits.SMALL_SNAPSHOT_BYTES,
                raft_limits.RESERVED_DISK_BYTES,
                raft_limits.MAX_ENTRY_DATA_BYTES,
            ),
            number(PINSET_SPACE),
        ],
        "Settings": [number(key_types.RSA_BITS[0], key_types.RSA_BITS[-1])],
    },
    "docs/reference/go-members.md": {
        "Requests to a Go member": [
            seconds(awaited_pins.AWAITED_S, automatic_collection.QUIET_S, pin_gate.PUSH_WAIT_S)
        ],
        "A Go leader | idle": [seconds(2 * RAFT.commit_timeout_s)],
        "Changes of members under a Go leader": [seconds(services._SYNC_S)],
        "Space and status": [number(surveyor.ALWAYS_FRESH_PINS)],
        "Parts of sharded files": [seconds(shards.UPLOAD_PAUSE_S)],
    },
    "docs/guide/members.md": {
        "Adding a peer": [seconds(_default_s("join_timeout"))],
        "Joining with --bootstrap": [seconds(limits.JOIN_GIVE_UP_S)],
        "With a list of addresses": [number(founders.MAX_FOUNDERS, of="addresses")],
        "Removing a peer": [seconds(peers_command.COUNT_S)],
        "Draining a peer": [
            number(limits.EVERYWHERE_COPIES, of="copies"),
            seconds(rounds.STALL_S, progress.ROUND_GAP_S),
        ],
        "Leaving at each stop": [seconds(leaving.LEAVE_S)],
        "Returning after a stop": [size(EMPTY_LOG_BYTES)],
        "Behind NAT": [number(host_limits.MAX_CIRCUITS)],
        "/dnsaddr": [
            seconds(host_limits.DNSADDR_S),
            number(
                host_limits.MAX_DNSADDR_LOOKUPS,
                host_limits.MAX_DNSADDR_DEPTH,
                host_limits.MAX_DNSADDR_RECORDS,
                host_limits.MAX_ADDRESSES_PER_PEER,
            ),
        ],
    },
    "docs/guide/access.md": {
        "The HTTP API": [number(limits.MAX_REST_CONNECTIONS, limits.MAX_API_CONNECTIONS)],
        "Unix sockets": [size(int(SOCKET_PATH_BYTES[0])), number(int(SOCKET_PATH_BYTES[1]))],
        "Commands of the cluster": [
            seconds(_default_s("operation_timeout"), proxy_limits.REPLACED_PIN_S)
        ],
        "Limits and errors of the proxy": [
            number(proxy_limits.MAX_ARGUMENTS),
            seconds(limits.STALLED_CLIENT_S, proxy_limits.STALLED_DAEMON_S),
        ],
    },
    "docs/guide/deploy.md": {
        "systemd": [
            seconds(parse_duration(_found("packaging/raft-node.service", r"WatchdogSec=(.+)")))
        ],
        "Late addresses": [seconds(late_addresses.WAIT_S)],
        "One peer on each machine | user": [number(_packaged("Dockerfile", "USER"))],
        "Kubernetes": [
            2 * number(_packaged("kubernetes/kustomization.yaml", "count:")),
            size(int(_found("packaging/kubernetes/statefulset.yaml", r"storage: (\d+)Gi")) << 30),
        ],
        "Restarts and upgrades | budget": [
            number(_packaged("kubernetes/disruption-budget.yaml", "maxUnavailable:"), of="pod")
        ],
        "A lost volume": [seconds(peer_restore.STALL_S)],
        "Wide networks": [
            seconds(NEW_LEASE_S / timeout_advice._ROUND_TRIPS),
            number(
                timeout_advice._ROUND_TRIPS,
                RAFT.max_inflight_appends,
                RAFT.max_append_entries,
                raft_limits.MAX_APPEND_ENTRIES,
            ),
        ],
        "Slow links": [seconds(NEW_LEASE_S, leader._LEASE_OF_PAIR_S)],
    },
    "docs/guide/troubleshooting.md": {
        "A wrong secret": [seconds(secret_warnings.QUIET_S)],
        "A full disk": [
            number(disk_space.LOW_SHARE, limits.MIN_OPEN_FILES),
            size(disk_space.MAX_LOW_BYTES, raft_limits.RESERVED_DISK_BYTES, disk_space.FULL_BYTES),
            seconds(ipfs_space.CHECK_S),
        ],
        "A slow disk": [
            seconds(slow_disks.SLOW_S, slow_disks._RECOVERED_S),
            number(disk_pace.STALL_TIMEOUTS),
        ],
        "A full Kubo": [
            seconds(
                disk_probe._REPEATS.longest_s,
                disk_probe.PAUSES.first_s,
                disk_probe.PAUSES.longest_s,
            )
        ],
        "A damaged database": [number(record_schema._ROOM_FACTOR)],
        "A copy is damaged, or not checked": [seconds(healer._LONG_RUN_S)],
        "Different pinsets": [seconds(digest_check.RETRY_S)],
    },
    "docs/install.md": {
        "Kubo": [
            2 * release(*program._OLDEST),
            size(program._INSTALL_MB * 1e6),
            seconds(supervisor._DOWNLOAD_PAUSES.longest_s),
        ],
    },
    "SECURITY.md": {
        "Security": [
            size(cluster_secret.SECRET_BYTES),
            number(state._QUIET_TIMEOUTS, of="timeouts"),
        ],
    },
    "docs/embedding/client.md": {
        "Outcomes and time": [
            seconds(limits.CLUSTER_CALL_S, limits.CLUSTER_WAIT_S),
            number(
                *(
                    PLACES[q]
                    for q in (Queue.CHANGE, Queue.READ, Queue.UPLOAD, Queue.STREAM, Queue.WATCH)
                ),
                queued_cluster.CHANGES_AT_ONCE,
                queued_cluster.READS_AT_ONCE,
                queued_cluster.UPLOADS_AT_ONCE,
            ),
        ],
        "Failover | election": [number(daemons._DAEMON_SHARE, of="time")],
        "Many pins": [
            number(limits.MAX_CLIENT_LIST_PINS),
            number(*{PLACES[Queue.BULK], queued_cluster.BATCHES_AT_ONCE}, of="batches"),
            seconds(batches.FILL_S, limits.MAX_OPERATION_TIMEOUT_S),
        ],
        "Events": [
            seconds(watches.SURVEY_EVERY_S, limits.WATCH_SILENCE_S),
            number(watches.MAX_WATCHES, watches.MAX_WAITING_EVENTS, watches.MAX_FOLLOWED_PINS),
        ],
    },
    "docs/embedding/cluster-peer.md": {
        "Joining and leaving": [seconds(local_cluster.METRICS_S)],
        "What the member does": [
            number(store.MAX_CHANGES),
            seconds(limits.IPFS_ANSWER_S, store.LAST_PIN_S, store.LAST_UNPIN_S),
        ],
        "Verifying and healing": [number(store.MAX_VERIFICATIONS), seconds(store.VERIFY_S)],
    },
    "docs/embedding/consensus.md": {
        "Commit": [seconds(2 * RAFT.commit_timeout_s)],
        "Follow the pinset": [
            number(raft_limits.MAX_CHANGE_OPS),
            size(raft_limits.MAX_CHANGE_BYTES),
        ],
        "Errors": [seconds(CONSENSUS.leader_timeout_s + CONSENSUS.network_timeout_s)],
    },
    "docs/embedding/servers.md": {
        "Your own protocols": [
            3 * number(host_limits.MAX_PROGRAM_STREAMS),
            number(
                host_limits.MAX_PROGRAM_STREAMS_PER_PEER,
                host_limits.FIRST_PROGRAM_STREAMS,
                host_limits.MAX_PROGRAM_STREAMS_WITH_FIRST - host_limits.MAX_PROGRAM_STREAMS,
                host_limits.MAX_LARGE_PROGRAM_WINDOWS,
                host_limits.LIBP2P_STREAMS_BURST,
                host_limits.MAX_STREAMS,
            ),
            size(host_limits.INITIAL_WINDOW_BYTES, host_limits.LARGE_WINDOW_BYTES),
            seconds(host_limits.HALF_CLOSED_S, host_limits.CONNECT_S),
        ],
        "Changes to the whole process": [number(key_types.RSA_BITS[-1])],
    },
    "docs/embedding/state-machines.md": {
        "Writing and reading": [
            seconds(raft_limits.CALL_TIMEOUT_S),
            size(raft_limits.MAX_ENTRY_DATA_BYTES, raft_limits.MAX_PROPOSAL_BYTES_QUEUED),
            number(raft_limits.MAX_PROPOSALS_QUEUED),
        ],
        "Watching changes": [
            number(raft_limits.MAX_CHANGE_OPS),
            size(raft_limits.MAX_CHANGE_BYTES),
            seconds(2 * RAFT.commit_timeout_s, raft_limits.BURST_S),
        ],
    },
}


@each_place(PAGES)
def test_page_has_the_numbers_of_the_code(page: str, place: str, quantities) -> None:
    assert [] == missing(quantities, text_at(page, place))


@pytest.mark.parametrize(
    ("system", "build"),
    [("x86-64", "Linux x86_64"), ("Arm", "Linux aarch64"), ("macOS", "Darwin arm64")],
)
def test_install_page_names_the_kubo_that_a_peer_downloads(system: str, build: str) -> None:
    assert builds.BUILDS[build].version in text_at("docs/install.md", f"Kubo | {system}").split()
