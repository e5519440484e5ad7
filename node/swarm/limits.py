"""Limits of the protocols that a member speaks beside Raft: RPC streams, the DHT, mDNS and pubsub."""

from typing import Final

from raft_over_libp2p.host.limits import KIB

OPEN_STREAM_S: Final = 5.0
"""For negotiating the protocol of a stream, after the peer is connected."""
MAX_ADDRESS_BYTES: Final = 512
"""One address in an answer of the DHT. A domain name has at most 253 bytes."""
MAX_DHT_QUESTION_BYTES: Final = 4 * KIB
"""A question of the DHT. It contains one peer ID."""
MAX_DHT_ANSWER_BYTES: Final = 256 * KIB
"""An answer names all members of a cluster, each with at most ``MAX_ADDRESSES_PER_PEER``."""
DHT_CALL_S: Final = 3.0
"""For a member to answer a question of the DHT, and for a caller to accept an answer."""
DHT_IDLE_S: Final = 60.0
"""Between two questions on one stream, as in go-libp2p-kad-dht. Then the stream is reset."""
DHT_ANSWER_EVERY_S: Final = 0.01
"""Between two answers to any members, or to any other peers. A Go peer that starts asks some dozen
questions."""
MAX_MDNS_QUEUE: Final = 256
"""Announcements on the local network that wait to be read. Further ones are dropped."""
MDNS_READ_EVERY_S: Final = 0.1
"""Between two announcements that are read. Anybody on the local network can send any number."""

MEMBERS_REFRESH_S: Final = 1.0
"""How often floodsub compares its streams with the members of the cluster."""
MAX_PUBSUB_RPC_BYTES: Final = 64 * KIB
"""Go sends each message in an RPC of its own. A metric takes 300 bytes, or some KiB with many addresses."""
PUBSUB_ITEMS_PER_S: Final = 100
"""Messages and subscriptions that are read from one peer. 50 members publish 20 messages per second,
and each Go member passes all of them on. Above this rate, reading waits."""
PUBSUB_ITEMS_BURST: Final = 1024
"""When a cluster starts, each member publishes its metrics again for each new subscriber."""
MAX_SEEN_PER_MEMBER: Final = 512
"""Remembered messages of each member: those of 25 minutes (Go: 30 minutes), or of 5 s at the highest
rate. A message crosses a cluster in less time, so it does not circulate."""
PUBSUB_OVERDUE_S: Final = 20.0
"""The default timeout for a member's next direct message.
After it, the voters forward that member's messages."""
MAX_DIRECT_TOPICS: Final = 1024
"""The maximum number of publishers that a member can declare as directly received.
The messages of further publishers are still forwarded to the member."""
MAX_TOPIC_CHARS: Final = 256
"""The maximum length of a topic that names a publisher. A peer ID has about 50 characters."""
MAX_PUBSUB_QUEUE: Final = 128
"""Messages that wait to be written to one member, as in IPFS Cluster. Further ones are dropped."""
PUBSUB_WRITE_S: Final = 10.0
"""For one write to a member. Then its stream is opened again."""
PUBSUB_MIN_RETRY_S: Final = 0.5
"""Before a stream to a member is opened again."""
PUBSUB_MAX_RETRY_S: Final = 30.0
"""The same for a member that failed often, or that is an older version without pubsub."""
