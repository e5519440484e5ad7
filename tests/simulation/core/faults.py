"""Faults that are seeded into the real core, to test that the checkers detect them.

A fault replaces a piece of one function's source. If the core changes and the function no longer
contains that piece, ``Fault.seeded`` raises ``LookupError``, and the fault must be adapted.
"""

import importlib
import inspect
import random
import textwrap
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field, replace
from types import FunctionType, MappingProxyType
from typing import Any

from tests.simulation.core.profile import Profile

_CORE = "raft_over_libp2p.core"
_NOTHING: Mapping[str, Any] = MappingProxyType({})


@dataclass(frozen=True, slots=True, kw_only=True)
class Fault:
    """A fault in ``where``, which is ``module:function`` or ``module:Class.method`` of ``package``."""

    name: str
    where: str
    old: str
    new: str
    caught_by: frozenset[str]
    """The checks that may be the first to detect the fault."""
    within_seeds: int = 150
    first_seed: int = 0
    """The first seed to try. It detected the fault when the fault was written."""
    world: Mapping[str, Any] = field(default_factory=dict)
    """Fixed fields of ``Profile``, which is random otherwise, so that few seeds are enough."""
    raft: Mapping[str, Any] = field(default_factory=dict)
    """Fixed fields of ``RaftConfig``."""
    is_judged: bool = False
    """Whether the naive specification judges the runs, too."""
    with_: tuple[Fault, ...] = field(default=(), kw_only=True)
    """Faults to seed together with this one, such as the removal of an assertion that would stop it."""
    package: str = _CORE

    def __str__(self) -> str:
        return self.name.replace(" ", "-")

    def profile(self, seed: int) -> Profile | None:
        """Return the profile of ``seed`` with the fixed fields of this fault; None if it has none."""
        if not self.world and not self.raft:
            return None
        drawn = Profile.draw(random.Random(seed))
        return replace(drawn, raft=replace(drawn.raft, **self.raft), **self.world)

    def function(self) -> FunctionType:
        """Return the function that the fault changes."""
        module_name, _, path = self.where.partition(":")
        module = importlib.import_module(f"{self.package}.{module_name}")
        original: Any = module
        for name in path.split("."):
            original = getattr(original, name, None)
        if original is None:
            raise LookupError(f"there is no {self.where} any more: write the fault anew")
        return inspect.unwrap(original)  # The code of a decorator is not that of the function.

    @contextmanager
    def seeded(self) -> Iterator[None]:
        """Seed the fault for the duration of a with block.

        Raises:
            LookupError: the function does not contain the text that the fault replaces.

        """
        original = self.function()
        source = textwrap.dedent(inspect.getsource(original))
        if source.count(self.old) != 1:
            message = f"{self.where} does not hold {self.old!r} exactly once: write the fault anew"
            raise LookupError(message)
        names: dict[str, FunctionType] = {}
        future = "from __future__ import annotations\n"
        exec(future + source.replace(self.old, self.new), original.__globals__, names)  # noqa: S102
        faulty = inspect.unwrap(names[original.__name__])
        # Replace only the code object, so that modules that imported the function have the fault, too.
        right = original.__code__
        with ExitStack() as others:
            for other in self.with_:
                others.enter_context(other.seeded())
            original.__code__ = faulty.__code__
            try:
                yield
            finally:
                original.__code__ = right


def fault_of(
    name: str,
    where: str,
    old: str,
    new: str,
    *caught_by: str,
    within_seeds: int = 150,
    first_seed: int = 0,
    world: Mapping[str, Any] = _NOTHING,
    raft: Mapping[str, Any] = _NOTHING,
    is_judged: bool = False,
    with_: tuple[Fault, ...] = (),
    package: str = _CORE,
) -> Fault:
    return Fault(
        name=name,
        where=where,
        old=old,
        new=new,
        caught_by=frozenset(caught_by),
        within_seeds=within_seeds,
        first_seed=first_seed,
        world=world,
        raft=raft,
        is_judged=is_judged,
        with_=with_,
        package=package,
    )


