"""The bytes of a greeting."""

from dataclasses import astuple, replace

import pytest

from raft_over_libp2p.core.messages import Greeting
from raft_over_libp2p.errors import RemoteProtocolError
from raft_over_libp2p.types import LogPosition
from raft_over_libp2p.wire.greeting import (
    GreetingRequestReader,
    GreetingResponseReader,
    encode_greeting,
)

GREETING = Greeting(
    cluster_id="ab" * 16,
    lists_you=True,
    first_members="cd",
    first_state="9-ef",
    uptime_s=1.5,
    log_end=LogPosition(2, 7),
)
LINE = (
    b'{"cluster_id":"abababababababababababababababab","is_settled":false,"is_founder":false,'
    b'"has_lost_state":false,"lists_you":true,"lists_only_you":false,"counts_your_vote":false,'
    b'"first_members":"cd","first_state":"9-ef","uptime_s":1.5,"log_end":{"term":2,"index":7},'
    b'"takes_you_as_new":false,"last_entry":null}\n'
)


def test_greeting_is_one_line_that_may_arrive_in_pieces() -> None:
    reader = GreetingResponseReader()
    reader.expect(GREETING)

    decoded = [each.response for byte in LINE for each in reader.feed(bytes([byte]))]

    assert LINE == encode_greeting(GREETING, "a")
    assert [astuple(GREETING)] == list(map(astuple, decoded))


def test_greeting_of_0_3_does_not_tell_its_first_members() -> None:
    (decoded,) = GreetingRequestReader().feed(LINE.replace(b'"first_members":"cd",', b""))

    assert replace(GREETING, first_members=None) == decoded.request


def test_keys_of_a_later_release_are_ignored() -> None:
    decoded = GreetingRequestReader().feed(b'{"later": [1]}\n' + LINE)

    assert [Greeting(), GREETING] == [each.request for each in decoded]


@pytest.mark.parametrize(
    "data",
    [
        b"\n",
        b'{"cluster_id": "\xff"}\n',
        b'{"cluster_id": "\\u001b[2J"}\n',
        b'{"log_end": {"term": -1, "index": 1}}\n',
        b'{"last_entry": {"term": 1, "index": -1}}\n',
        pytest.param(b'{"x":' + b"[" * 1010 + b"\n", id="deep"),
        pytest.param(b" " * 1024, id="long"),
    ],
)
def test_invalid_greeting_ends_the_stream(data: bytes) -> None:
    with pytest.raises(RemoteProtocolError):
        GreetingRequestReader().feed(data)
