"""Limits of the host: connections, streams, memory and waiting times."""

from typing import Final

KIB: Final = 1024
MIB: Final = 1024 * KIB

MAX_CONNECTIONS: Final = 256
"""Open connections. A cluster has tens of peers with at most two connections each."""
MAX_PEERS: Final = 1024
"""Peers in an address book."""
MAX_ADDRESSES_PER_PEER: Final = 16
"""Addresses of one peer in an address book, and dialled for one connection."""
DIAL_STAGGER_S: Final = 0.1
"""If an address has not answered after this time, the next one is dialled in parallel."""
IDENTIFY_PUSH_S: Final = 5.0
"""For one identify push to all peers, so that a stuck peer does not delay the next push."""
IDENTIFY_PUSH_PAUSE_S: Final = 0.1
"""Between two identify pushes, so that they stay below the peers' ``LIBP2P_STREAMS_PER_S``."""
CONNECT_S: Final = 15.0
"""Timeout for a dial by the host's ``connect`` or ``new_stream``, as for one address in go-libp2p."""
CONNECT_ADDRESSES_KEPT_S: Final = 120
"""How long the peerstore keeps the addresses that ``connect`` was given, as in py-libp2p."""

MAX_LOOKUPS: Final = 256
"""Host names that one resolver looks up at the same time. Each has a thread."""
NEXT_IP_ADDRESS_S: Final = 0.25
"""If an IP address of a name has not answered after this time, the next one is dialled (RFC 8305)."""
DNSADDR_S: Final = 5.0
"""Timeout for resolving one ``/dnsaddr``, including nested names, as in IPFS Cluster."""
MAX_DNSADDR_DEPTH: Final = 4
"""Maximum nesting depth of ``/dnsaddr`` names, as in go-libp2p."""
MAX_DNSADDR_LOOKUPS: Final = 64
"""Maximum number of DNS look-ups for one ``/dnsaddr``. A cluster may need one, plus one for each member."""
MAX_DNSADDR_RECORDS: Final = 256
"""Maximum number of TXT records read for one name. Also the maximum number of addresses in a result."""
MAX_DNSADDR_RECORD_BYTES: Final = 640
"""Maximum size of a TXT record. It fits two domain names of 253 bytes and a peer ID."""

MAX_WEBSOCKET_HANDSHAKE_BYTES: Final = 16 * KIB
"""Maximum size of the HTTP request or response that opens a WebSocket connection."""
WEBSOCKET_FRAMES_PER_TURN: Final = 64
"""The number of frames to parse before other tasks run. One read may contain thousands of tiny frames."""

INITIAL_WINDOW_BYTES: Final = 256 * KIB
"""The window of a new stream, as yamux defines it."""
LARGE_WINDOW_BYTES: Final = 4 * MIB
"""The window of a stream that carried more than half of its initial window, or expects a long answer.
py-libp2p grows windows to 16 MiB by the number of reads, whatever they carry."""
MAX_WINDOWS_BYTES: Final = 64 * MIB
"""All windows of one connection together. At this limit no window is enlarged."""
MAX_DATA_FRAME_BYTES: Final = 64 * KIB
"""The most data in one sent frame. A class of waiting writes also sends at most this much in one turn."""
HOLD_S: Final = 0.1
"""The longest delay of an acknowledgement that waits to share a packet with the next frame."""
BATCH_S: Final = 0.015
"""A connection sizes each batch of frames so that the link sends it in this time. At most three batches are
ahead of a heartbeat: one in the socket, one that is being written, and one in the queue."""
MIN_BATCH_BYTES: Final = 8 * KIB
"""The size of a batch while the link is slow, or its speed is unknown. It takes 11 ms at 6 Mbit/s."""
MAX_BATCH_BYTES: Final = 320 * KIB
LINK_SPEED_KNOWN_S: Final = 1.0
"""After this time without a full batch, the link's speed counts as unknown."""
SHORT_WRITE_BYTES: Final = 4 * KIB
"""A write up to this size, such as a call for a status, does not wait in line with longer ones."""
ROUTER_QUEUE_S: Final = 0.025
"""One connection may delay packets in a router's queue by this time, plus half a round trip."""
SLOW_LINK_BYTES_PER_S: Final = 750_000
"""The speed that a new connection assumes for its link: 6 Mbit/s."""
FLIGHT_CHECK_S: Final = 0.003
"""How often a connection at its limit of data in flight polls the kernel, which signals no TCP ACK."""
MAX_QUEUED_BYTES: Final = MAX_BATCH_BYTES + 4 * MIB
"""The limit of a connection's send queue: one batch, plus urgent and control frames. Above it, the
connection ends, because the peer sends requests and does not read the answers."""
MAX_STREAMS: Final = 1024
"""Open streams of one connection, opened by either side."""
ACCEPT_BACKLOG: Final = 256
"""Streams that wait for py-libp2p to accept them, as in go-yamux. Further ones are reset."""
NEW_STREAMS_PER_S: Final = 1000
"""Streams that a member may open per second and connection. A Go peer opens one for each call, and
forwards about 600 pins a second. Further ones are reset."""
NEW_STREAMS_BURST: Final = 1024
NON_MEMBER_STREAMS_PER_S: Final = 50
"""The same for a peer outside the cluster. It needs few: identify, and the request to join."""
NON_MEMBER_STREAMS_BURST: Final = 256
LIBP2P_STREAMS_PER_S: Final = 20
"""Streams served by py-libp2p (identify, ping, pubsub), at about 80 scheduler steps each."""
LIBP2P_STREAMS_BURST: Final = ACCEPT_BACKLOG
"""A stream of a program's protocol counts against all these rates only until it reaches its handler."""
MAX_PROGRAM_STREAMS_PER_PEER: Final = 256
"""Open streams from one peer to the handlers that the program has registered. Further ones are reset."""
MAX_PROGRAM_STREAMS: Final = 512
"""Open streams from all members to the program's handlers. Non-members have a separate, equal limit."""
FIRST_PROGRAM_STREAMS: Final = 8
"""Streams of each peer that may exceed ``MAX_PROGRAM_STREAMS``, so that two busy peers lock nobody out."""
MAX_PROGRAM_STREAMS_WITH_FIRST: Final = (
    MAX_PROGRAM_STREAMS + MAX_CONNECTIONS * FIRST_PROGRAM_STREAMS
)
"""The total including ``FIRST_PROGRAM_STREAMS``. Handlers may outlast connections, so these give no bound."""
MAX_LARGE_PROGRAM_WINDOWS: Final = 32
"""How many streams to the program's handlers may have a window of ``LARGE_WINDOW_BYTES``."""
REFUSAL_WARNING_EVERY_S: Final = 60.0
"""Between two warnings that a stream to a program's handler was refused."""
KEEPALIVE_EVERY_S: Final = 5.0
"""A peer that sent nothing for this time is pinged, and is dead if it sends nothing for this time
again. A dead peer is detected after 10 to 15 s (go-yamux: 30 to 40 s)."""
FIRST_BYTES_S: Final = 0.2
"""For the protocol proposal of a new stream to arrive. After that, py-libp2p serves the stream."""
HALF_CLOSED_S: Final = 60.0
"""For the peer to close its side of a stream after this side was closed, or to send more data. Then the
stream is reset. A program's stream is reset only if the program has not read or waited for so long."""
GOODBYE_S: Final = 0.2
"""For queued bytes to leave when a connection is closed."""

