"""The numbers in the pages about content are those of the constants that define them."""

import math
import re
from pathlib import Path

import pytest

from node import limits
from node.account import reservations, sizes, space
from node.api import content_calls, known_files, search_query, upload, waiting
from node.blocks import admission, block_stream, upload_content
from node.cli import add, empty_content, ignore_rules, prune, undo
from node.client import connections
from node.config import endpoint
from node.config.durations import parse_duration
from node.config.schema import COMPONENTS, Component
from node.config.sections.api import PINSVCAPI, RESTAPI
from node.content.counts import tally
from node.content.members import member_trackers
from node.content.placement import balance
from node.content.replication import shared_blocks
from node.content.status import pinning_service_status, surveyor
from node.content.transfer import upload_room
from node.content.upkeep import garbage_collection
from node.embedding import local_cluster
from node.escaping import MAX_SHOWN_NAMES
from node.http import errors, metrics_port, read_places
from node.http.rest import content
from node.ipfs import car, daemon, documents, importer, multipart, pin_gate
from node.kubo import block_files, builds, guard, program, reserve, storage_limit, supervisor
from node.monitoring import balance_advice, condition_monitor, digest_check
from node.pinlist import limits as list_limits
from node.pinset import limits as pinset_limits
from node.pinset import search
from node.space import automatic_collection, disk_space
from node.tracker import limits as tracker_limits
from node.tracker.integrity import scrub, scrub_record
from node.tracker.ownership import doubts, record_schema
from node.tracker.pinning import daemon_questions, operation
from node.unixfs import export, files, memory, recent, tar
from node.work import task
from raft_over_libp2p import limits as raft_limits
from raft_over_libp2p.host import limits as host_limits
from tests.project.documents.numbers import (
    each_place,
    missing,
    number,
    release,
    seconds,
    size,
    text_at,
)

_SETTINGS = {setting.key: setting for component in COMPONENTS for setting in component.settings}
_HELIA_REQUESTS = 1024
_DOWNLOAD_BYTES = read_places.SMALL_BYTES + read_places._CONNECTION_BYTES
_SNAPSHOTS = _SETTINGS["raft_max_snapshots"].default


def _default_s(key: str) -> float:
    """Return the duration that ``init`` writes for a setting."""
    return parse_duration(_SETTINGS[key].of_new_peer or _SETTINGS[key].default)


def _default_port(api: Component) -> int:
    [[address]] = (each.default for each in api.settings if each.key == "http_listen_multiaddress")
    return int(address.rpartition("/")[2])


def _files_for_helia(shares: int) -> int:
    """Return the open files with which reads get a connection for each request, rounded up to 200."""
    api = next(
        connections
        for connections in range(_HELIA_REQUESTS, limits.MAX_REST_CONNECTIONS)
        if read_places.ReadPlaces(connections).max_connections >= _HELIA_REQUESTS
    )
    return 200 * math.ceil(
        (limits.RESERVED_FILES + host_limits.MAX_CONNECTIONS + shares * api) / 200
    )


def _remembered_removals() -> int:
    """Return the limit that a trigger of the record's schema enforces."""
    return int(
        re.findall(r"FROM forgotten\) - (\d+);", Path(record_schema.__file__).read_text())[0]
    )