FAULTS = (
    # The five faults that every simulator of Raft must detect.
    fault_of(
        "a vote is not stored",
        "state:State.vote_for",
        "self.writes.owe_hard_state(is_new_term=False)",
        "pass",
        "vote is durable",
        "one vote a term",
    ),
    fault_of(
        "an older term is committed by counting",
        "leader:Leader.advance_commit",
        " or index < self.term_start",
        "",
        "commitment of own term only",
    ),
    fault_of(
        "a reply leaves before its write",
        "state:State._reply_when",
        "if write <= self.writes.persisted_write and upto <= self.log.durable_index:",
        "if True:",
        "acknowledged is durable",
        "stated term is durable",
        "vote is durable",
    ),
    fault_of(
        "votes are counted twice",
        "election:Candidate._count",
        "len(self._granted.intersection(voters)) >= majority",
        "2 * len(self._granted.intersection(voters)) > majority",
        "election by majority",
        "election safety",
    ),
    fault_of(
        "matching entries are truncated",
        "follower:_new_entries",
        "log.term(entry.index) != entry.term",
        "entry.index > state.commit_index",
        "no truncation of matching entries",
        "no truncation of what is committed",
    ),
    # Faults that are known from implementations of Raft.
    fault_of(
        "an answer does not wait for the new term",
        "state:State.enter_term",
        "self.writes.owe_hard_state(is_new_term=True)",
        "self.writes.owe_hard_state(is_new_term=False)",
        "stated term is durable",
    ),
    fault_of(
        "the leader counts itself before its sync",
        "leader:Leader.advance_commit",
        "matches.append(state.log.durable_index)",
        "matches.append(state.log.last_index)",
        "commitment by majority",
    ),
    fault_of(
        "a vote without a look at the log",
        "state:State.is_up_to_date",
        "return (last_term, last_index) >= (self.log.last_term, self.log.last_index)",
        "return True",
        "vote only for the up to date",
        "leader completeness",
        first_seed=1,
    ),
    fault_of(
        "logs are compared by length only",
        "state:State.is_up_to_date",
        "return (last_term, last_index) >= (self.log.last_term, self.log.last_index)",
        "return last_index >= self.log.last_index",
        "vote only for the up to date",
        "leader completeness",
        world={"voters": 5, "partition_every_s": 1.0, "crash_every_s": 1.0, "client_every_s": 0.02},
    ),
    fault_of(
        "the previous term is not checked",
        "follower:_has_previous",
        "state.log.term(prev) == prev_term",
        "state.log.term(prev) is not None",
        "log matching",
        "acknowledged is durable",
    ),
    fault_of(
        "the sent commit index is not capped",
        "replication:Replication._append",
        "commit_index = min(state.commit_index, Index(prev + len(entries)))",
        "commit_index = state.commit_index",
        "sent commit is covered",
    ),
    fault_of(
        "half is taken for a majority",
        "quorum:majority",
        "voters // 2 + 1",
        "(voters + 1) // 2 if voters % 2 == 0 else voters // 2",
        "election by majority",
        "election safety",
        "commitment by majority",
    ),
    fault_of(
        "an older term's entries are taken",
        "machine:Machine._answer_append",
        "request.term < state.term",
        "False",
        "messages",
        "the core never raises",
        "log matching",
        first_seed=1,
    ),
    fault_of(
        "two votes in a term",
        "voting:may_grant",
        "is_free = state.hard_state.vote == peer",
        "state.hard_state = type(state.hard_state)(state.term, None)\n        is_free = True",
        "one vote a term",
        "vote is durable",
    ),
    fault_of(
        "a vote is forgotten on restart",
        "state:State.__init__",
        "self.hard_state = initial.hard_state",
        "self.hard_state = replace(initial.hard_state, vote=None)",
        "one vote a term",
    ),
    fault_of(
        "a follower acknowledges its last index as the leader's",
        "replication:Replication.on_success",
        "Index(call.prev + call.length)",
        "self._state.log.last_index",
        "commitment by majority",
    ),
    fault_of(
        "match is taken from the hint",
        "leader:Leader.on_append_response",
        "    self._on_append_success(call)",
        "    call.prev = response.last_log\n        self._on_append_success(call)",
        "commitment by majority",
        "recovery",
    ),
    fault_of(
        "a batch that was truncated counts as durable",
        "log:Log.truncate",
        "written.last_index = min(written.last_index, self.last_index)",
        "pass",
        "durable is durable",
        "apply only what is durable",
        "acknowledged is durable",
        "commit within the log",
        "the core never raises",
        "apply only what is durable",
        first_seed=28,
        within_seeds=400,
    ),
    fault_of(
        "entries are acknowledged before their sync",
        "state:State.reply_acknowledging",
        "self._reply_when(call, response, self.writes.term_write, upto)",
        "self._reply_when(call, response, self.writes.term_write, NO_INDEX)",
        "acknowledged is durable",
    ),
    fault_of(
        "what is not durable here is applied",
        "machine:Machine._hand_out_committed",
        "min(state.commit_index, state.log.durable_index)",
        "state.commit_index",
        "apply only what is durable",
    ),
    fault_of(
        "a read before the term's first commit",
        "leader:Leader.register_read",
        "self._state.commit_index if is_known else None",
        "self._state.commit_index",
        "linearisable reads",
        within_seeds=400,
    ),
    fault_of(
        "a leader keeps its term on a higher one",
        "leader:Leader._counts",
        "self.newer_term = response.term",
        "pass",
        "recovery",
        first_seed=14,
    ),
    fault_of(
        "no entry of its own on election",
        "leader:Leader.begin_term",
        'self.append(LogType.NOOP, (b"",))',
        "pass",
        "recovery",
    ),
    fault_of(
        "a blank server refuses votes",
        "voting:_membership",
        "(state.is_quiet or state.is_blank)",
        "(state.is_quiet and not state.is_blank)",
        "recovery",
    ),
    fault_of(
        "a stranger is judged like a voter",
        "voting:standing",
        "return found",
        "return Standing.VOTER if found is Standing.IGNORED else found",
        "a stranger moves no term",
        "a removed server moves no term",
    ),
    fault_of(
        "a heartbeat's answer waits for the log",
        "follower:answer_append",
        "state.reply_stating_term(",
        "(lambda *reply: state.reply_acknowledging(*reply, state.log.last_index))(",
        "heartbeats are answered at once",
    ),
)

