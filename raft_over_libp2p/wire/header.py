"""The header of every RPC, and the supported protocol versions."""

from dataclasses import dataclass
from enum import IntEnum
from typing import Final

from raft_over_libp2p.core.messages import AppendEntriesRequest, InstallSnapshotRequest, Request
from raft_over_libp2p.errors import (
    GO_UNSUPPORTED_PROTOCOL,
    GO_UNSUPPORTED_SNAPSHOT,
    UnsupportedVersion,
)
from raft_over_libp2p.wire.configuration import text_of
from raft_over_libp2p.wire.schema import Values

PROTOCOL_VERSION: Final = 3
"""The version that this package writes. Its configurations are log entries with server IDs."""
OLDEST_PROTOCOL_VERSION: Final = PROTOCOL_VERSION - 1
"""The oldest version that this package responds to. Its server IDs are addresses."""
NEWEST_SNAPSHOT_VERSION: Final = 1


class RPCType(IntEnum):
    """The first byte of a request (hashicorp/raft ``net_transport.go``)."""

    APPEND_ENTRIES = 0
    REQUEST_VOTE = 1
    INSTALL_SNAPSHOT = 2
    TIMEOUT_NOW = 3
    REQUEST_PRE_VOTE = 4


@dataclass(frozen=True, slots=True)
class RPCHeader:
    """The protocol version and the sender that a request states.

    ``id`` and ``addr`` are empty if the request does not state them. ``transport.inbound``
    compares them with the peer that libp2p authenticated.
    """

    protocol_version: int
    id: str
    addr: str


NO_HEADER: Final = RPCHeader(PROTOCOL_VERSION, "", "")
"""Stands for the header in the protocols of this package, whose messages have none."""


def header_of(values: Values) -> RPCHeader:
    """Return the header of a decoded message.

    Raises:
        MalformedMessage: the ID or the address is not UTF-8.

    """
    return RPCHeader(
        values["ProtocolVersion"],
        text_of(values["ID"], "the header's ID"),
        text_of(values["Addr"], "the header's Addr"),
    )


def check_protocol_version(header: RPCHeader, request: Request) -> None:
    """Reject unsupported protocol versions, as Go's ``checkRPCHeader`` does.

    A heartbeat may have a newer version, because Go does not check heartbeats (mixed-cluster rule
    24).

    Raises:
        UnsupportedVersion: do not process the request; respond with the error's text and no struct.

    """
    version = header.protocol_version
    is_heartbeat = isinstance(request, AppendEntriesRequest) and request.is_heartbeat
    if version < OLDEST_PROTOCOL_VERSION or (version > PROTOCOL_VERSION and not is_heartbeat):
        raise UnsupportedVersion(GO_UNSUPPORTED_PROTOCOL)


def check_snapshot_version(request: InstallSnapshotRequest) -> None:
    """Reject unsupported snapshot versions. The caller must still read the snapshot's bytes.

    Raises:
        UnsupportedVersion: do not process the request; respond with the error's text and a struct
            that says that the snapshot was not installed.

    """
    if not 0 <= request.snapshot_version <= NEWEST_SNAPSHOT_VERSION:
        raise UnsupportedVersion(f"{GO_UNSUPPORTED_SNAPSHOT} {request.snapshot_version}")
