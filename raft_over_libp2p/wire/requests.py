"""Encode and decode requests: a type byte and a struct. A snapshot follows an InstallSnapshot."""

from typing import Final

from raft_over_libp2p import limits
from raft_over_libp2p.core.messages import (
    AppendEntriesRequest,
    GoRequest,
    InstallSnapshotRequest,
    Request,
    RequestPreVoteRequest,
    RequestVoteRequest,
    TimeoutNowRequest,
)
from raft_over_libp2p.errors import FrameTooLarge, MalformedMessage
from raft_over_libp2p.types import NO_INDEX, Configuration, Index, ServerID
from raft_over_libp2p.wire import schema
from raft_over_libp2p.wire.configuration import (
    decode_configuration,
    decode_peers,
    encode_configuration,
    encode_peers,
    text_of,
)
from raft_over_libp2p.wire.header import PROTOCOL_VERSION, RPCHeader, RPCType, header_of
from raft_over_libp2p.wire.log_entry import ENTRIES, encode_entries
from raft_over_libp2p.wire.msgpack_reader import MsgpackReader
from raft_over_libp2p.wire.msgpack_writer import pack_text, pack_uint
from raft_over_libp2p.wire.patterns import PEER_ID, UINT, fields, uint_of
from raft_over_libp2p.wire.schema import GoStruct, Values, message_of, values_of

_MESSAGES: Final[dict[RPCType, tuple[type[GoRequest], GoStruct]]] = {
    RPCType.APPEND_ENTRIES: (AppendEntriesRequest, schema.append_entries_request(ENTRIES)),
    RPCType.REQUEST_VOTE: (RequestVoteRequest, schema.REQUEST_VOTE_REQUEST),
    RPCType.INSTALL_SNAPSHOT: (InstallSnapshotRequest, schema.INSTALL_SNAPSHOT_REQUEST),
    RPCType.TIMEOUT_NOW: (TimeoutNowRequest, schema.TIMEOUT_NOW_REQUEST),
    RPCType.REQUEST_PRE_VOTE: (RequestPreVoteRequest, schema.REQUEST_PRE_VOTE_REQUEST),
}
_RPC_TYPES: Final = {message_type: rpc_type for rpc_type, (message_type, _) in _MESSAGES.items()}

_APPEND: Final = (
    b"\0\x89\xa4Addr%b\xa7Entries%b\xa2ID%b\xa6Leader%b\xb1LeaderCommitIndex%b"
    b"\xacPrevLogEntry%b\xabPrevLogTerm%b\xafProtocolVersion\x03\xa4Term%b"
)
_BEFORE_ENTRIES: Final = fields(rb"\x89", Addr=PEER_ID, Entries=b"")
_AFTER_ENTRIES: Final = fields(
    ID=PEER_ID,
    Leader=PEER_ID,
    LeaderCommitIndex=UINT,
    PrevLogEntry=UINT,
    PrevLogTerm=UINT,
    ProtocolVersion=rb"\x03",
    Term=UINT,
)


def encode_request(request: GoRequest, local_id: ServerID) -> bytes:
    """Encode ``request`` exactly as hashicorp/raft 1.7 does, with ``local_id`` as the sender.

    This sets ``encoded`` of new log entries. After an InstallSnapshot, the caller must send the
    snapshot.
    """
    if isinstance(request, AppendEntriesRequest):
        return _append_entries(request, local_id)
    us = local_id.encode()
    values = {"ProtocolVersion": PROTOCOL_VERSION, "ID": us, "Addr": us} | values_of(request)
    if isinstance(request, RequestVoteRequest):
        values["Candidate"] = request.candidate.encode()
    elif isinstance(request, InstallSnapshotRequest):
        values["Leader"] = request.leader.encode()
        values["Peers"] = encode_peers(request.configuration)
        values["Configuration"] = encode_configuration(request.configuration)
    rpc_type = _RPC_TYPES[type(request)]
    return bytes((rpc_type,)) + _MESSAGES[rpc_type][1].write(values)


def read_request(rpc_type: RPCType, reader: MsgpackReader) -> tuple[RPCHeader, Request]:
    """Decode and validate the struct after the type byte.

    Raises:
        MoreBytesNeeded: the struct is incomplete.
        MalformedMessage, FrameTooLarge: close the stream without a response, as Go does.

    """
    if rpc_type is RPCType.APPEND_ENTRIES and (usual := _read_usual_append(reader)):
        return usual
    message_type, struct = _MESSAGES[rpc_type]
    values = struct.read(reader)
    header = header_of(values)
    for name in ("Leader", "Candidate"):
        if name in values:  # Older peers state the sender only here.
            values[name] = ServerID(header.addr or text_of(values[name], name))
    if rpc_type is RPCType.INSTALL_SNAPSHOT:
        _check_size(values["Size"])
        values["Configuration"], values["ConfigurationIndex"] = _configuration_of(values)
    return header, message_of(message_type, values)


def _append_entries(request: AppendEntriesRequest, local_id: ServerID) -> bytes:
    us = pack_text(local_id)
    return _APPEND % (
        us,
        encode_entries(request.entries),
        us,
        us if request.leader == local_id else pack_text(request.leader),
        pack_uint(request.leader_commit_index),
        pack_uint(request.prev_log_index),
        pack_uint(request.prev_log_term),
        pack_uint(request.term),
    )


def _read_usual_append(reader: MsgpackReader) -> tuple[RPCHeader, Request] | None:
    """Decode an AppendEntries in its usual form (``wire.patterns``). Otherwise consume nothing."""
    head = _BEFORE_ENTRIES.match(reader.data, reader.position)
    if head is None:
        return None
    inner = MsgpackReader(reader.data, head.end(), reader.budget_end)
    inner.enter()
    entries = ENTRIES.read(inner)
    tail = _AFTER_ENTRIES.match(reader.data, inner.position, reader.budget_end)
    if tail is None:
        return None
    reader.position = tail.end()
    sender_id, _, commit_index, prev_index, prev_term, term = tail.groups()
    leader = ServerID(head[1].decode())
    return RPCHeader(PROTOCOL_VERSION, sender_id.decode(), leader), AppendEntriesRequest(
        term=uint_of(term),
        leader=leader,
        prev_log_index=uint_of(prev_index),
        prev_log_term=uint_of(prev_term),
        entries=entries,
        leader_commit_index=uint_of(commit_index),
    )


def _check_size(size: int) -> None:
    if size < 0:
        raise MalformedMessage(f"a snapshot of {size} bytes")
    if size > limits.MAX_SNAPSHOT_BYTES:
        raise FrameTooLarge(
            f"a snapshot of {size} bytes; at most {limits.MAX_SNAPSHOT_BYTES} are allowed"
        )


def _configuration_of(values: Values) -> tuple[Configuration, Index]:
    """Return a snapshot's configuration and the index of that configuration.

    Version 0 contains only the addresses of the voters. For unknown versions, which
    ``check_snapshot_version`` rejects, the result is empty.
    """
    version = values["SnapshotVersion"]
    if version == 0:
        return decode_peers(values["Peers"] or b""), values["LastLogIndex"]
    if version == 1:
        return decode_configuration(values["Configuration"] or b""), values["ConfigurationIndex"]
    return Configuration(), NO_INDEX