# Only directed scenarios reach these two faults: otherwise, a leader without a majority steps down
# before another one can be elected.
EARLY_ANSWER_CONFIRMS_A_READ = fault_of(
    "a read is confirmed by an answer sent before it",
    "leader:Leader.on_heartbeat_response",
    "call.newest_read",
    "self.reads.newest",
    "linearisable reads",
)
NONVOTER_CONFIRMS_A_READ = fault_of(
    "a nonvoter confirms a read",
    "leader:Leader._confirm_reads",
    "for peer in self.voters]",
    "for peer in self.peers.values()]\n"
    "    acknowledged = sorted(acknowledged)[-len(self.voters) :]",
    "linearisable reads",
)

# Only a transcript in tests/simulation/transcripts reaches this fault.
READ_JOINS_AN_OPEN_REQUEST = fault_of(
    "a read joins a request that is under way",
    "reads:FollowerReads.register",
    "self._waiting.append(token)",
    "(self._asked.tokens if self._asked else self._waiting).append(token)",
    "linearisable reads",
)

# Random runs need several hundred seeds to reach this fault.
TRUNCATED_IS_ACKNOWLEDGED = fault_of(
    "an acknowledgement of truncated entries stands",
    "writes:HeldReplies.truncated",
    "held.upto >= first_removed",
    "False",
    "acknowledged is durable",
    "messages",
)
