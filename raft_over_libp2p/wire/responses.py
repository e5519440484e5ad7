"""Encode and decode responses: an error text, which is empty on success, and a struct or nil.

Every field of Go must be written. Go decodes all responses of a peer into the same struct, so a missing
field would keep the value of the previous response.
"""

from typing import Final

from raft_over_libp2p.core.messages import (
    AppendEntriesRequest,
    AppendEntriesResponse,
    ErrorResponse,
    GoResponse,
    InstallSnapshotRequest,
    InstallSnapshotResponse,
    Request,
    RequestPreVoteRequest,
    RequestPreVoteResponse,
    RequestVoteRequest,
    RequestVoteResponse,
    Response,
    TimeoutNowRequest,
    TimeoutNowResponse,
)
from raft_over_libp2p.types import ServerID
from raft_over_libp2p.wire import schema
from raft_over_libp2p.wire.header import PROTOCOL_VERSION
from raft_over_libp2p.wire.msgpack_reader import MsgpackReader
from raft_over_libp2p.wire.msgpack_writer import NIL, pack_bool, pack_text, pack_uint
from raft_over_libp2p.wire.patterns import BOOL, PEER_ID, UINT, fields, uint_of
from raft_over_libp2p.wire.schema import GoStruct, Values, message_of, values_of

_TYPES: Final[dict[type[Request], tuple[type[GoResponse], GoStruct]]] = {
    AppendEntriesRequest: (AppendEntriesResponse, schema.APPEND_ENTRIES_RESPONSE),
    RequestVoteRequest: (RequestVoteResponse, schema.REQUEST_VOTE_RESPONSE),
    RequestPreVoteRequest: (RequestPreVoteResponse, schema.REQUEST_PRE_VOTE_RESPONSE),
    InstallSnapshotRequest: (InstallSnapshotResponse, schema.INSTALL_SNAPSHOT_RESPONSE),
    TimeoutNowRequest: (TimeoutNowResponse, schema.TIMEOUT_NOW_RESPONSE),
}
"""The type and the struct of the response to each request."""
_STRUCTS: Final = dict(_TYPES.values())
_APPENDED: Final = (
    b"\xa0\x87\xa4Addr%b\xa2ID%b\xa7LastLog%b\xaeNoRetryBackoff%b"
    b"\xafProtocolVersion\x03\xa7Success%b\xa4Term%b"
)
_USUAL_APPENDED: Final = fields(
    rb"\xa0\x87",
    Addr=PEER_ID,
    ID=PEER_ID,
    LastLog=UINT,
    NoRetryBackoff=BOOL,
    ProtocolVersion=rb"\x03",
    Success=BOOL,
    Term=UINT,
)


def encode_response(response: GoResponse, local_id: ServerID, *, error: str = "") -> bytes:
    """Encode ``response``, with ``local_id`` as the sender.

    ``error`` is the error text of a response that also has a struct, such as Go's InstallSnapshot.
    An :class:`ErrorResponse` has its own text and no struct. Do not pass ``error`` with a
    successful response, because Go's pipeline ignores the text and reads the struct.
    """
    if isinstance(response, AppendEntriesResponse) and not (error or response.is_loading):
        sender = pack_text(local_id)
        return _APPENDED % (
            sender,
            sender,
            pack_uint(response.last_log),
            pack_bool(response.no_retry_backoff),
            pack_bool(response.success),
            pack_uint(response.term),
        )
    if isinstance(response, ErrorResponse):
        return pack_text(response.error) + NIL
    if isinstance(response, InstallSnapshotResponse | TimeoutNowResponse):
        header: Values = {"ProtocolVersion": 0, "ID": None, "Addr": None}  # as Go does
    else:
        us = local_id.encode()
        header = {"ProtocolVersion": PROTOCOL_VERSION, "ID": us, "Addr": us}
        header["Peers"] = None  # Go writes RequestVoteResponse.Peers only for versions below 2.
    return pack_text(error) + _STRUCTS[type(response)].write(header | values_of(response))


def read_response(request_type: type[Request], reader: MsgpackReader) -> Response:
    """Decode the response to a request of that type. With an error text it is an ErrorResponse.

    The header is ignored, because not all responses have one.

    Raises:
        MoreBytesNeeded: the response is incomplete.
        MalformedMessage, FrameTooLarge: reset the stream; the outcome of the call is unknown.

    """
    if request_type is AppendEntriesRequest and (
        usual := _USUAL_APPENDED.match(reader.data, reader.position)
    ):
        reader.position = usual.end()
        _, _, last_log, no_retry_backoff, success, term = usual.groups()
        return AppendEntriesResponse(
            term=uint_of(term),
            last_log=uint_of(last_log),
            success=bool(success),
            no_retry_backoff=bool(no_retry_backoff),
        )
    response_type, struct = _TYPES[request_type]
    error: bytes = schema.ERROR_TEXT.read(reader)
    values = struct.read(reader)
    if error:
        return ErrorResponse(error=error.decode(errors="replace"))
    return message_of(response_type, values)
