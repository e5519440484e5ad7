"""The limits of this package. Each queue, size and wait has one."""

from typing import Final

KIB: Final = 1024
MIB: Final = 1024 * KIB
GIB: Final = 1024 * MIB

MAX_ENTRY_DATA_BYTES: Final = 1 * MIB
"""Data of one entry. hashicorp/raft recommends at most 512 KiB; a pin has a few hundred bytes."""
MAX_AHEAD: Final = 2**32
"""How far the term or the log of a peer may be ahead of ours. Larger values are rejected: after the
largest possible term, no further election could take place."""
MAX_APPEND_ENTRIES: Final = 1024
"""Entries in one AppendEntries. hashicorp/raft rejects a larger ``MaxAppendEntries``."""
MAX_FRAME_SENT_BYTES: Final = 4 * MIB
"""Size of an AppendEntries that this server sends. It can be written within a heartbeat interval."""
MAX_FRAME_RECEIVED_BYTES: Final = 80 * MIB
"""Size of an AppendEntries that this server accepts. A Go leader sends up to 64 entries of 1 MiB,
and retries a rejected request forever."""
MAX_FRAME_TOKENS: Final = 64 * KIB
"""Msgpack values in one message, which limits the time to decode it. 1024 entries have 13 342
values."""
MAX_SMALL_FRAME_BYTES: Final = 128 * KIB
"""Size of a request without entries or a configuration, and of a response."""
MAX_SNAPSHOT_HEADER_BYTES: Final = 1 * MIB
"""Size of an InstallSnapshot request without the snapshot. Most of it is the configuration."""
MAX_SERVERS: Final = 1024
"""Members of one configuration."""
MAX_SMALL_FIELD_BYTES: Final = 4 * KIB
"""Size of a field other than entry data, extensions and configurations."""
MAX_CONDITION_BYTES: Final = 1 * KIB
"""Size of the condition of a forwarded operation. Those of a full request still fit into its frame."""
MAX_NESTING: Final = 8
"""Nesting depth of a msgpack message. Valid messages need 4."""
MAX_JSON_NESTING: Final = 100
"""Nesting depth of an operation of ``JSONCodec``, far below Python's recursion limit."""
MAX_DECODE_BYTES: Final = 160 * MIB
"""Memory for incomplete messages, over all streams."""
FIRST_BYTE_TO_FRAME_S: Final = 10.0
"""Time to receive a message after its first byte, plus its size at 16 KiB/s."""
NONMEMBER_IDLE_S: Final = 60.0
"""How long a stream of a non-member may be idle. Streams of members have no such limit."""
MAX_INBOUND_STREAMS: Final = 64
"""Open streams of all peers together, beyond those that are reserved for members."""
RESERVED_STREAMS_PER_MEMBER: Final = 4
"""A follower keeps streams to the leader open for greetings, writes, reads and votes."""
MAX_INBOUND_STREAMS_PER_MEMBER: Final = 16
"""Go opens a stream for each call outside its pipeline, rarely more than four at once."""
MAX_INBOUND_STREAMS_PER_NONMEMBER: Final = 5
"""Enough for all streams of a leader that this server does not know yet, because it was stopped
when the leader joined. With a single stream, the leader's heartbeats would block its entries."""
MAX_NEW_STREAMS_PER_S: Final = 100
"""New streams of one member per second, after a burst of the same number. Go opens a stream for
each call outside its pipeline, about 50 per second."""
MAX_NEW_STREAMS_PER_S_OF_NONMEMBER: Final = 10
"""The same for a peer that is not a member."""
MAX_PEERS_COUNTED: Final = 1024
"""Peers whose rate of new streams is tracked."""
MAX_PENDING_REPLIES_PER_STREAM: Final = 64
"""Requests that are processed per stream while earlier responses wait for the disk."""
MAX_WRITER_QUEUE_BYTES: Final = 32 * MIB
"""Bytes queued for one peer. The in-flight window normally stays far below this; further calls
fail."""
ROUND_TRIP_SAMPLES: Final = 32
"""Heartbeats whose shortest round trip counts as that of the network. They span several seconds."""
READY_SOON_S: Final = 0.05
"""How long the first AppendEntries on a new stream waits for ``UntilReady``. A peer that has been
running for some time is ready within a round trip."""
MAX_INFLIGHT_APPENDS: Final = 8
"""AppendEntries in flight to one peer. More only lengthen its queue (hashicorp/raft PR 541)."""
MAX_INFLIGHT_APPEND_BYTES: Final = 8 * MIB
BURST_S: Final = 0.04
"""How long a leader holds back entries and the commit index in a burst of writes (``core.replication``).

If a follower stalls that gets each entry at once, one commit is late by up to this time."""
BURST_APPENDS: Final = 8
"""A burst begins after so many appends, each within ``BURST_S`` of the previous one.

The first append after a longer pause ends it."""
MAX_UNCOMMITTED_BYTES: Final = 64 * MIB
"""Uncommitted entries of a leader. Above this it rejects proposals."""
MAX_LOG_CACHE_BYTES: Final = 16 * MIB
"""Recent entries in memory. Older ones are read from the disk."""
MAX_PROPOSALS_QUEUED: Final = 8192
"""Operations that wait for their result. The largest measured load had 4096."""
MAX_PROPOSAL_BYTES_QUEUED: Final = 32 * MIB
CALL_TIMEOUT_S: Final = 10.0
"""The default ``timeout_s`` of the methods of ``Raft``. It is enough for several elections."""
TIMEOUT_PRECISION_S: Final = 0.01
"""How late an operation may time out. Timeouts within this time are handled together."""
RETRY_S: Final = 0.05
"""Delay before an operation or a read is sent to the same leader again."""
MAX_DISK_WAIT_S: Final = 0.002
"""How long the trio thread may block while the log thread writes."""
DISK_WAITS_SKIPPED: Final = 8
"""Writes for which it does not block after the disk was slower than that."""
MAX_REQUEST_WAIT_S: Final = 1.0
"""How long a peer's request is queued while the driver waits for the disk. Then it is refused."""
MAX_PENDING_READS: Final = 8192
MAX_APPLY_BATCH_ENTRIES: Final = 1024
"""Entries applied in one turn of the driver, which keeps a turn far below 50 ms."""
ROOM_CHECK_S: Final = 0.01
"""Delay before a state machine that has no room for entries is asked again."""
MAX_OBSERVATIONS_QUEUED: Final = 256
"""Events queued per observer. Further ones are dropped and counted."""
MAX_CHANGE_OPS: Final = 4096
"""Operations kept for a subscriber that has not asked for them: four batches, so a subscriber that
keeps up misses none. Beyond this, it gets only the newest state."""
MAX_CHANGE_BYTES: Final = 16 * MIB
"""The same limit for the encoded size of these operations."""
ASK_FOUNDER_S: Final = 3.0
"""Time for another founder to accept a stream, and the same again to respond."""
ASK_FOUNDERS_INTERVAL_S: Final = 0.2
"""Delay between two rounds of questions to the founders of a new cluster."""
MAX_GREETING_BYTES: Final = 1 * KIB
GREETING_INTERVAL_S: Final = 1.0
"""Delay between two greetings of a member that has another cluster ID."""
GREET_NEW_MEMBER_S: Final = 1.0
"""How long a leader waits for the greeting of a server before it adds that server."""
MAX_BYTES_AWAITING_GREETING: Final = 8 * MIB
"""Requests that wait for the greeting of a member. Those of all other peers have the same limit."""
LAST_CALLS_S: Final = 1.0
"""Time for calls from other threads to end after their server has stopped."""
MAX_SNAPSHOTS_SPOOLED: Final = 2
"""Snapshots received at once: one of the previous leader, and one of the current."""
MAX_REQUEST_IDS: Final = 64 * KIB
"""Request IDs in memory, about 200 bytes each. Older ones expire."""
MAX_REQUEST_RESULTS: Final = 1024
"""Results kept for repeated requests. Beyond this, a repeated call returns no result."""
MAX_ENTRIES_READ_FOR_REQUESTS: Final = 32 * KIB
"""Entries read at start to find request IDs. This takes less than a second."""
MAX_STALE_TAIL_ENTRIES: Final = 64 * KIB
"""No-op entries that a leader appends to replace a peer's longer, conflicting log. A Go leader that
loses its connections appends fewer entries before its lease of 0.5 s expires."""
MAX_SNAPSHOT_BYTES: Final = 256 * GIB
"""A snapshot on disk or on the wire. That is 1.8 billion pins of 150 bytes, or 270 million of 1 kB."""
MAX_SNAPSHOT_IN_MEMORY_BYTES: Final = 1 * GIB
"""A snapshot in ``MemoryStores``, and the compressed part of a snapshot of ``JSONState``."""
SMALL_SNAPSHOT_BYTES: Final = 16 * MIB
"""Up to this size, a snapshot is so cheap that it needs no planning of disk space or of time."""
SNAPSHOT_BYTES_PER_LOG_BYTE: Final = 16
"""After a larger snapshot, the next periodic one waits until the log has grown by this fraction of
its size. So each byte of the log causes at most this many bytes of snapshots."""
SNAPSHOT_AFTER_LOG_BYTES: Final = 64 * MIB
"""A snapshot is taken at once when the entries since the last one exceed this, and twice its size."""
TRAILING_LOG_BYTES: Final = 20 * MIB
"""The entries that stay after a snapshot may have this size, or that of the snapshot if it is larger."""
LOG_BYTES_PER_SETTING_ENTRY: Final = 2 * KIB
"""The last two limits are at least this for each entry of ``snapshot_threshold`` and ``trailing_logs``.
So an operator who raises one of those settings gets a longer log."""
TRAILING_LOG_BYTES_IF_FULL: Final = 1 * MIB
"""The entries that stay after a snapshot on a full disk. They spare a prompt follower the snapshot."""
CHECK_FILES_S: Final = 1.0
"""Time between two checks that the files of a running server are still in its data folder."""
MAX_SNAPSHOT_VERIFIED_AT_START_BYTES: Final = 256 * MIB
"""A start checks only the size of a larger snapshot. Its checksum is verified before each use."""
SNAPSHOT_SYNC_BYTES: Final = 8 * MIB
"""Unsynced data of a snapshot. An fsync of the log may have to wait until that is on the disk."""
MAX_SPOOLED_BYTES: Final = 4 * MIB
"""Data of a received snapshot that waits for the disk. Above this, the transport stops reading."""
DECODE_BEFORE_ADOPTION_S: Final = 2.0
"""The maximum time that a server decodes a leader's snapshot before adopting it.
Until the adoption, the server can still refuse a malformed snapshot, and a leader change wastes the work."""
RESTORE_RETRY_S: Final = 10.0
"""Pause before an adopted snapshot is decoded again, after the disk was full."""
RESERVED_DISK_BYTES: Final = 64 * MIB
"""Free space that a large snapshot must leave for the log: four segments."""
PROGRESS_INTERVAL_S: Final = 10.0
"""Time between two lines in the log about long work on a snapshot."""
MAX_SNAPSHOT_PAUSE_S: Final = 60.0
"""How long a leader waits before it sends a large snapshot to a peer that refused the last one."""
MAX_INBOUND_SNAPSHOTS: Final = 4
"""Peers that may send a snapshot at the same time: the leader and previous leaders."""
SNAPSHOT_CHUNK_BYTES: Final = 64 * KIB
"""Part of a snapshot that is written to the connection at once. On a host of py-libp2p, heartbeats wait
for a few of these."""
SEGMENT_BYTES: Final = 16 * MIB
"""Preallocated size of a log file."""