PAGES = {
    "docs/guide/storage.md": {
        "A managed Kubo": [release(*program._OLDEST)],
        "The repository": [number(storage_limit._SHARE_OF_ROOM)],
        "Syncs and power failures": [release(*block_files._FIRST_TRUSTED_LINUX)],
        "When Kubo fails": [
            seconds(
                supervisor.FIRST_START_S,
                supervisor.PAUSES.longest_s,
                supervisor.FULL_DISK_PAUSES.longest_s,
                supervisor.SILENCE_S,
            )
        ],
    },
    "docs/guide/space.md": {
        "Add a member, and rebalance": [number(balance.TOLERANCE, balance_advice._ADVISED_FROM)],
        "Room for a new copy": [seconds(reservations.IDLE_S)],
        "The limit and the floor of a managed Kubo": [
            number(disk_space.LOW_SHARE, sizes.OVERDRAFT_SHARE, space._EXEMPT_SHARE),
            number(disk_space.floor_bytes(0, 1) - disk_space.floor_bytes(0, 0), of="times"),
            size(disk_space.floor_bytes(0, 0), disk_space.floor_bytes(2**60, 0)),
        ],
        "Automatic collections": [seconds(automatic_collection.QUIET_S)],
        "When a collection is refused": [
            seconds(garbage_collection.VERIFY_S, garbage_collection.RESTORE_S)
        ],
        "Pins during a garbage collection": [
            seconds(garbage_collection.GAP_S, pin_gate.UPLOADS_S, pin_gate.TURN_S)
        ],
        "The scrub": [seconds(_default_s("scrub_interval")), number(1 / (1 + scrub.REST_FACTOR))],
        "Checks that kill Kubo": [
            number(doubts.MAX_DEATHS, of="times"),
            seconds(doubts._STOP_WITHOUT_SCRUB_S),
        ],
        "The search indexes": [
            number(pinset_limits.MAX_SMALL_PINS),
            seconds(pinset_limits.MAX_SCAN_DELAY_S),
        ],
        "Snapshots": [
            size(
                raft_limits.MAX_SNAPSHOT_BYTES,
                raft_limits.SNAPSHOT_AFTER_LOG_BYTES + raft_limits.RESERVED_DISK_BYTES,
            ),
            # The snapshots, one more that is written, and the log after and before the newest.
            number(_SNAPSHOTS, _SNAPSHOTS + 1 + 2 + 1),
        ],
        "Joining with a large pinset": [
            number(1 + pinset_limits.DATABASE_SIZE_RATIO),
            size(raft_limits.RESERVED_DISK_BYTES),
        ],
    },
    "docs/guide/files.md": {
        "Skipping unchanged files": [2 * seconds(upload._TICK_NS / 10**9)],
        "What success means": [
            number(limits.EVERYWHERE_COPIES, of="members"),
            seconds(limits.STATUS_S, block_stream.BLOCK_S),
        ],
        "Failures and limits": [seconds(limits.STALLED_CLIENT_S)],
        "Limits": [
            number(round(read_places.MAX_KEPT_BYTES / _DOWNLOAD_BYTES, -2)),
            size(read_places.SMALL_BYTES),
        ],
        "In Python": [number(search_query.DEFAULT_HITS), size(content_calls.MAX_READ_BYTES)],
    },
    "docs/guide/pins.md": {
        "Undoing a removal": [number(undo.MAX_COMMANDS)],
        "Automatic repair": [seconds(_default_s("repair_after"))],
        "Pins that fail": [seconds(_default_s("pin_timeout"), _default_s("pin_recover_interval"))],
        "The pinning service": [2 * number(_default_port(PINSVCAPI))],
        "What is refused": [
            size(limits.MAX_PIN_NAME_BYTES, limits.MAX_PIN_JSON_BYTES),
            number(list_limits.MAX_LINE_CHARS),
        ],
    },
    "docs/guide/names.md": {
        "Undo, exports and backups": [size(limits.MAX_PIN_JSON_BYTES)],
    },
    "docs/guide/guarantees.md": {
        "A peer unpins only on evidence": [seconds(limits.UPLOAD_IN_DOUBT_S)],
        "One wrong clock removes nothing": [
            2 * seconds(limits.CLOCK_TOLERANCE_S),
            seconds(limits.CLOCK_CHECK_S, limits.CLOCK_WAIT_S),
        ],
    },
    "docs/guide/monitor.md": {
        "Status and web page": [3 * number(_default_port(RESTAPI)), seconds(limits.HISTORY_S)],
        "Metrics": [number(_default_port(RESTAPI))],
        "The metrics port": [number(metrics_port.MAX_CONNECTIONS)],
        "Logs": [seconds(condition_monitor._NO_LEADER_S, condition_monitor._LOST_S)],
        "Background tasks": [number(task.FAILING_ATTEMPTS), seconds(task.FAILING_AFTER_S)],
    },
    "docs/reference/errors.md": {
        "HTTP statuses": [seconds(float(errors.RETRY_SOON["Retry-After"]))],
        "HTTP statuses | 408": [seconds(limits.STALLED_CLIENT_S)],
        "HTTP statuses | 413": [size(limits.MAX_REQUEST_BODY_BYTES)],
    },
    "docs/reference/status.md": {
        "Is my content safe?": [seconds(tally.NEW_PIN_S)],
        "Pinsets that differ": [
            seconds(digest_check.INTERVAL_S, digest_check.EXPIRY_S),
            number(pinset_limits.SHARED_CHECKPOINTS * pinset_limits.CHECKPOINT_ENTRIES),
        ],
        "JSON": [number(scrub_record.MAX_COUNTED_PINS)],
        "The status of a pin": [seconds(waiting._FAILING_S, waiting.LAG_S, waiting._UNPIN_STALL_S)],
        "Lists of statuses": [
            number(surveyor.MAX_CONCURRENT_SURVEYS, surveyor.ALWAYS_FRESH_PINS),
            seconds(limits.SURVEY_PAUSE_S, member_trackers.SILENCE_PER_PIN_S),
        ],
        "Lists of the pinning service": [seconds(pinning_service_status.MAX_KEPT_S)],
    },
    "docs/reference/limits.md": {
        "A managed Kubo": [
            size(endpoint.MAX_SOCKET_PATH_BYTES - len("/kubo/api.sock"), reserve._RESERVE_BYTES),
            seconds(guard.STOP_S),
        ],
        "Syncs": [
            release(*block_files._FIRST_TRUSTED_LINUX),
            2 * number(block_files.MAX_SINGLE_FILES),
        ],
        "Free space": [
            number(disk_space._SPARE_INODES, admission._MORE_ROOM - 1),
            size(space.TIGHT_BYTES),
            seconds(admission._ABORT_PAUSES.longest_s, shared_blocks.BATCH_COUNTS_S),
        ],
        "Garbage collection": [
            seconds(
                automatic_collection.QUIET_S,
                automatic_collection._PATIENCE.longest_s,
                automatic_collection._VERIFY_PAUSE_S,
            ),
            number(upload_room._AWAITED_COLLECTIONS, of="collections"),
            size(automatic_collection._MAX_VERIFIED_BYTES),
        ],
        "Uploads": [
            size(
                known_files.MAX_BYTES,
                multipart.MAX_HEADERS_BYTES,
                car.MAX_BLOCK_BYTES,
                limits.MAX_IPFS_ANSWER_BYTES,
                upload_content.TINY_BYTES,
            ),
            number(importer.MAX_ROOTS, importer.MAX_FOLDERS, upload_content.TINY_BLOCKS),
        ],
        "Uploads | search": [seconds(add._SEARCH_S)],
        "Ignore rules": [
            size(ignore_rules.MAX_FILE_BYTES, ignore_rules.MAX_RULE_BYTES),
            number(ignore_rules._MAX_WARNINGS),
        ],
        "Searches": [
            size(search.NAME_KEY_BYTES),
            number(pinset_limits.MAX_SORTED_PINS, pinset_limits.KEPT_ORDERS),
        ],
        "Removing old versions": [
            number(
                prune.MAX_VERSIONS,
                prune._MAX_UNCOUNTED_VERSIONS,
                limits.MAX_CLIENT_LIST_PINS,
                empty_content._MAX_EMPTY_FOLDERS,
            ),
            seconds(prune._AHEAD_NS / 1e9),
            size(empty_content._MAX_EMPTY_BYTES),
        ],
        "Reads": [
            2 * number(read_places.MAX_READS),
            number(
                read_places.ReadPlaces(1000).max_connections / 1000,
                limits.MAX_REST_CONNECTIONS,
                connections.PLACES[connections.Queue.CONTENT],
                local_cluster.READS_AT_ONCE,
                files.MAX_READ_BLOCKS,
                files.MAX_EMPTY_BLOCKS,
                files.MAX_FILE_DEPTH,
                tar.MAX_FOLDER_DEPTH,
                tar.MAX_MEASURED_ENTRIES,
                tar.ENTRIES_PER_LINK,
                tar.FREE_ENTRIES,
                export.MAX_COUNTED_BLOCKS,
            ),
            seconds(
                read_places.MAX_WAIT_S,
                limits.STALLED_CLIENT_S,
                content._MAX_WRITE_S + read_places.STALLED_S,
            ),
            2 * seconds(limits.CLUSTER_WAIT_S),
            size(
                memory.AHEAD_BYTES + memory.WALKS_BYTES,
                read_places.MAX_KEPT_BYTES,
                files.MAX_READ_BYTES,
                tar.MAX_PATH_BYTES,
                documents.MAX_JSON_BYTES,
            ),
        ],
        "The trustless gateway": [
            number(
                recent.MAX_BYTES / recent.FINGERPRINT_BYTES,
                recent.MAX_VALUES,
                _files_for_helia(2),
                _files_for_helia(4),
            ),
            size(export._MAX_NOTED_BYTES),
        ],
        "Pins": [number(operation._MAX_DAEMON_STOPS, _remembered_removals())],
        "Several names": [
            2 * number(MAX_SHOWN_NAMES),
            size(limits.MAX_PIN_JSON_BYTES, search.NAME_KEY_BYTES),
        ],
        "Your own pins": [release(0, daemon._FIRST_KUBO_WITH_NAMES)],
        "Wrong clocks": [seconds(2 * limits.CLOCK_TOLERANCE_S, pinset_limits.MAX_AHEAD_MS / 1000)],
    },
    "docs/reference/performance.md": {
        "Kubo's memory": [
            number(
                tracker_limits.MAX_LISTED_PINS,
                daemon.LIST_PAGE_PINS,
                tracker_limits.MAX_SINGLY_ASKED_SHARE,
                daemon_questions._FEW_PINS,
            )
        ],
    },
}


