"""Changes pins only if they are still what the caller has read (``Consensus.log_if_unchanged``).

The log has no conditional entry, because Go peers could not apply one. So the leader checks the
condition, and appends an ordinary pin or unpin.

This module has the three checks, and ``pin_writes`` chooses among them:

- :func:`surely_unchanged` checks a single change that travels like any other pin, with the digest of the
  expected pin. It can only confirm the condition.
- :func:`commit_as_leader` has a majority confirm the leader before it compares, so it can also deny one.
- :func:`compare_and_send` compares on a follower, for a leader that cannot.

Invariants
----------
- The leader compares with the pinset at the end of its log, and appends in the same step
  (:func:`surely_unchanged`, ``OpLog.commit_chosen``). So if the entry is ever committed, the expected pin
  directly precedes it. A write that is still queued comes later in the log, and so it prevails.
- True means that the change is committed. False means that nothing was appended for it, and that the
  committed pin differed at some time during the call.

A Go leader, or a Python leader of an earlier release, checks nothing. Then the caller gets in sync,
compares with its own pinset, and writes at once. That overwrites a write which reached the leader
in between.
"""

import hashlib
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import compress
from typing import Annotated, Final, TypeAlias

import msgspec
import trio

from keys.peer_id import PeerID
from node.consensus.arguments import checked_pin
from node.consensus.forwarding import Forwarder, call_to_commit
from node.pinset.stored_state import look_up, look_up_here
from node.rpc.codecs import Codec
from node.rpc.limits import MAX_RPC_MESSAGE_BYTES
from node.rpc.methods import LOG_IF_UNCHANGED
from pinstate.listable import without_false_holders
from pinstate.log_op import LogOp, LogOpType, OpCodec
from pinstate.pin import Pin
from pinstate.pin_protobuf import decode_pin, encode_pin
from pinstate.state import PinState
from raft_over_libp2p.deadlines import time_left_s
from raft_over_libp2p.errors import (
    InconsistentState,
    NoState,
    NotLeader,
    OutcomeUnknown,
    ProposalRefused,
    RaftError,
    StorageError,
)
from raft_over_libp2p.oplog import OpLog
from raft_over_libp2p.types import LogEntry

MAX_REQUEST_CHANGES: Final = 64
"""The maximum number of changes in one request."""
MAX_REQUEST_BYTES: Final = MAX_RPC_MESSAGE_BYTES - 8 * 1024
"""Log entries in one request. The rest of the message is for its header and the digests."""

_MAX_SEARCHED_BYTES: Final = 16 * 1024 * 1024
"""Limits the search with which a leader checks that no unapplied log entry changes a request's CIDs.

The leader scans all unapplied entries once for each CID, and this is the largest total of scanned bytes.
The scan blocks the event loop, for a few milliseconds at this size. Above it, :func:`surely_unchanged`
returns False without a scan, which leaves the decision to a slower check."""
_OP_START: Final = LogOp.unpin(Pin()).encode()[:9]
"""The start of each operation that this release writes. Another entry may hide a CID from the search."""
_PIN_TYPES: Final = frozenset({LogOpType.PIN, LogOpType.UNPIN})

PinLog: TypeAlias = OpLog[PinState, LogOp]
_Request: TypeAlias = Annotated[
    list[tuple[bytes, bytes]], msgspec.Meta(max_length=MAX_REQUEST_CHANGES)
]
"""The argument of ``LogIfUnchanged``: expected digests with log entries. The reply is a list of booleans."""
LOG_CHANGES: Final = LOG_IF_UNCHANGED.with_codecs(
    Codec[_Request]("changes", msgspec.msgpack.encode, msgspec.msgpack.Decoder(_Request).decode),
    Codec[list[bool]]("reply", msgspec.msgpack.encode, msgspec.msgpack.Decoder(list[bool]).decode),
)


@dataclass(frozen=True, slots=True)
class Write:
    """An encoded change."""

    expected_digest: bytes
    op: LogOp
    entry: bytes

    def is_allowed_in(self, state: PinState) -> bool:
        return _digest(state.get(self.op.subject.cid)) == self.expected_digest


def surely_unchanged(
    oplog: PinLog,
    unapplied: Sequence[LogEntry],
    entries: Sequence[bytes],
    digests: Sequence[bytes],
) -> bool:
    """Tell whether the pins that ``entries`` change have ``digests`` after the ``unapplied`` entries.

    This is the leader's ``Judge``. It also returns False if the answer would take long: an unapplied entry
    may concern one of the pins, or the disk is slow.
    """
    ops = [LogOp.decode(entry) for entry in entries]
    cids = [op.subject.cid for op in ops if op.type in _PIN_TYPES]
    pending = b"".join([entry.data for entry in unapplied])
    if (
        len(set(cids)) < len(ops)
        or len(pending) * len(cids) > _MAX_SEARCHED_BYTES
        or not all(entry.data.startswith(_OP_START) for entry in unapplied)
        or any(cid in pending for cid in cids)
    ):
        return False
    try:
        state = _pinset_of(oplog)
        return look_up_here(state, cids) and [_digest(state.get(cid)) for cid in cids] == [*digests]
    except InconsistentState, StorageError, ValueError:
        return False


