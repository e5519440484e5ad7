"""The patterns for usual messages decode exactly what the general reader does."""

import re
from collections.abc import Callable, Iterator

import pytest

from raft_over_libp2p.core.messages import AppendEntriesRequest, AppendEntriesResponse
from raft_over_libp2p.errors import RemoteProtocolError
from raft_over_libp2p.types import LogEntry, ServerID
from raft_over_libp2p.wire import log_entry, requests, responses
from raft_over_libp2p.wire.header import RPCType
from raft_over_libp2p.wire.msgpack_reader import MoreBytesNeeded, MsgpackReader
from raft_over_libp2p.wire.schema import GoStruct

US = ServerID("12D3KooWAakVbvz4AW6iP8ALNsVWQ1Uyx6SWcHJxjXCf5Nwc3PdW")
ENTRIES = (
    LogEntry(256, 128, data=b"a"),
    LogEntry(2**32, 2**16, data=bytes(32), extensions=bytes(32)),
)
REQUEST = AppendEntriesRequest(
    term=9, leader=US, prev_log_index=255, prev_log_term=8, entries=ENTRIES, leader_commit_index=7
)
RESPONSE = AppendEntriesResponse(term=9, last_log=70_000, success=True)

Decode = Callable[[MsgpackReader], object]


def request_of(reader: MsgpackReader) -> object:
    header, request = requests.read_request(RPCType.APPEND_ENTRIES, reader)
    return header, request, [entry.encoded for entry in request.entries or ()]


def response_of(reader: MsgpackReader) -> object:
    return responses.read_response(AppendEntriesRequest, reader)


pytestmark = pytest.mark.parametrize(
    ("decode", "data"),
    [
        (request_of, requests.encode_request(REQUEST, US)[1:]),
        (response_of, responses.encode_response(RESPONSE, US)),
    ],
    ids=["request", "response"],
)


def outcomes(decode: Decode, data: bytes) -> Iterator[object]:
    """Decode ``data`` with each bit flipped, and cut at each byte."""
    for at, byte in enumerate(data):
        flipped = [data[:at] + bytes([byte ^ 1 << bit]) + data[at + 1 :] for bit in range(8)]
        for reader in map(MsgpackReader, [data[:at], *flipped]):
            try:
                yield decode(reader), reader.position
            except (MoreBytesNeeded, RemoteProtocolError) as error:
                yield type(error)


@pytest.mark.slow
def test_patterns_agree_with_the_reader_on_damaged_messages(
    decode: Decode, data: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    with_patterns = list(outcomes(decode, data))
    nothing = re.compile(b"(?!)")
    monkeypatch.setattr(log_entry, "_BEFORE_DATA", nothing)
    monkeypatch.setattr(requests, "_BEFORE_ENTRIES", nothing)
    monkeypatch.setattr(responses, "_USUAL_APPENDED", nothing)

    assert list(outcomes(decode, data)) == with_patterns


def test_usual_message_does_not_need_the_general_reader(
    decode: Decode, data: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delattr(GoStruct, "read")

    decode(MsgpackReader(data))
