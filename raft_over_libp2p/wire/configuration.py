"""Encode and decode configurations, as they are in log entries and InstallSnapshot requests.

The current format has the ID, the address and the suffrage of each server. The format of protocol
version 0 is a list of the voters' addresses. InstallSnapshot requests contain both. This package
reads both formats from the log, and writes only the current one. Source: hashicorp/raft
``configuration.go``.
"""

from functools import lru_cache

from raft_over_libp2p.errors import MalformedMessage
from raft_over_libp2p.types import Configuration, Server, ServerID, Suffrage
from raft_over_libp2p.wire.msgpack_reader import MoreBytesNeeded, MsgpackReader
from raft_over_libp2p.wire.schema import CONFIGURATION, PEERS, Values


def text_of(raw: bytes | None, what: str) -> str:
    """Decode ``raw`` to text, nil to an empty one.

    Raises:
        MalformedMessage: ``raw`` is not UTF-8; ``what`` describes it in the message.

    """
    try:
        return raw.decode() if raw else ""
    except UnicodeDecodeError as error:
        raise MalformedMessage(f"{what} is not UTF-8 text: {error}") from None


def encode_configuration(configuration: Configuration) -> bytes:
    """Encode a configuration for ``LogEntry.data``."""
    servers = [
        {"Suffrage": int(s.suffrage), "ID": s.id.encode(), "Address": s.address.encode()}
        for s in configuration.servers
    ]
    return CONFIGURATION.write({"Servers": servers or None})


# Each entry is decoded when it arrives, is applied and is read from the disk.
@lru_cache(maxsize=8)
def decode_configuration(data: bytes) -> Configuration:
    """Decode a configuration in either format. Like Go, ignore data after it.

    Raises:
        MalformedMessage: ``data`` is invalid or incomplete.
        FrameTooLarge: there are more than ``MAX_SERVERS`` servers, or a field exceeds its limit.

    """
    try:
        if _is_peers_list(data):
            return decode_peers(data)
        values = CONFIGURATION.read(MsgpackReader(data))
    except MoreBytesNeeded:
        raise MalformedMessage(f"a configuration of {len(data)} bytes is incomplete") from None
    return Configuration(tuple(_server(server) for server in values["Servers"] or ()))


def encode_peers(configuration: Configuration) -> bytes:
    """Encode the addresses of the voters (Go ``encodePeers``)."""
    voters = [s.address.encode() for s in configuration.servers if s.suffrage is Suffrage.VOTER]
    return PEERS.write(voters or None)


def decode_peers(data: bytes) -> Configuration:
    """Decode the addresses of the voters, which are also their IDs (Go ``decodePeers``).

    Raises:
        MalformedMessage: ``data`` is invalid or incomplete.
        FrameTooLarge: there are more than ``MAX_SERVERS`` peers, or an address exceeds its limit.

    """
    try:
        peers: list[bytes | None] | None = PEERS.read(MsgpackReader(data))
    except MoreBytesNeeded:
        raise MalformedMessage(f"a list of peers of {len(data)} bytes is incomplete") from None
    return Configuration.of_voters(*(ServerID(text_of(peer, "a peer")) for peer in peers or ()))


class GoConfigurationCodec:
    """The ``ConfigurationCodec`` for the format of hashicorp/raft."""

    def encode(self, configuration: Configuration) -> bytes:
        return encode_configuration(configuration)

    def decode(self, data: bytes) -> Configuration:
        return decode_configuration(data)


def _is_peers_list(data: bytes) -> bool:
    """Tell whether ``data`` is a list of strings. A configuration is a map, or a list in a list."""
    reader = MsgpackReader(data)
    if reader.read_nil() or reader.is_at_map():
        return False
    return bool(reader.read_length()) and reader.is_at_raw()


def _server(values: Values) -> Server:
    try:
        suffrage = Suffrage(values["Suffrage"])
    except ValueError:
        raise MalformedMessage(f"a server has the unknown suffrage {values['Suffrage']}") from None
    return Server(
        ServerID(text_of(values["ID"], "a server's ID")),
        text_of(values["Address"], "a server's address"),
        suffrage,
    )
