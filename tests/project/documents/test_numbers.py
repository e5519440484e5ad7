"""The numbers in the pages about content are those of the constants that define them."""

import math
import re
import sys
from pathlib import Path

import pytest

from node import limits
from node.account import reservations, sizes, space
from node.api import content_calls, known_files, pin_names, search_query, upload, waiting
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
from tests.project.documents.numbers import Number, each_number
from tests.support.paths import PROJECT

_SETTINGS = {setting.key: setting for component in COMPONENTS for setting in component.settings}
_SYSTEM = "Linux" if sys.platform == "linux" else "macOS"
_HELIA_REQUESTS = 1024


def _default_s(key: str) -> float:
    """Return the duration that ``init`` writes for a setting."""
    return parse_duration(_SETTINGS[key].of_new_peer or _SETTINGS[key].default)


def _default_port(api: Component) -> int:
    [[address]] = (each.default for each in api.settings if each.key == "http_listen_multiaddress")
    return int(address.rpartition("/")[2])


def _release(major: int, minor: int) -> float:
    return float(f"{major}.{minor}")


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


STORAGE = [
    ("if that is Kubo {} or later", _release(*program._OLDEST)),
    ("may use {} of the disk's free space", storage_limit._SHARE_OF_ROOM),
    ("needs Linux {} or later", _release(*block_files._FIRST_TRUSTED_LINUX)),
    ("waits up to {} for Kubo", supervisor.FIRST_START_S),
    ("restarts Kubo after pauses of up to {}", supervisor.PAUSES.longest_s),
    ("or {} on a full disk", supervisor.FULL_DISK_PAUSES.longest_s),
    ("a Kubo that has not responded for {}", supervisor.SILENCE_S),
    ("as the whole cluster, within {}", balance.TOLERANCE),
    ("is {} away from its share", balance_advice._ADVISED_FROM),
    (
        "It is {} of the disk, but between {} and {}",
        disk_space.LOW_SHARE,
        disk_space.floor_bytes(0, 0),
        disk_space.floor_bytes(2**60, 0),
    ),
    (
        "{} the size of the pinset's database",
        disk_space.floor_bytes(0, 1) - disk_space.floor_bytes(0, 0),
    ),
    ("may pass the limit by {}", sizes.OVERDRAFT_SHARE),
    ("got no block for {} gives its space", reservations.IDLE_S),
    ("may use {} of the floor", space._EXEMPT_SHARE),
    ("does not collect within {}", automatic_collection.QUIET_S),
    ("verify their copies for up to {}", garbage_collection.VERIFY_S),
    ("waits up to {} for these pins", garbage_collection.RESTORE_S),
    ("waits {} for a moment", garbage_collection.GAP_S),
    ("to the member still runs after {}", pin_gate.UPLOADS_S),
    ("`block rm` still runs after {}", pin_gate.TURN_S),
    ("`init` writes {}", _default_s("scrub_interval")),
    ("*scrub* works for {} of the time", 1 / (1 + scrub.REST_FACTOR)),
    ("If Kubo dies {} during", doubts.MAX_DEATHS),
    ("or {} without a scrub", doubts._STOP_WITHOUT_SCRUB_S),
    ("With more than {} pins", pinset_limits.MAX_SMALL_PINS),
    ("are complete, or after {}", pinset_limits.MAX_SCAN_DELAY_S),
    ("for each pin, and may have {}", raft_limits.MAX_SNAPSHOT_BYTES),
    ("keeps {} snapshots", _SETTINGS["raft_max_snapshots"].default),
    ("needs room for {}.", _SETTINGS["raft_max_snapshots"].default + 1),
    (
        "needs {} times the snapshot's size on disk, plus {}",
        1 + pinset_limits.DATABASE_SIZE_RATIO,
        raft_limits.RESERVED_DISK_BYTES,
    ),
]
FILES = [
    ("lay within {} of its last read", upload._TICK_NS / 10**9),
    ("{} members have pinned it", limits.EVERYWHERE_COPIES),
    ("does not respond for {}, or takes no block for {}", limits.STATUS_S, block_stream.BLOCK_S),
    ("The input pauses for {}", limits.STALLED_CLIENT_S),
    (
        "enough for about {} downloads",
        round(
            read_places.MAX_KEPT_BYTES / (read_places.SMALL_BYTES + read_places._CONNECTION_BYTES),
            -2,
        ),
    ),
    ("reads of up to {} still begin", read_places.SMALL_BYTES),
    ("a page of {} `hits`", search_query.DEFAULT_HITS),
    ("by default up to {}", content_calls.MAX_READ_BYTES),
]
PINS = [
    ("For more than {} pins, that command", undo.MAX_COMMANDS),
    ("`init` writes {};", _default_s("repair_after")),
    ("gets no block for {}", _default_s("pin_timeout")),
    ("holders retry every {}", _default_s("pin_recover_interval")),
    ("Port {} serves", _default_port(PINSVCAPI)),
    ("a new name above {}", limits.MAX_PIN_NAME_BYTES),
    ("a line above {} characters", list_limits.MAX_LINE_CHARS),
    ("a pin above {} of JSON", limits.MAX_PIN_JSON_BYTES),
]
GUARANTEES = [
    ("unpins such content after {}", limits.UPLOAD_IN_DOUBT_S),
    ("agree about the time within {}", limits.CLOCK_TOLERANCE_S),
    ("this clock is more than {} off", limits.CLOCK_TOLERANCE_S),
    ("compare their clocks every {}", limits.CLOCK_CHECK_S),
    ("a write waits up to {}", limits.CLOCK_WAIT_S),
]
MONITOR = [
    ("http://127.0.0.1:{}", _default_port(RESTAPI)),
    ("charts of the last {}", limits.HISTORY_S),
    ("takes {} connections", metrics_port.MAX_CONNECTIONS),
    ("a lack of a leader that lasts {}", condition_monitor._NO_LEADER_S),
    ("has not responded for {}", condition_monitor._LOST_S),
    ("After {} failures over at least {}", task.FAILING_ATTEMPTS, task.FAILING_AFTER_S),
]
ERRORS = [
    ("may succeed in {}", float(errors.RETRY_SOON["Retry-After"])),
    ("An upload paused for {}", limits.STALLED_CLIENT_S),
    ("The body is larger than {}", limits.MAX_REQUEST_BODY_BYTES),
]
STATUS = [
    ("are under {} old", tally.NEW_PIN_S),
    ("digests of their pinsets every {}", digest_check.INTERVAL_S),
    ("was compared in the last {}", digest_check.EXPIRY_S),
    (
        "lags by over {} entries",
        pinset_limits.SHARED_CHECKPOINTS * pinset_limits.CHECKPOINT_ENTRIES,
    ),
    ("stops counting at {}", scrub_record.MAX_COUNTED_PINS),
    ("report an error for {}", waiting._FAILING_S),
    ("still has the pin after {}", waiting.LAG_S),
    ("gives up after {} without progress", waiting._UNPIN_STALL_S),
    ("makes {} lists at a time", surveyor.MAX_CONCURRENT_SURVEYS),
    ("does not respond for {}, the list", limits.SURVEY_PAUSE_S),
    ("another {} for each pin", member_trackers.SILENCE_PER_PIN_S),
    ("Above {} pins", surveyor.ALWAYS_FRESH_PINS),
    ("can then be {} old", pinning_service_status.MAX_KEPT_S),
]
LIMITS = [
    ("They take at most {}, which", known_files.MAX_BYTES),
    (f"{{}} on {_SYSTEM}", endpoint.MAX_SOCKET_PATH_BYTES - len("/kubo/api.sock")),
    ("a reserve of {}", reserve._RESERVE_BYTES),
    ("killed if it still runs after {}", guard.STOP_S),
    ("is not Linux {} or later", _release(*block_files._FIRST_TRUSTED_LINUX)),
    ("up to {} small ones", block_files.MAX_SINGLE_FILES),
    ("only {} free inodes", disk_space._SPARE_INODES),
    ("less than {} of room", space.TIGHT_BYTES),
    (
        "pauses of up to {}, until there is {} more room",
        admission._ABORT_PAUSES.longest_s,
        admission._MORE_ROOM - 1,
    ),
    ("that it lacks takes over {}", shared_blocks.BATCH_COUNTS_S),
    ("may wait {} before it collects", automatic_collection.QUIET_S),
    ("new uploads wait up to {}", automatic_collection._PATIENCE.longest_s),
    ("at most {} collections", upload_room._AWAITED_COLLECTIONS),
    ("at most once in {}", automatic_collection._VERIFY_PAUSE_S),
    ("a repository above {}", automatic_collection._MAX_VERIFIED_BYTES),
    (
        "{} pins, {} folders, and {} of headers",
        importer.MAX_ROOTS,
        importer.MAX_FOLDERS,
        multipart.MAX_HEADERS_BYTES,
    ),
    ("It may have {}, so that it fits", car.MAX_BLOCK_BYTES),
    ("a folder's block exceeds {}", limits.MAX_IPFS_ANSWER_BYTES),
    ("at most {} blocks and {}", upload_content.TINY_BLOCKS, upload_content.TINY_BYTES),
    ("the search takes over {}", add._SEARCH_S),
    ("It may have {}, and a rule {}", ignore_rules.MAX_FILE_BYTES, ignore_rules.MAX_RULE_BYTES),
    ("the first {} of the name", search.NAME_KEY_BYTES),
    ("More than {} pins have one name", pinset_limits.MAX_SORTED_PINS),
    ("has {} names that have not expired", pin_names.MAX_NAMES),
    ("metadata would exceed {} of JSON", limits.MAX_PIN_JSON_BYTES),
    ("differ only in case, or after {}", search.NAME_KEY_BYTES),
    ("takes up to {} versions", prune.MAX_VERSIONS),
    ("More than {} empty or unreadable versions", prune._MAX_UNCOUNTED_VERSIONS),
    ("It names up to {} such rules", ignore_rules._MAX_WARNINGS),
    ("more than {} in the future", prune._AHEAD_NS / 1e9),
    ("each batch of {} removals", limits.MAX_CLIENT_LIST_PINS),
    (
        "has over {}, or over {} subfolders",
        empty_content._MAX_EMPTY_BYTES,
        empty_content._MAX_EMPTY_FOLDERS,
    ),
    ("starts {} reads at once", read_places.MAX_READS),
    ("downloads have {} places", read_places.MAX_READS),
    ("has queued for {}", read_places.MAX_WAIT_S),
    (
        "disconnects it after {}, or after up to {}",
        limits.STALLED_CLIENT_S,
        content._MAX_WRITE_S + read_places.STALLED_S,
    ),
    (
        "may use {} of the API's connections, of which there are at most {}",
        read_places.ReadPlaces(1000).max_connections / 1000,
        limits.MAX_REST_CONNECTIONS,
    ),
    (
        "A client runs {} reads at a time, and an embedded peer {}. Further ones wait up to {}",
        connections.PLACES[connections.Queue.CONTENT],
        local_cluster.READS_AT_ONCE,
        limits.CLUSTER_WAIT_S,
    ),
    ("All reads share {}", memory.AHEAD_BYTES + memory.WALKS_BYTES),
    ("reads keep another {}", read_places.MAX_KEPT_BYTES),
    (
        "{}, {} blocks, {} empty blocks, and {} levels",
        files.MAX_READ_BYTES,
        files.MAX_READ_BLOCKS,
        files.MAX_EMPTY_BLOCKS,
        files.MAX_FILE_DEPTH,
    ),
    ("{} folders, with paths of {}", tar.MAX_FOLDER_DEPTH, tar.MAX_PATH_BYTES),
    ("may store {} entries", tar.MAX_MEASURED_ENTRIES),
    ("to {} times its stored entries, plus {}", tar.ENTRIES_PER_LINK, tar.FREE_ENTRIES),
    ("{}, unless you give a timeout", limits.CLUSTER_WAIT_S),
    ("DAG-JSON | Blocks of {}", documents.MAX_JSON_BYTES),
    ("{} blocks with links", export.MAX_COUNTED_BLOCKS),
    (
        "remembers {} links, of the last {} blocks",
        recent.MAX_BYTES / recent.FINGERPRINT_BYTES,
        recent.MAX_VALUES,
    ),
    ("in the first {} of the CAR", export._MAX_NOTED_BYTES),
    ("is at least {}, or {} with the IPFS proxy", _files_for_helia(2), _files_for_helia(4)),
    ("stops during {} attempts", operation._MAX_DAEMON_STOPS),
    ("remembers up to {} removals", _remembered_removals()),
    ("Kubo before {} shows", _release(0, daemon._FIRST_KUBO_WITH_NAMES)),
    ("less than {} apart", 2 * limits.CLOCK_TOLERANCE_S),
    ("more than {} behind", pinset_limits.MAX_AHEAD_MS / 1000),
]


