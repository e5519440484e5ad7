"""The limits of the database, each with its reason."""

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
MAX_SORTED_PINS: Final = 20_000
"""The most pins of one name that a search sorts by date. Its first page reads all of them."""
KEPT_ORDERS: Final = 8
"""The sorted names whose order is kept for their later pages. Each takes up to 4 MB."""
COUNT_PAGE_PINS: Final = 16 * KIB
"""Entries of an index that are counted at once, in about a millisecond."""
LOOKUP_LAYERS: Final = 6
"""The number of layers in the lookup cache.
Each version of the database adds a layer. A write looks its CID up several times before it is applied."""
LOOKUP_LAYER_BYTES: Final = 256 * KIB
"""The size at which the lookup cache starts a new layer.
All layers together hold the lookups of the largest batch of entries."""
QUERY_CIDS: Final = 8
"""The maximum number of CIDs in one query. Each may need a disk read while the event loop is blocked."""
MAX_HOLD_S: Final = 0.04
"""How long lookups may hold the event loop. A leader steps down after half a second without answers."""
SLOW_PAUSE_RATIO: Final = 50
"""After a slow query, lookups run in threads for this many times its duration.
That limits the time that the event loop spends on testing whether the disk is still slow."""
PAGE_THREADS: Final = 4
"""The maximum number of threads for listings and searches.
Each needs a connection with up to 2 MB of cache."""
LOOKUP_THREADS: Final = 4
"""The maximum number of threads for lookups. They are separate, so that no write waits for a listing."""
PAGES_AHEAD: Final = 4
"""The number of pages that a listing reads per thread switch. A switch costs a third of reading a page."""
CACHE_KIB: Final = 16 * KIB
"""SQLite's memory for a transaction. The operating system caches the file."""
SORT_KIB: Final = 4 * KIB
"""The size of a run that SQLite sorts in memory. A larger one misses the processor's cache more often."""
WAL_PAGES: Final = 4096
"""The size of SQLite's write-ahead log at which it is copied into the database: 16 MiB."""
DATABASE_SIZE_RATIO: Final = 4.0
"""The disk space for building a database, relative to its snapshot. The finished file takes half of it."""
MAX_VERIFIED_BYTES: Final = 8 * MIB
"""A start reads all of a database up to this size. Damage in a larger one is found when it is read."""
PROGRESS_INTERVAL_S: Final = 10.0
"""Between two lines in the log while a database is built."""
STEPS_BETWEEN_CHECKS: Final = 1_000_000
"""The number of SQLite instructions between two cancellation checks of a build. They take about 0.1 s."""
MAX_SMALL_PINS: Final = 10_000
"""Up to this size, a new database gets its indexes before it is used. That takes under half a second."""
BACKFILL_READ_PINS: Final = 8 * KIB
"""The number of pins that the build of the search indexes reads in one step."""
BACKFILL_WRITE_ENTRIES: Final = 16 * KIB
"""The number of index entries in one backfill transaction, which delays changes of pins by about 20 ms."""
BACKFILL_PAUSE_S: Final = 0.001
"""The pause between two backfill steps.
Python's locks are not fair, so the writer would starve without it."""
BACKFILL_RETRY_S: Final = 10.0
"""The minimum pause before a failed backfill is retried."""
BACKFILL_RETRY_FACTOR: Final = 3
"""The pause before a backfill is retried is at least this many times the duration of the failed attempt.
A full disk may make the retry fail, too."""
MAX_SCAN_DELAY_S: Final = 300.0
"""How long background scans wait for a backfill. The peer fetches no old pin and unpins nothing meanwhile."""
MAX_AHEAD_MS: Final = 24 * 3600 * 1000
"""A later timestamp does not count for ``created``. All pins after it would otherwise have its date."""
CHECKPOINT_ENTRIES: Final = 128
"""Entries between two checkpoints that all members make. Releases must agree on this number."""
SHARED_CHECKPOINTS: Final = 256
"""Two busy members can be compared while they are at most 32 768 entries apart."""
LAST_CHECKPOINTS: Final = 32
"""Checkpoints of the latest batches. With few writes, members apply the same batches."""
