"""The encodings of arguments and replies that several methods share."""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Final

import msgspec

from keys.peer_id import PeerID
from node.rpc.wire import EMPTY_STRUCT, decode_bytes, encode_bytes, encode_object, view_bytes
from pinstate import go_msgpack
from pinstate.cid import check_cid_bytes
from pinstate.multiaddr_check import parse_multiaddr
from pinstate.pin import Pin
from pinstate.pin_msgpack import decode_pin, encode_pin
from raft_over_libp2p.errors import MalformedMessage


@dataclass(frozen=True)
class Codec[T]:
    """Converts between a value and one object of the RPC. ``subject`` names the value in errors."""

    subject: str
    encode: Callable[[T], bytes]
    parse: Callable[[bytes], T]
    cids: Callable[[T], Iterable[bytes]] = lambda _: ()
    """Returns the CIDs in a value, which :meth:`decode` checks."""

    def decode(self, data: bytes) -> T:
        """Return the value in ``data``, or raise ``MalformedMessage``."""
        try:
            value = self.parse(data)
            for cid in self.cids(value):
                check_cid_bytes(cid)
        except (ValueError, MalformedMessage, msgspec.DecodeError, RecursionError) as error:
            raise MalformedMessage(f"malformed {self.subject}: {error}") from error
        return value


def message[T](
    subject: str,
    kind: type[T],
    *,
    is_json: bool = False,
    cids: Callable[[T], Iterable[bytes]] = lambda _: (),
) -> Codec[T]:
    """Return the codec of a msgspec type: msgpack or JSON in one byte string. It ignores unknown fields."""
    encoding = msgspec.json if is_json else msgspec.msgpack
    decoder = encoding.Decoder(kind)
    return Codec(
        subject,
        lambda value: encode_bytes(encoding.encode(value)),
        lambda data: decoder.decode(view_bytes(data)),
        cids,
    )


def option(name: str) -> Codec[bool]:
    """Return the codec of an argument that is empty unless the option ``name`` is set."""
    chosen = encode_object({name: True})
    return Codec(name, lambda is_set: chosen if is_set else EMPTY_STRUCT, chosen.__eq__)


ENCODED: Final = Codec[bytes]("object", bytes, bytes)
"""Leaves an object as it is."""
EMPTY: Final = Codec[None]("empty struct", lambda _: EMPTY_STRUCT, lambda _: None)
NO_ARGUMENT: Final = Codec[None]("argument", lambda _: b"", lambda _: None)
"""For a streaming method whose caller sends nothing."""
BYTES: Final = Codec("byte string", encode_bytes, decode_bytes)
CID: Final = Codec("CID", encode_bytes, decode_bytes, lambda cid: [cid])
NUMBER: Final = Codec[int](
    "number", go_msgpack.pack_int, lambda data: go_msgpack.read_int(go_msgpack.unpack_first(data))
)
PEER: Final = Codec[PeerID](
    "peer ID",
    lambda peer: encode_bytes(peer.multihash),
    lambda data: PeerID.from_bytes(decode_bytes(data)),
)
PEERS: Final = Codec[Sequence[PeerID]](
    "list of peer IDs",
    lambda peers: encode_object([peer.multihash for peer in peers]),
    lambda data: [
        PeerID.from_bytes(go_msgpack.read_bytes(peer))
        for peer in go_msgpack.read_list(go_msgpack.unpack_first(data)) or ()
    ],
)
MULTIADDR: Final = Codec[str](
    "multiaddr",
    lambda text: encode_bytes(parse_multiaddr(text).to_bytes()),
    lambda data: str(parse_multiaddr(decode_bytes(data))),
)
PIN: Final = Codec[Pin]("pin", encode_pin, decode_pin)
