"""The transport of a driver, with a check of each peer before the first message.

Invariant: since its own start, this server has greeted every peer whose requests it passes to the core or
to which it sends one. A folder changes only while its server is stopped. So of any two servers, the one
that started later has compared the folders that both use now.

Requests wait while their peer is greeted. After that, the check of a message is one lookup in a set.
"""

import itertools
from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, TypeAlias

import trio

from raft_over_libp2p import limits
from raft_over_libp2p.core.events import (
    CallFailed,
    Event,
    PeerConnected,
    RequestReceived,
    ResponseReceived,
)
from raft_over_libp2p.core.messages import (
    AppendEntriesRequest,
    ErrorResponse,
    ForwardRequest,
    Greeting,
    Request,
    RequestPreVoteRequest,
    RequestVoteRequest,
)
from raft_over_libp2p.core.ready import Call, Output, Reply
from raft_over_libp2p.gate.first_members import ask_for_first_entry
from raft_over_libp2p.gate.standing import Standing
from raft_over_libp2p.transport.interface import Deliver, Link, SnapshotExchange, Transport
from raft_over_libp2p.types import CallID, ServerID

_FIRST_CALL: Final = -(2**62)
"""Greetings count down from here. The core's calls are positive, and the forwarder's begin at -1."""
_VOTES: Final = frozenset({RequestVoteRequest, RequestPreVoteRequest})

_Held: TypeAlias = RequestReceived | Call


@dataclass(slots=True)
class _Visit:
    """The greeting of one peer, and the requests that wait for it."""

    is_member: bool
    held: list[_Held] = field(default_factory=list)
    ended: trio.Event = field(default_factory=trio.Event)