@each_number(
    {
        "docs/guide/storage.md": STORAGE,
        "docs/guide/files.md": FILES,
        "docs/guide/pins.md": PINS,
        "docs/guide/names.md": [("can have {} names", pin_names.MAX_NAMES)],
        "docs/guide/guarantees.md": GUARANTEES,
        "docs/guide/monitor.md": MONITOR,
        "docs/reference/errors.md": ERRORS,
        "docs/reference/status.md": STATUS,
        "docs/reference/limits.md": LIMITS,
        "docs/reference/performance.md": [
            ("with more than {} pins in the pinset", tracker_limits.MAX_LISTED_PINS),
            ("asks Kubo about {} pins at a time", daemon.LIST_PAGE_PINS),
            ("More than {} of the pinset", tracker_limits.MAX_SINGLY_ASKED_SHARE),
            ("up to {} pins for each missing one", daemon_questions._FEW_PINS),
        ],
    }
)
def test_page_has_the_number_of_the_code(number: Number) -> None:
    assert number.in_code == number.in_page()


def test_warning_about_webtransport_names_the_kubo_that_a_peer_downloads() -> None:
    page = (PROJECT / "docs/guide/storage.md").read_text()

    assert f"{builds.BUILDS['Linux x86_64'].version}, which a peer downloads on Linux" in page


@pytest.mark.parametrize(
    ("written", "value"),
    [
        ("56 KiB", 57_344),
        ("1,000,000", 1e6),
        ("30 000", 30_000),
        ("20 million", 2e7),
        ("2^28", 268_435_456),
        ("0.2 s", 0.2),
        ("Two\nminutes", 120),
        ("half a minute", 30),
        ("[three tenths](page.md)", 0.3),
        ("80%", 0.8),
    ],
)
def test_quantity_is_read_with_its_unit(written: str, value: float, tmp_path: Path) -> None:
    (tmp_path / "page.md").write_text(f"The limit is {written}, and no more.")
    number = Number(tmp_path / "page.md", "limit is {}", [value])

    assert {(value,)} == number.in_code == number.in_page()


@pytest.mark.parametrize(
    "page", ["Wait 15 s.", "Wait 5 minutes.", "Wait 5.5 s.", "Pause 5 s.", "Wait 5 s. Wait 6 s."]
)
def test_other_number_other_unit_and_missing_text_are_found(page: str, tmp_path: Path) -> None:
    (tmp_path / "page.md").write_text(page)
    number = Number(tmp_path / "page.md", "Wait {}", [5])

    assert number.in_code != number.in_page()
