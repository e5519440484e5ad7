"""Describes peers as IPFS Cluster's ``api.ID`` does.

``Cluster.ID`` replies with a description in Go's msgpack form: a map in the order ``i a cp cpa v c
rv e ip pn`` without empty fields, with peer IDs and multiaddrs as bytes.
"""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from functools import cached_property, lru_cache
from typing import Final, NamedTuple, TypeAlias

from multiaddr import Multiaddr
from multiaddr.exceptions import Error as MultiaddrError

from keys.peer_id import PeerID
from node.config.peer_multiaddr import with_one_peer_id
from node.rpc.codecs import Codec
from node.rpc.wire import decode_object, encode_object, read_map, read_text, without_empty
from node.swarm.limits import MAX_ADDRESS_BYTES
from node.swarm.own_addresses import is_loopback
from pinstate import go_msgpack

_CACHED_TEXTS: Final = 1024
"""Each member regularly asks all others, and each answer names all members. Their IDs and addresses are
slow to convert."""


@dataclass(frozen=True, kw_only=True)
class IPFSDescription:
    """The IPFS daemon of a peer."""

    id: str = ""
    addresses: tuple[str, ...] = ()
    error: str = ""

    @cached_property
    def remote_addresses(self) -> tuple[str, ...]:
        """The addresses at which other machines can connect to it."""
        return tuple(address for address in self.addresses if not is_loopback(address))


@dataclass(frozen=True, slots=True, kw_only=True)
class PeerDescription:
    """One peer, with IDs and addresses as text."""

    id: str
    addresses: tuple[str, ...] = ()
    cluster_peers: tuple[str, ...] = ()
    cluster_peers_addresses: tuple[str, ...] = ()
    version: str = ""
    commit: str = ""
    rpc_protocol_version: str = ""
    error: str = ""
    """Why the peer could not be asked. The other fields are then empty."""
    ipfs: IPFSDescription = field(default_factory=IPFSDescription)
    peername: str = ""


class SilentPeer(PeerDescription):
    """Stands in for the description of a peer that got the request, but did not answer in time."""


Describe: TypeAlias = Callable[[PeerID], Awaitable[PeerDescription]]
"""Returns the description of any peer, this one included."""


def encode_description(peer: PeerDescription) -> bytes:
    """Encode the reply of ``Cluster.ID``."""
    ipfs = without_empty(
        {
            "i": PeerID.parse(peer.ipfs.id).multihash if peer.ipfs.id else b"",
            "a": _multiaddr_bytes(peer.ipfs.addresses),
            "e": peer.ipfs.error,
        }
    )
    fields = {
        "i": PeerID.parse(peer.id).multihash,
        "a": _multiaddr_bytes(peer.addresses),
        "cp": [PeerID.parse(member).multihash for member in peer.cluster_peers],
        "cpa": _multiaddr_bytes(peer.cluster_peers_addresses),
        "v": peer.version,
        "c": peer.commit,
        "rv": peer.rpc_protocol_version,
        "e": peer.error,
        "ip": ipfs,
        "pn": peer.peername,
    }
    return encode_object(without_empty(fields))


def encode_version(version: str) -> bytes:
    """Encode the reply of ``Cluster.Version``."""
    return encode_object({"v": version})


def parse_description(data: bytes) -> PeerDescription:
    """Decode the reply of ``Cluster.ID``; unknown fields are ignored."""
    fields = read_map(decode_object(data))
    ipfs = read_map(fields.get("ip") or {})
    return PeerDescription(
        id=_peer_text(fields.get("i")),
        addresses=_multiaddr_texts(fields.get("a")),
        cluster_peers=tuple(map(_peer_text, _items(fields.get("cp")))),
        cluster_peers_addresses=_multiaddr_texts(fields.get("cpa")),
        version=read_text(fields.get("v")),
        commit=read_text(fields.get("c")),
        rpc_protocol_version=read_text(fields.get("rv")),
        error=read_text(fields.get("e")),
        ipfs=IPFSDescription(
            id=_peer_text(ipfs["i"]) if ipfs.get("i") else "",
            addresses=_multiaddr_texts(ipfs.get("a")),
            error=read_text(ipfs.get("e")),
        ),
        peername=read_text(fields.get("pn")),
    )


class Standing(NamedTuple):
    """The reply of ``Consensus.NonVoters``."""

    ids: Sequence[str] | None
    """The members that do not vote. None if the peer does not tell."""
    cluster_id: str | None
    is_in_sync: bool


def _parse_standing(data: bytes) -> Standing:
    fields = read_map(decode_object(data))
    ids = fields.get("ids")
    return Standing(
        list(map(read_text, ids)) if isinstance(ids, list) else None,
        read_text(fields.get("cluster_id")),
        bool(fields.get("is_in_sync")),
    )


STANDING: Final = Codec[Standing](
    "list of non-voters", lambda standing: encode_object(standing._asdict()), _parse_standing
)


def _multiaddr_bytes(addresses: Sequence[str]) -> list[bytes]:
    return list(map(_address_bytes, addresses))


@lru_cache(maxsize=_CACHED_TEXTS)
def _address_bytes(address: str) -> bytes:
    return bytes(Multiaddr(address).to_bytes())


@lru_cache(maxsize=_CACHED_TEXTS)
def _address_text(address: bytes) -> str:
    return with_one_peer_id(str(Multiaddr(address)))


@lru_cache(maxsize=_CACHED_TEXTS)
def _id_text(multihash: bytes) -> str:
    return str(PeerID.from_bytes(multihash))


def _items(value: object) -> list[object]:
    if value is not None and not isinstance(value, list):
        raise ValueError("a list is expected")
    return value or []


def _peer_text(value: object) -> str:
    return _id_text(go_msgpack.read_bytes(value))


def _multiaddr_texts(value: object) -> tuple[str, ...]:
    try:
        return tuple(
            _address_text(item)
            if isinstance(item, bytes) and len(item) <= MAX_ADDRESS_BYTES
            else with_one_peer_id(str(Multiaddr(item)))
            for item in _items(value)
        )
    except (MultiaddrError, TypeError) as error:
        raise ValueError(f"a multiaddr is expected: {error}") from error
