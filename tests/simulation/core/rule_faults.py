"""Faults that break the rules for mixed clusters, and further faults of the core.

``mutants.py`` lists them by number.
"""

from tests.simulation.core.faults import fault_of

STRANGER_LEADS = fault_of(
    "a server that is no member may lead at any time",
    "follower:leader_refusal",
    "state.is_blank or has_our_vote",
    "True or has_our_vote",
    "a stranger moves no term",
    first_seed=42,
)
SECOND_LEADER = fault_of(
    "a second leader of a term is followed",
    "machine:Machine._accept_leader",
    "state.term_leader is not None",
    "False",
    "election safety",
    "commitment",
    "leader completeness",
    with_=(STRANGER_LEADS,),
)

RULE_FAULTS = (
    fault_of(
        "a term is not stored",
        "state:State.enter_term",
        "self.writes.owe_hard_state(is_new_term=True)",
        "pass",
        "stated term is durable",
        "vote is durable",
        "one vote a term",
    ),
    fault_of(
        "a duplicate is acknowledged from memory",
        "follower:_take_entries",
        "_success(state, last_log), upto)",
        "_success(state, last_log), upto if new else NO_INDEX)",
        "acknowledged is durable",
    ),
    fault_of(
        "a part of a batch is acknowledged as the whole",
        "follower:_take_entries",
        "_success(state, last_log), upto)",
        "_success(state, last_log), min(upto, Index(prev + 1)))",
        "acknowledged is durable",
    ),
    fault_of(
        "the commit index of a rejected append is taken",
        "follower:_take_entries",
        "hint = log.last_with_term_at_most(request.prev_log_term, prev)",
        "state.commit_to(max(state.commit_index, min(request.leader_commit_index, log.last_index)))\n"
        "        hint = log.last_with_term_at_most(request.prev_log_term, prev)",
        "commitment",
    ),
    fault_of(
        "a commit index beyond the entries that came with it",
        "follower:_take_entries",
        "min(request.leader_commit_index, upto)",
        "min(request.leader_commit_index, log.last_index)",
        "commitment",
    ),
    fault_of(
        "a vote is taken back on stepping down",
        "machine:Machine._become_follower",
        "self._leader = None\n",
        "self._leader = None\n    state.hard_state = type(state.hard_state)(state.term)\n",
        "one vote a term",
        "vote is durable",
    ),
    fault_of(
        "a vote of an older term counts",
        "election:Candidate.on_response",
        "response.granted and response.term == asked",
        "response.granted",
        "election by majority",
        "election safety",
        raft={"pre_vote_disabled": True},
        with_=(
            fault_of("", "machine:Machine._campaign", "state.calls = {", "_ = {", ""),
            fault_of("", "machine:Machine._begin_election", "state.calls.clear()", "pass", ""),
        ),
    ),
    fault_of(
        "a follower names its last entry, and its leader takes that for the acknowledged one",
        "leader:Leader.on_append_response",
        "    self._on_append_success(call)",
        "    call.prev, call.length = response.last_log, 0\n        self._on_append_success(call)",
        "commitment by majority",
        with_=(
            fault_of(
                "",
                "follower:_take_entries",
                "_success(state, last_log)",
                "_success(state, log.last_index)",
                "",
            ),
        ),
    ),
    fault_of(
        "what a peer holds may become less",
        "replication:Replication.on_success",
        "if match <= self.match_index:",
        "if False:",
        "recovery",
        first_seed=17,
        world={"reset_every_s": 0.3, "slow_network": 0.1},
        raft={"max_inflight_appends": 4, "max_append_entries": 1},
    ),
    fault_of(
        "a pre-vote raises the term",
        "machine:Machine._answer_pre_vote",
        "self._state.rounds_refused = 0\n",
        "self._state.rounds_refused = 0\n"
        "    if request.term > self._state.term:\n"
        "        self._follow_term(request.term)\n",
        "naive pre-vote",
        "naive term",
        is_judged=True,
    ),
    fault_of(
        "a pre-vote is granted while a leader is heard",
        "voting:answer_pre_vote",
        "        and not has_leader\n        and request.term",
        "        and request.term",
        "naive pre-vote",
        is_judged=True,
        world={"voters": 3, "partition_every_s": 1.0, "pause_every_s": 1.5},
        raft={"pre_vote_disabled": False},
    ),
    fault_of(
        "an answer is taken for that to the oldest call",
        "machine:Machine._on_response",
        "state.calls.pop(event.call, None)",
        "state.calls.pop(next(iter(state.calls), event.call), None)",
        "commitment by majority",
        first_seed=1,
    ),
    fault_of(
        "a heartbeat changes the term beside the main loop",
        "machine:Machine._answer_append",
        "state = self._state\n",
        "state = self._state\n"
        "    if request.is_heartbeat and request.term > state.term:\n"
        "        state.enter_term(request.term, None)\n"
        "        state.leader = state.term_leader = peer\n"
        "        last_log = state.log.last_index\n"
        "        response = AppendEntriesResponse(term=state.term, last_log=last_log, success=True)\n"
        "        state.reply_stating_term(call, response)\n"
        "        return\n",
        "log matching",
        "election safety",
    ),
    fault_of(
        "a server added again is taken for who it was",
        "leader:Leader._use_configuration",
        "        if peer != state.id and (known is None or known.is_leaving):\n",
        "        if known is not None:\n"
        "            known.removal = None\n"
        "        if peer != self._state.id and known is None:\n",
        "recovery",
        with_=(
            fault_of(
                "",
                "leader:Leader._drop_removed_peers",
                "del self.peers[peer.id]",
                "pass",
                "",
            ),
            fault_of(
                "",
                "leader:Leader._on_append_refused",
                "self._start_over(peer, Index(last_log + 1))",
                "peer.back_off(str())",
                "",
            ),
        ),
    ),
    fault_of(
        "an answer to a call of an earlier term counts",
        "machine:Machine._become_follower",
        "state.calls.clear()",
        "pass",
        "commitment by majority",
        with_=(
            fault_of("", "machine:Machine._campaign", "state.calls = {", "_ = {", ""),
            fault_of("", "machine:Machine._begin_election", "state.calls.clear()", "pass", ""),
            fault_of("", "machine:Machine._become_leader", "state.calls.clear()", "pass", ""),
            fault_of(
                "",
                "leader:Leader._counts",
                "    if response.term < state.term:\n        return False\n",
                "",
                "",
            ),
            *(
                fault_of(
                    "",
                    f"machine:Machine.{handler}",
                    "call = state.calls.pop(event.call, None)\n",
                    "call = state.calls.pop(event.call, None)\n"
                    "    if isinstance(call, VoteCall) and call.candidate is not self._candidate:\n"
                    "        return\n"
                    "    if isinstance(call, AppendCall | HeartbeatCall) and not self._leader:\n"
                    "        return\n",
                    "",
                )
                for handler in ("_on_response", "_on_call_failed")
            ),
            fault_of(
                "",
                "leader:Leader.on_append_response",
                "peer = call.peer\n",
                "peer = call.peer = self.peers.get(call.peer.id, call.peer)\n",
                "",
            ),
        ),
    ),
    fault_of(
        "a leader whose disk was full goes on in its term",
        "machine:Machine.take_ready",
        "state, snapshots = self._state, self._snapshots\n",
        "state, snapshots = self._state, self._snapshots\n"
        "    if state.is_disk_full and self._leader is None and state.term_leader is None:\n"
        "        self._become_leader()\n",
        "log matching",
    ),
    STRANGER_LEADS,
    fault_of(
        "an impossible term or index is accepted",
        "follower:leader_refusal",
        "state.is_out_of_reach(term, last_index)",
        "False",
        "a stranger moves no term",
        "election safety",
        first_seed=39,
    ),
    fault_of(
        "an emptied founder elects itself",
        "election:may_campaign",
        "not _has_outdated_configuration(state)",
        "True",
        "leader completeness",
        "election safety",
        first_seed=245,
    ),
    fault_of(
        "how far to catch up is forgotten on restart",
        "state:State.__init__",
        "self.hard_state = initial.hard_state",
        "self.hard_state = replace(initial.hard_state, catch_up_to=None)",
        "leader completeness",
        "heartbeats are answered at once",
        first_seed=800,
    ),
    fault_of(
        "a restored snapshot covers what a later leader writes below it",
        "forks:_contradicts",
        "term > log.snapshot_term",
        "False",
        "acknowledged is durable",
        first_seed=616,
    ),
    fault_of(
        "a candidate of a newer configuration is refused",
        "voting:_membership",
        "if is_newer and (state.is_quiet or state.is_blank):",
        "if is_newer and state.is_blank:",
        "recovery",
    ),
    fault_of(
        "an older snapshot is refused",
        "snapshot_policy:SnapshotPolicy.answer",
        "        state.reply_acknowledging(call, self._success(), request.last_log_index)",
        "        response = InstallSnapshotResponse(term=state.term, success=False)\n"
        "        state.reply_stating_term(call, response)",
        "recovery",
    ),
    fault_of(
        "entries are sent beside a snapshot",
        "replication:Replication.send_snapshot",
        "self.is_installing = True\n",
        "self.is_installing = True\n    self.probe(Index(meta.index + 1))\n",
        "no entries beside a snapshot",
    ),
    fault_of(
        "a vote is given again without a look at the log",
        "voting:may_grant",
        "return is_free and ",
        "return is_free and state.hard_state.vote == peer or is_free and ",
        "vote only for the up to date",
        "naive vote",
        is_judged=True,
        world={"voters": 5, "duplicate": 0.3},
    ),
    fault_of(
        "a leader steps down before a higher term and keeps its own",
        "machine:Machine._end_leadership_if_due",
        "self._follow_term(leader.newer_term)",
        "self._become_follower()",
        "recovery",
    ),
    fault_of(
        "the transfer flag goes with every later round",
        "machine:Machine._on_election_timeout",
        "self._campaign()\n",
        "self._campaign(is_transfer=self._candidate is not None and self._candidate._is_transfer)\n",
        "the transfer flag is for one round",
    ),
)