class Gate:
    """Wraps ``transport``, and passes on only what ``standing`` allows."""

    def __init__(
        self, transport: Transport, standing: Standing, drop_snapshot: Callable[[CallID], None]
    ) -> None:
        self._transport = transport
        self._carries_greetings = hasattr(transport, "greeting_key")
        self._standing = standing
        self._drop_snapshot = drop_snapshot
        self._deliver: Deliver = lambda _event: None
        self._nursery: trio.Nursery | None = None
        self._members: Collection[ServerID] = ()
        self._open: set[ServerID] = set()
        self._visits: dict[ServerID, _Visit] = {}
        self._held_bytes: Counter[bool] = Counter()
        """The size of the waiting requests of members (True), and of other peers (False)."""
        self._numbers = itertools.count(_FIRST_CALL, -1)
        self._outcomes: dict[CallID, trio.MemorySendChannel[ResponseReceived | CallFailed]] = {}
        self._has_greeted_stranger = False
        self._news = trio.Event()

    async def run(
        self,
        deliver: Deliver,
        snapshots: SnapshotExchange | None = None,
        *,
        task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Run the transport until cancelled. Raises ``StateLost`` or ``DurabilityLost``."""
        self._deliver = deliver
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            try:
                await nursery.start(self._transport.run, self._receive, snapshots)
                task_status.started()
                await self._keep_agreeing()
            finally:
                self._nursery = None

    def send(self, outputs: Sequence[Output]) -> None:
        self._transport.send(
            [output for output in outputs if isinstance(output, Reply) or self._passes(output)]
        )

    def set_members(self, members: Collection[ServerID]) -> None:
        self._members = members
        self._standing.set_members(members)
        self._transport.set_members(members)
        self.look_again()

    def links(self) -> Mapping[ServerID, Link]:
        return self._transport.links()

    def look_again(self) -> None:
        """Compare the IDs soon, because the role, the members or a greeting changed."""
        self._news.set()

    async def greet(self, peer: ServerID) -> Greeting | None:
        """Return a new greeting of ``peer``, or None if it is a Go peer or cannot be reached."""
        before = self._standing.greetings.get(peer)
        if self._nursery is not None:
            await self._visit(self._nursery, peer).ended.wait()
        latest = self._standing.greetings.get(peer)
        return None if latest is before else latest

    def _receive(self, event: Event) -> None:
        if isinstance(event, RequestReceived):
            if isinstance(event.request, Greeting):
                self._hear(event.peer, event.request)
                response = self._standing.greeting_for(event.peer, event.request)
                self._transport.send([Reply(event.call, response)])
                return
            if not self._passes(event):
                return
        elif isinstance(event, (ResponseReceived, CallFailed)):
            if event.call <= _FIRST_CALL:
                self._outcomes.pop(event.call).send_nowait(event)
                return
        elif isinstance(event, PeerConnected):
            self._on_connected(event.peer)
        self._deliver(event)

    def _on_connected(self, peer: ServerID) -> None:
        """Greet a member that may have restarted: without a log, it does not know whom to greet."""
        if self._nursery is not None and (
            peer in self._standing.greetings or peer not in self._open
        ):
            self._visit(self._nursery, peer)

    def _passes(self, message: _Held) -> bool:
        """Return whether ``message`` needs no check. Otherwise keep it until its peer was greeted."""
        if message.peer in self._open and (
            type(message.request) not in _VOTES or self._standing.votes_freely
        ):
            return True
        if self._nursery is not None:
            visit = self._visit(self._nursery, message.peer)
            if self._held_bytes[visit.is_member] > limits.MAX_BYTES_AWAITING_GREETING:
                self._refuse(message, "too many requests wait for a greeting")
            else:
                self._held_bytes[visit.is_member] += _size_bytes(message.request)
                visit.held.append(message)
        return False

    def _refuse(self, message: _Held, why: str) -> None:
        if isinstance(message, Call):
            self._deliver(CallFailed(message.call, why, is_unsent=True))
        else:
            self._drop_snapshot(message.call)
            self._transport.send([Reply(message.call, ErrorResponse(error=why))])

    # -- greeting one peer

    def _visit(self, nursery: trio.Nursery, peer: ServerID) -> _Visit:
        if peer not in self._visits:
            self._visits[peer] = _Visit(peer in self._members)
            nursery.start_soon(self._greet_and_check, peer, self._visits[peer])
        return self._visits[peer]

    async def _greet_and_check(self, peer: ServerID, visit: _Visit) -> None:
        standing = self._standing
        try:
            failure = await self._exchange(peer)
            was_admitted = standing.is_admitted
            while visit.held:
                message = visit.held.pop(0)
                await self._check(message, failure)
                self._held_bytes[visit.is_member] -= _size_bytes(message.request)
            if not failure and standing.allows_all(peer):
                self._open.add(peer)
            if standing.is_admitted != was_admitted:
                self.look_again()
        finally:
            del self._visits[peer]
            self._has_greeted_stranger |= not visit.is_member
            visit.ended.set()

    async def _check(self, message: _Held, failure: str) -> None:
        standing = self._standing
        check = standing.check_outbound if isinstance(message, Call) else standing.check_inbound
        if why := failure or await check(message.peer, message.request):
            self._refuse(message, why)
        elif isinstance(message, Call):
            self._transport.send([message])
        elif standing.is_unproven(message.peer) and (reply := ask_for_first_entry(message.request)):
            self._transport.send([Reply(message.call, reply)])
        else:
            self._deliver(message)

    async def _exchange(self, peer: ServerID) -> str:
        """Exchange greetings with ``peer``. Return why that failed, or an empty text."""
        before = self._standing.greetings.get(peer)
        if self._carries_greetings:
            call = CallID(next(self._numbers))
            self._outcomes[call], outcomes = trio.open_memory_channel[
                ResponseReceived | CallFailed
            ](1)
            self._transport.send([Call(call, peer, self._standing.greeting_for(peer))])
            outcome = await outcomes.receive()
            if isinstance(outcome, CallFailed):
                if not outcome.is_unsupported:
                    return outcome.reason or "the peer did not answer the greeting"
            elif isinstance(outcome.response, Greeting):
                self._hear(peer, outcome.response)
        # A starting peer may have greeted us during the call, and that greeting must stay.
        if self._standing.greetings.get(peer) is before:
            self._hear(peer, None)
        return ""

    def _hear(self, peer: ServerID, greeting: Greeting | None) -> None:
        if greeting != self._standing.greetings.get(peer):
            self.look_again()
        self._standing.hear(peer, greeting)
        if self._standing.mismatch(peer):
            self._open.discard(peer)

    # -- all members

    async def _keep_agreeing(self) -> None:
        """Greet the members ahead of their first requests, and until all have the same ID."""
        standing = self._standing
        while self._nursery is not None:
            self._news = trio.Event()
            await standing.agree()
            self._open = set(filter(standing.allows_all, self._open))
            for peer, link in self.links().items():
                is_closed = standing.is_admitted and peer not in self._open
                if link.is_connected and (is_closed or standing.is_greeting_due(peer)):
                    self._visit(self._nursery, peer)
            with trio.move_on_after(limits.GREETING_INTERVAL_S):
                await self._news.wait()
            if self._has_greeted_stranger:
                self._has_greeted_stranger = False
                # This makes the transport close its idle streams to peers that are no members.
                self._transport.set_members(self._members)


def _size_bytes(request: Request) -> int:
    """Return about how much memory ``request`` needs."""
    if isinstance(request, AppendEntriesRequest):
        return limits.KIB + sum(entry.size for entry in request.entries or ())
    return limits.KIB + (sum(map(len, request.data)) if isinstance(request, ForwardRequest) else 0)
