"""The protocol with which the founders of a cluster ask each other how far they are.

::

    request   one byte
    response  stage:8, SHA2-256 of the first configuration
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from enum import IntEnum
from typing import Final

import trio

from raft_over_libp2p.limits import ASK_FOUNDER_S
from raft_over_libp2p.transport.streams import (
    HostAdapter,
    NotServed,
    PeerUnreachable,
    RaftStream,
    StreamBroken,
)
from raft_over_libp2p.types import ServerID

PROTOCOL_ID: Final = "/raft-over-libp2p/1.0.0/founders"

_RESPONSE_BYTES: Final = 33


class Stage(IntEnum):
    """How far a server is. The numbers are part of the protocol."""

    BLANK = 0
    BOOTSTRAPPED = 1
    """It has only the first configuration."""
    ACTIVE = 2
    """It has taken part in an election, or has further entries."""


@dataclass(frozen=True, slots=True)
class FounderReport:
    stage: Stage
    digest: bytes


@contextmanager
def answer_founders(host: HostAdapter, report: Callable[[], FounderReport]) -> Iterator[None]:
    """Send ``report()`` to each peer that asks, until the block ends."""

    async def answer(stream: RaftStream) -> None:
        own = report()
        with suppress(StreamBroken):
            await stream.write(bytes([own.stage]) + own.digest, ASK_FOUNDER_S)
        await stream.close()

    with host.serving(answer, PROTOCOL_ID):
        yield


async def ask_founder(host: HostAdapter, peer: ServerID) -> FounderReport | str:
    """Return the report of ``peer``, or why there is none."""
    try:
        stream = await host.open_stream(peer, ASK_FOUNDER_S, PROTOCOL_ID)
    except PeerUnreachable as error:
        # A server without a log makes no other call that would detect a dead connection.
        if not isinstance(error, NotServed):
            await host.close_dead_connections(peer, ASK_FOUNDER_S)
        return str(error)
    data = b""
    try:
        await stream.write(b"?", ASK_FOUNDER_S)
        with trio.move_on_after(ASK_FOUNDER_S):
            while len(data) < _RESPONSE_BYTES and (more := await stream.read()):
                data += more
    except StreamBroken as error:
        return str(error)
    finally:
        await stream.close()
    if len(data) != _RESPONSE_BYTES or data[0] > Stage.ACTIVE:
        return "no valid response"
    return FounderReport(Stage(data[0]), data[1:])