def _pinset_of(oplog: PinLog) -> PinState:
    """Return the applied pinset, which is the initial one at first. Raises ``InconsistentState``."""
    try:
        return oplog.log_head()
    except NoState:
        return oplog.local_state


async def serve_request(oplog: PinLog, argument: bytes, timeout_s: float) -> bytes:
    """Commit the request of a follower on the leader, and return the encoded reply."""
    request = LOG_CHANGES.argument.decode(argument)
    writes = [Write(digest, LogOp.decode(entry), entry) for digest, entry in request]
    cids = {w.op.subject.cid for w in writes if w.op.type in _PIN_TYPES}
    if len(cids) != len(writes):
        raise ValueError("the changes must be pins and unpins of different CIDs")
    return LOG_CHANGES.reply.encode(await commit_as_leader(oplog, writes, timeout_s))


def _digest(stored: Pin | None) -> bytes:
    return b"" if stored is None else hashlib.sha256(encode_pin(stored)).digest()


def write_of(expected: Pin | None, new: Pin | None) -> Write:
    """Encode a change. Raises ``ValueError`` if it is malformed."""
    for pin in (expected, new):
        if pin is not None:
            checked_pin(pin)
    subject = new or expected
    if subject is None or not subject.cid or (expected and expected.cid != subject.cid):
        raise ValueError("a change needs an expected pin, a new pin, or both with the same CID")
    if expected and new:  # A stored pin must not make a whole batch of moves fail.
        new = without_false_holders(new, expected)
    op = LogOp.unpin(subject) if new is None else LogOp.pin(new)
    stored = None if expected is None else decode_pin(encode_pin(expected), expected.cid)
    return Write(_digest(stored), op, OpCodec().encode(op))


def split(writes: Iterable[Write], most: int) -> Iterator[list[Write]]:
    """Divide ``writes`` into requests of up to ``most``, which fit into a message and name no CID twice."""
    part: dict[bytes, Write] = {}
    size_bytes = 0
    for write in writes:
        cid = write.op.subject.cid
        size_bytes += len(write.entry)
        is_full = len(part) == most or size_bytes > MAX_REQUEST_BYTES
        if part and (is_full or cid in part):
            yield list(part.values())
            part, size_bytes = {}, len(write.entry)
        part[cid] = write
    if part:
        yield list(part.values())


async def commit_as_leader(oplog: PinLog, writes: Sequence[Write], timeout_s: float) -> list[bool]:
    allowed: list[bool] = []

    def choose(state: PinState) -> list[LogOp]:
        allowed.extend(write.is_allowed_in(state) for write in writes)
        return [write.op for write in compress(writes, allowed)]

    await look_up(oplog.local_state, [write.op.subject.cid for write in writes])
    await oplog.commit_chosen(choose, timeout_s=timeout_s)
    return allowed


async def compare_and_send(
    oplog: PinLog, forwarder: Forwarder, writes: Sequence[Write], leader: PeerID, timeout_s: float
) -> list[bool]:
    """Check the conditions on this peer, for a ``leader`` that cannot."""
    deadline = trio.current_time() + timeout_s
    await oplog.raft.wait_for_sync(timeout_s=timeout_s)
    if oplog.raft.leader() != str(leader):
        raise NotLeader(oplog.raft.leader())
    try:
        state = _pinset_of(oplog)
    except InconsistentState as error:
        raise ProposalRefused(f"nothing was proposed: {error}") from error
    allowed = [write.is_allowed_in(state) for write in writes]
    errors: list[RaftError] = []

    async def send(op: LogOp) -> None:
        try:
            left_s = time_left_s(deadline)
            await forwarder.call(leader, call_to_commit(op), timeout_s=left_s)
        except RaftError as error:
            errors.append(error)

    async with trio.open_nursery() as nursery:
        for write in compress(writes, allowed):
            nursery.start_soon(send, write.op)
    if not errors:
        return allowed
    if len(errors) < sum(allowed) or any(isinstance(error, OutcomeUnknown) for error in errors):
        raise partly_done(errors[0]) from errors[0]
    raise errors[0]


def partly_done(error: RaftError) -> OutcomeUnknown:
    return OutcomeUnknown(f"some of the changes may be applied; one failed: {error}")
