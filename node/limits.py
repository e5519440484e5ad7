"""Limits of the daemon, its HTTP API and its commands."""

from typing import Final

KIB: Final = 1024

MAX_CONFIG_FILE_BYTES: Final = 1024 * KIB
"""service.json and peerstore. Real files have a few KiB."""
MAX_PEER_ADDRESSES: Final = 1024
"""Lines of a peerstore. A cluster has a few dozen peers with some addresses each."""
MAX_STORED_ADDRESSES: Final = 4
"""The address in the log and older ones. A dial tries them in turn."""
JOIN_GIVE_UP_S: Final = 600.0
"""Time for a new peer to be added to a cluster. If it is not, its daemon ends with the reason."""
MAX_API_CONNECTIONS: Final = 1024
"""Open connections of one HTTP API; fewer if the process may open few files. An idle one takes 15 KiB."""
MAX_REST_CONNECTIONS: Final = 2048
"""The REST API has more, because one Helia client asks for 1024 blocks at once."""
RESERVED_FILES: Final = 128
"""Open files reserved for the log, snapshots, locks and listening sockets."""
MIN_OPEN_FILES: Final = 256
"""A daemon that may open fewer files does not start. This many allow 64 connections to other peers, and
32 to each HTTP API."""
READY_ANSWER_S: Final = 5.0
"""For one call that asks a starting daemon whether it can apply entries."""
READY_GIVE_UP_S: Final = 60.0
"""Time for a starting daemon to become ready. After it, the leader sends the commit index anyway. The
daemon needs at most 5 s for each member that is down."""
READY_PROBE_S: Final = 0.5
"""How long ``/health/ready`` waits for this peer to catch up. Probes often have a timeout of one second."""
REPLACED_LEADER_ANSWER_S: Final = 1.0
"""How long a forwarded operation waits for the old leader's answer after another leader was elected. After
this time, its outcome is unknown."""
MAX_REQUEST_BODY_BYTES: Final = 64 * KIB
"""A body contains one JSON object. A larger one is rejected, and only uploads have no limit. If a request
was answered before its body was read, the server reads this much of the rest, or closes the connection."""
MAX_REQUEST_LINE_SLOP_BYTES: Final = 4 * KIB
"""Added to ``max_header_bytes``, as Go's net/http does."""
MAX_PIN_NAME_BYTES: Final = 255
"""IPFS Cluster's limit for a pin's name."""
MAX_PIN_CID_BYTES: Final = 1280
"""Maximum size of a new pin's CID. As text it takes 2 KiB, which fits into the URLs of later requests."""
MAX_PIN_METADATA_BYTES: Final = 8 * KIB
"""All keys and values of one pin together. They are part of a URL."""
MAX_QUERY_FIELDS: Final = 128
MAX_STREAM_CHUNK_PINS: Final = 128
"""Pins of a list that are encoded and sent together, in a few milliseconds."""
MAX_PIN_LINE_BYTES: Final = 64 * KIB
"""One pin in the body of ``POST /pins``, with its metadata, allocations and origins."""
MAX_PIN_JSON_BYTES: Final = 56 * KIB
"""Maximum size of a new pin in escaped JSON.

The pin's export, which also has its allocations, then still fits into ``MAX_PIN_LINE_BYTES``.
"""
MAX_CONCURRENT_CHANGES: Final = 256
"""Pins of one ``POST /pins`` that are proposed at the same time, and share a few log entries' syncs."""
MAX_CONCURRENT_STATUSES: Final = 16
"""CIDs of one request whose status is asked for at the same time, each at all its peers."""
EVERYWHERE_COPIES: Final = 2
"""Copies that an upload, a drain or a replacement waits for if the replication factor is -1."""
MAX_STATUS_PAUSE_S: Final = 2.0
"""The longest interval at which an upload asks whether the allocated peers have the content."""
GRAPH_CALL_S: Final = 15.0
"""For a member to tell its connections. It asks all members, each for at most 5 s."""
IPFS_PROBE_S: Final = 1.0
"""For the IPFS daemon to answer while the status of this peer is read."""
MAX_LISTED_PINS: Final = 1000
"""Results of one request to the pinning service; the standard's limit."""
MAX_LISTED_CIDS: Final = 10
"""CIDs in one request to the pinning service; the standard's limit."""
MAX_OPERATION_TIMEOUT_S: Final = 600.0
"""The largest ``?timeout=`` of a request."""
CLUSTER_CALL_S: Final = 60.0
"""The default ``timeout_s`` of a call of a client or an embedded peer."""
CLUSTER_WAIT_S: Final = 600.0
"""The default ``timeout_s`` of such a call if it uploads content or waits for the holders."""
MAX_CLIENT_ANSWER_BYTES: Final = 512 * KIB * KIB
"""One JSON value from a daemon. The answer to an upload has about 300 bytes for each file."""
MAX_CLIENT_ITEM_BYTES: Final = 4 * KIB * KIB
"""One pin, status, member, event or error from a daemon. A status has about 1 KiB for each member."""
CALLER_THREADS: Final = 40
"""Threads in which one client or embedded peer reads and writes the files and iterators of its callers."""
CLIENT_SLACK_S: Final = 0.1
"""For a timeout of httpx to fire before the client cancels the request, and to close a response."""
WATCH_SILENCE_S: Final = 45.0
"""A client gives up a watch that is silent for this time. A daemon sends a line at least every 15 s."""
WATCH_RECONNECT_S: Final = 0.25
"""Before each attempt of a client to resume a watch."""
CLIENT_CONNECT_S: Final = 5.0
"""For a client to connect to the HTTP API."""
MAX_CLIENT_LIST_PINS: Final = 500
"""Pins that one request of ``pin import`` contains. The daemon's answers to them fit into the buffers
of a socket, so it can send them while it reads."""
CLIENT_RETRY_S: Final = 1.0
"""From a failed attempt of ``pin import`` to the next one. An election takes about a second."""
CLIENT_POLL_S: Final = 1.0
"""The longest interval at which ``--wait`` asks for the status of a pin."""
CLIENT_WATCH_S: Final = 2.0
"""The interval at which ``status --watch`` refreshes."""
CLIENT_UPLOAD_S: Final = 86_400.0
"""For ``add``: between two parts of an upload, and until the answer after it. The holders may need hours
for large content, and the daemon ends an upload that makes no progress."""
CLIENT_UPLOAD_CHUNK_BYTES: Final = 256 * KIB
SNAPSHOT_S: Final = 7200.0
"""For a peer to write the snapshot that ``snapshot save`` asks for, and for the command to wait. That can
take two snapshots, of about ten minutes each with 100 million pins."""
SNAPSHOT_CHUNK_BYTES: Final = 256 * KIB
"""Of a saved snapshot: read, sent and verified at once."""
PINSET_REPLY_S: Final = 60.0
"""Between two pins of another member's pinset, if the pinset is small."""
CLIENT_CHECK_S: Final = 600.0
"""For ``raft-node check`` to get the result for one member, if the pinset is small."""
CLIENT_SETTLE_S: Final = 2.0
"""For members to apply the latest writes, before ``raft-node check`` compares a second time."""
SHUTDOWN_S: Final = 10.0
"""From SIGTERM until the process ends, even if it has not stopped in an orderly way."""
STALLED_CLIENT_S: Final = 120.0
"""How long an HTTP client may pause during a request or response, for example `pin ls | less`."""
HALF_CLOSED_S: Final = 1.0
"""A request is cancelled this long after its client closed its side of the connection."""
LINGER_S: Final = 1.0
"""For the client to close a connection after the last response."""
API_GRACE_S: Final = 1.0
"""For running HTTP requests to end when the daemon stops. Then they are cancelled."""
CHECK_STAGGER_S: Final = 0.1
"""If an address has not answered after this time, the next one is checked in parallel."""
MAX_ADDRESSES_OF_NEW_PEER: Final = 16
"""Addresses that are checked before a Go peer is added, at most one every ``CHECK_STAGGER_S``."""
MAX_ANNOUNCED_ADDRESSES: Final = 32
"""The latest addresses that a member announced on the local network, where anybody can claim to be it."""
MEMBER_CHECK_EVERY_S: Final = 5.0
"""How often the connection to each member is checked, and the first pause in a search for one."""
LONGEST_SEARCH_PAUSE_S: Final = 300.0
"""Longest pause between two searches for a member. Each pause is twice as long as the one before."""
SHORTEST_SEARCH_PAUSE_S: Final = 1.0
"""Shortest pause. An announcement of the member on the local network ends a longer one."""
IPFS_CONNECT_S: Final = 5.0
"""For a connection to the IPFS daemon, which usually runs on the same machine."""
MAX_IPFS_ANSWER_BYTES: Final = 4 * KIB * KIB
"""One JSON object of the IPFS daemon. The largest lists its connections: 2000 of them have 300 KiB."""
MAX_IDLE_IPFS_CONNECTIONS: Final = 16
"""Connections to the IPFS daemon that stay open for the next requests."""
PIN_UPDATE_S: Final = 5.0
"""For the IPFS daemon to pin a new version of content it has. It reports no progress meanwhile, so
after this time it is asked for an ordinary pin."""
STATUS_S: Final = 15.0
"""For a member to tell the status of one CID, as in IPFS Cluster."""
SURVEY_S: Final = 600.0
"""For a member to tell the status of all its pins. A survey adds ``SILENCE_PER_PIN_S`` for each pin."""
SURVEY_PAUSE_S: Final = 30.0
"""Between two of these statuses. An IPFS daemon takes some seconds to list a million pins."""
MAX_UNPINNED_REPORTS: Final = 10_000_000
"""Statuses that a member may report besides one for each pin in the pinset. They belong to content
that it has not removed yet, and wait in a table on disk."""
GARBAGE_COLLECTION_S: Final = 3600.0
"""For the IPFS daemon of another member to collect its garbage, unless ``repogc_timeout`` is longer."""
LIVE_MEMBERS_CHECK_S: Final = 5.0
"""How often the members that respond are compared with the earlier ones. A ping expires after 30 s."""
BACKGROUND_RETRY_S: Final = 30.0
"""Pause before a retry for pins that could not be removed or moved, for example without a leader."""
BACKGROUND_BATCH_PINS: Final = 128
"""The number of pins that a background task removes or moves in one batch.
One call asks a holder about the whole batch."""
BACKGROUND_PAUSE_S: Final = 0.1
"""The maximum pause between two batches of a background task, and the shortest pause after a batch
without progress."""
BACKGROUND_OPERATION_S: Final = 30.0
"""Timeout to remove or move one pin."""
FIRST_SWARM_CONNECT_PAUSE_S: Final = 1.0
"""Pause before this peer first connects its IPFS daemon to those of the other members. Each further pause is
twice as long. IPFS Cluster waits for 30 s first, and a new cluster cannot fetch content meanwhile."""
SWARM_CONNECT_INTERVAL_S: Final = 60.0
"""The longest pause until the IPFS daemons are connected again."""
SWARM_CONNECT_S: Final = 30.0
"""For the connection to the IPFS daemon of one member."""
MAX_METRICS_PER_PEER: Final = 128
"""Names of metrics of one member. A peer publishes three metrics, and one for each of its tags."""
MAX_METRIC_LIFETIME_S: Final = 86_400.0
"""A metric that expires later than this comes from a wrong clock. Metrics usually expire after 30 s."""
FIRST_PING_S: Final = 600.0
"""For the first ping of a member that was added, or that was down when this peer started. Then its pins may
be moved."""
MAX_ALERTS: Final = 1000
"""The latest alerts about expired metrics, as in IPFS Cluster."""
MAX_EVENTS: Final = 100
"""The latest events that a peer keeps in memory. The log has the earlier ones."""
MAX_QUEUED_LOG_LINES: Final = 10_000
"""Lines that wait for a stalled reader of the log. They take some megabytes."""
LOG_FLUSH_S: Final = 1.0
"""For the last lines of the log to be written when the daemon ends."""
MIN_METRICS_INTERVAL_S: Final = 1.0
"""Between two publications of all metrics, however many members subscribe."""
IPFS_CHECK_INTERVAL_S: Final = 2.0
"""How often the pin tracker checks that the IPFS daemon answers and is still the same one."""
IPFS_ANSWER_S: Final = 10.0
"""For the IPFS daemon to answer a short question. After this time the pin tracker reports an outage."""
SLOW_PINS: Final = 16
"""The number of workers for retries and pins without progress. As many others wait for root blocks. Each
has a connection to the IPFS daemon. They cost the daemon little, and new pins do not wait for them."""
STALLED_PIN_S: Final = 3.0
"""A pin that received no block for this time makes room if others wait."""
TRACKER_CHUNK_PINS: Final = 64
"""Pins that the tracker handles at once, in a few milliseconds."""
RECORD_PAGE_PINS: Final = 256
"""Entries of ``ipfs-pins.sqlite`` that are read or released together."""
FIRST_BLOCK_S: Final = 0.4
"""A pin without any block after this time waits for its root first. Kubo reports every half second."""
OPERATOR_PIN_S: Final = 1.0
"""For ``ipfs add`` to make its own pin after it has stored the root block."""
CONCURRENT_UNPINS: Final = 8
MAX_EVIDENCE_AGE_S: Final = 5.0
"""If the unpin of a moved pin cannot begin within this time, the holders are asked again."""
TRACKER_SYNC_S: Final = 10.0
"""For one attempt of the tracker to get in sync."""
UPLOAD_IN_DOUBT_S: Final = 300.0
"""How long an upload stays pinned if its commit has an unknown outcome."""
CONFIRM_S: Final = 5.0
"""For a member to confirm that it stores a pin, or to tell its time."""
QUICK_MOVE_S: Final = 1.0
"""For a request to drop the surplus holders of its pin. Otherwise a background task does it."""
MOVE_TURN_S: Final = 0.5
"""From one member's first attempt to finish a move to that of the next one."""
CLOCK_TOLERANCE_S: Final = 10.0
"""Clocks that differ by less agree. It exceeds ``CONFIRM_S``, which limits the error of a reading."""
CLOCK_CHECK_S: Final = 10.0
"""Between two comparisons of the members' clocks."""
CLOCK_WAIT_S: Final = 2.0
"""How long a write or a search waits for this peer to compare its clock with the voters' clocks. It waits
only after a start, a jump of the clock, or a change of the voters."""
OVERVIEW_CALL_S: Final = 1.0
"""Time for a member to answer the peer that gathers the overview. After it, the values are unknown."""
PINSET_LAG_S: Final = 10.0
"""Time for a member to apply the entries that the peer that checks the pinsets has applied."""
SILENT_MEMBER_S: Final = 2.0
"""A member that did not respond to the leader for this time counts as failed. It gets ten heartbeats in
a second."""
MAX_OVERVIEW_PINNING: Final = 10
"""Unfinished pins in the overview."""
MAX_OVERVIEW_EVENTS: Final = 20
LATENCY_SAMPLE_S: Final = 5.0
"""Between two samples of the durations of writes."""
MAX_LATENCY_SAMPLES: Final = 12
"""The overview shows the latencies of the last minute."""
HISTORY_S: Final = 300.0
"""How long a peer keeps the samples for the charts of its web page."""