MAX_RELAY_MESSAGE_BYTES: Final = 4096
"""Maximum size of one message of the relay protocol, as in go-libp2p."""
MAX_CIRCUITS: Final = 256
"""Circuits between members that one relay carries. If both ends of each pair dial, 16 members need 240."""
MAX_STRANGER_CIRCUITS: Final = 32
"""Further circuits, between a member and a peer that has not joined."""
STRANGER_CIRCUIT_S: Final = 60.0
"""The time in which a peer that is no member must join. After that, the relay ends its circuit."""
CIRCUIT_WINDOW_BYTES: Final = 512 * KIB
"""The window of a stream that carries a slow circuit. A relay buffers one window in each direction."""
CIRCUIT_WINDOW_S: Final = 0.6
"""A fast circuit's window grows to what it carries in at most this time, up to ``LARGE_WINDOW_BYTES``."""
CIRCUIT_QUEUE_S: Final = 0.1
"""Data in a relay's queue may lengthen the round trip by this time, or by half if that is more."""
MIN_IN_FLIGHT_BYTES: Final = 16 * KIB
"""The smallest send window of a relayed connection."""
IDLE_ROUND_TRIPS: Final = 60
"""A circuit's base round trip is the shortest of this many pings while it is idle. They span five minutes."""
MAX_CIRCUIT_HANDSHAKES: Final = 32
"""Incoming circuits whose handshakes run at the same time."""
RELAY_AFTER_S: Final = 0.5
"""If a direct dial has not succeeded after this time, relays are asked in parallel."""
RELAY_STAGGER_S: Final = 1.0
"""If a circuit is not open after this time, the next relay is asked in parallel."""
RELAY_ANSWER_S: Final = 5.0
"""Timeout for one message of the relay protocol."""
CIRCUIT_DIAL_S: Final = 10.0
"""Timeout for opening a circuit, including the handshakes inside it."""
CIRCUIT_PAUSE_S: Final = 0.5
"""After no relay has reached a peer, the relays are not asked for it again for this time."""
CIRCUIT_CHECK_S: Final = 5.0
"""How often a circuit is checked: by the relay for its permission, and by its ends for traffic."""
FIRST_DIRECT_PAUSE_S: Final = 1.0
"""The first pause before a peer that is connected through a relay is dialled directly. It then doubles."""
LONGEST_DIRECT_PAUSE_S: Final = 30.0
QUIET_CIRCUIT_BYTES: Final = 64 * KIB
"""A circuit that carries less between two checks is not in the middle of a snapshot."""
CIRCUIT_DRAIN_S: Final = 600.0
"""The time for a circuit's calls to end after a direct connection was made. Then it is closed anyway."""