@each_place(PAGES)
def test_page_has_the_numbers_of_the_code(page: str, place: str, quantities) -> None:
    assert [] == missing(quantities, text_at(page, place))


def test_warning_about_webtransport_names_the_kubo_that_a_peer_downloads() -> None:
    warning = text_at("docs/guide/storage.md", "WebTransport before Kubo 0.43")

    assert builds.BUILDS["Linux x86_64"].version in warning


@pytest.mark.parametrize(
    ("written", "quantities"),
    [
        ("56 KiB", size(57_344)),
        ("a 32-byte secret", size(32)),
        ("1,000,000 or 30 000", number(30_000, 1e6)),
        ("20 million, and 2^28", number(2e7, 268_435_456)),
        ("0.2 s", seconds(0.2)),
        ("Two minutes, not half a minute", seconds(120, 30)),
        ("three tenths of 80%", number(0.3, 0.8)),
        ("two good copies", number(2, of="copies")),
        ("Twice", number(2, of="times")),
    ],
)
def test_quantity_is_read_with_its_unit(written: str, quantities) -> None:
    assert [] == missing(quantities, written)


@pytest.mark.parametrize(
    ("written", "quantities"),
    [
        ("15 s, 5 minutes, 5.5 s, 5 bytes or 5 pins", seconds(5)),
        ("5 s, and then 6 s", seconds(5, 5)),
        ("two members, three copies", number(2, of="copies")),
        ("a pod", number(1)),
    ],
)
def test_other_number_or_other_unit_does_not_count(written: str, quantities) -> None:
    assert quantities == missing(quantities, written)


def test_place_has_only_its_own_section_or_rows(tmp_path: Path) -> None:
    page = tmp_path / "page.md"
    page.write_text("# A\n```\n# 1\n```\n| x | [2](9.md) |\n| y | 3 |\n## B\n| x | 4 |\n")

    assert ["1", "2", "3"] == re.findall(r"\d", text_at(str(page), "A"))
    assert "| x | 2 |" == text_at(str(page), "A | x")
