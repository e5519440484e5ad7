"""The limits of the database, each with its reason."""

from __future__ import annotations

from typing import Final

from pinstate.limits import KIB, MIB

WRITE_INTERVAL_S: Final = 1.0
"""How long changes wait for others to share their transaction. After a crash they come from the log."""
WRITE_BATCH_BYTES: Final = 1 * MIB
"""Changes in one transaction: about 2500 usual pins. That many are written without waiting."""
MAX_UNWRITTEN_BYTES: Final = 6 * MIB
"""Changes that wait in memory. Above this, the peer applies no entries."""
CHANGE_OVERHEAD_BYTES: Final = 300
"""The memory of a change apart from its pin."""
PAGE_BYTES: Final = 1 * MIB
"""A page of large pins ends early."""
FIRST_SEARCH_PAGE_PINS: Final = 16
"""Most searches want few hits. Later pages are larger."""
COUNT_PAGE_PINS: Final = 16 * KIB
"""Entries of an index that are counted at once, in about a millisecond."""
LOOKUP_LAYERS: Final = 6
"""Versions for which a lookup is remembered. A write looks its CID up several times until it is applied."""
LOOKUP_LAYER_BYTES: Final = 256 * KIB
"""So many lookups count as a version. The layers together hold those of the largest batch of entries."""
QUERY_CIDS: Final = 8
"""Lookups in one query. Each may take a read, and the event loop may be waiting."""
MAX_HOLD_S: Final = 0.04
"""How long lookups may hold the event loop. A leader steps down after half a second without answers."""
SLOW_PAUSE_RATIO: Final = 50
"""The event loop spends at most one part in so many on finding out whether the disk is still slow."""
PAGE_THREADS: Final = 4
"""Listings and searches that read at once. Each thread needs a connection, with up to 2 MB of cache."""
LOOKUP_THREADS: Final = 4
"""Lookups have their own threads, so that no write waits for a listing."""
PAGES_AHEAD: Final = 4
"""Pages of a listing that share one switch to a thread, which costs a third of reading a page."""
CACHE_KIB: Final = 16 * KIB
"""SQLite's memory for a transaction, and for a sort. The operating system caches the file."""
WAL_PAGES: Final = 4096
"""The size of SQLite's write-ahead log at which it is copied into the database: 16 MiB."""
DATABASE_SIZE_RATIO: Final = 4.0
"""The disk space for building a database, relative to its snapshot. The finished file takes half of it."""
MAX_VERIFIED_BYTES: Final = 8 * MIB
"""A start reads all of a database up to this size. Damage in a larger one is found when it is read."""
PROGRESS_INTERVAL_S: Final = 10.0
"""Between two lines in the log while a database is built."""
STEPS_BETWEEN_CHECKS: Final = 1_000_000
"""Instructions of SQLite after which a build looks whether it is cancelled. They take about 0.1 s."""
MAX_SMALL_PINS: Final = 10_000
"""Up to this size, a new database gets its indexes before it is used. That takes under half a second."""
BACKFILL_READ_PINS: Final = 2048
"""The number of pins that the build of the search indexes reads in one step."""
BACKFILL_WRITE_ENTRIES: Final = 16 * KIB
"""Entries in one transaction of the backfill. Changes of pins wait for it, for about 20 ms."""
BACKFILL_PAUSE_S: Final = 0.001
"""Between two steps of the backfill. Python's locks are not fair, so the writer needs this to get a turn."""
BACKFILL_RETRY_S: Final = 10.0
"""The least pause after the backfill has failed."""
BACKFILL_RETRY_FACTOR: Final = 3
"""That pause is at least this many times as long as the attempt, which a full disk may end again."""
MAX_AHEAD_MS: Final = 24 * 3600 * 1000
"""A later timestamp does not count for ``created``. All pins after it would otherwise have its date."""
CHECKPOINT_ENTRIES: Final = 128
"""Entries between two checkpoints that all members make. Releases must agree on this number."""
SHARED_CHECKPOINTS: Final = 256
"""Two busy members can be compared while they are at most 32 768 entries apart."""
LAST_CHECKPOINTS: Final = 32
"""Checkpoints of the latest batches. With few writes, members apply the same batches."""
