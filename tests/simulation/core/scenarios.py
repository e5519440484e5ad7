"""Counterexamples from the Raft papers and the mixed-cluster rules, one function each.

``test_scenarios`` and ``test_change_scenarios`` check the outcomes. ``mutants`` runs the functions
with faults in the core.
"""

from raft_over_libp2p.core.membership_change import ChangeKind
from raft_over_libp2p.core.ready import Role
from tests.simulation.core.directed import Directed
from tests.simulation.core.server import Server


def _other_leader(stage: Directed, but: Server) -> Server:
    others = [s for s in stage.world.everyone if s is not but and s.machine is not None]
    stage.wait_for(lambda: any(s.role is Role.LEADER for s in others), "another leader")
    return next(server for server in others if server.role is Role.LEADER)


def late_answer() -> Directed:
    """A new leader commits while the old one is paused. The old leader then gets a read, and later
    a response to an earlier heartbeat.
    """
    stage = Directed(3)
    s1 = stage.elect(1)
    stage.run_for(0.5)
    stage.slow(2, 1, 3.0)
    stage.run_for(0.3)
    s1.pause()
    paused_at = stage.world.now
    stage.cut({1}, {3})
    stage.cut_one_way(1, 2)
    leader = _other_leader(stage, s1)
    stage.write(leader)
    stage.run_for(paused_at + 2.6 - stage.world.now)
    s1.resume()
    assert s1.role is Role.LEADER
    stage.world.workload.read(s1)
    stage.run_for(2.0)
    return stage


def nonvoter_with_an_old_leader() -> Directed:
    """A new leader commits while the old one is paused. The old leader then gets a read, but
    reaches only a nonvoter.
    """
    stage = Directed(3, nonvoters=1)
    s1 = stage.elect(1)
    stage.run_for(0.5)
    s1.pause()
    stage.cut({1, 4}, {2, 3})
    leader = _other_leader(stage, s1)
    stage.write(leader)
    stage.run_for(0.1)
    s1.resume()
    assert s1.role is Role.LEADER
    stage.world.workload.read(s1)
    stage.run_for(2.0)
    return stage


def truncated_before_its_sync() -> Directed:
    """A follower's disk stalls on an entry. A new leader overwrites the entry before the disk resumes."""
    stage = Directed(5)
    s1, s2 = stage.elect(1), stage.server(2)
    stage.run_for(0.5)
    old_term = s1.hard_state.term
    stage.hold_disk(s2)
    stage.cut({1}, {3, 4, 5})
    stage.write(s1)
    index = len(s1.log)
    stage.wait_for(lambda: len(s2.log) == index, "s2 to take the entry in")
    _other_leader(stage, s1)
    stage.wait_for(lambda: s2.log[index - 1].term > old_term, "s2 to take in another entry there")
    stage.release_disk(s2)
    stage.run_for(0.1)
    return stage


def four_servers() -> Directed:
    """Ongaro 2015: a new leader begins a change, and two servers hold an older, uncommitted change."""
    stage = Directed(4, spares=1)
    s1 = stage.elect(1)
    stage.run_for(0.5)
    # s1 adds s5. Only s1 and s5 hold this entry.
    stage.cut({1, 5}, {2, 3, 4})
    assert stage.change(s1, ChangeKind.ADD_VOTER, 5)
    added = len(s1.log)
    stage.wait_for(lambda: stage.server(5).log.holds(added, s1.log[-1].term), "s5 to be caught up")
    # s3 and s4 elect s2. It tries to remove s1 before it has committed an entry of its own term.
    s2 = stage.elect_at_once(2)
    assert not stage.change(s2, ChangeKind.REMOVE_SERVER, 1)
    return stage


def crashes_with_its_own_removal() -> Directed:
    """A leader of two servers appends its own removal, and crashes before the follower has the entry."""
    stage = Directed(2)
    s1 = stage.elect(1)
    stage.run_for(0.5)
    stage.cut({1}, {2})
    assert stage.change(s1, ChangeKind.REMOVE_SERVER, 1)
    stage.wait_for(lambda: len(s1.disk.image) == len(s1.log), "the removal to be durable")
    stage.kill(s1)
    stage.run_for(0.05)
    stage.heal()
    stage.restart(s1)
    s2 = stage.server(2)
    stage.wait_for(lambda: s2.role is Role.LEADER and s2.applied == len(s2.log), "s2 to lead alone")
    return stage


def snapshot_overtaken() -> Directed:
    """A delayed AppendEntries arrives with the snapshot's entries while a follower stores the snapshot."""
    stage = Directed(3, trailing_logs=0)
    s1, s2 = stage.elect(1), stage.server(2)
    stage.run_for(0.5)
    held = len(s2.log)
    stage.kill(s2)
    for _ in range(3):
        stage.write(s1)
    stage.run_for(0.2)
    # An append that is still on its way would wait for the held disk, and block all responses of s2.
    stage.wait_for(lambda: bool(s1.status().peers[0].last_error), "the append to s2 to fail")
    stage.compact(s1)
    stage.restart(s2)
    stage.hold_disk(s2)
    stage.wait_for(lambda: stage.world.marks["snapshot sent"] > 0, "a snapshot to be sent")
    stage.run_for(0.05)
    stage.late_append(s1, s2, held)
    stage.run_for(0.05)
    assert s2.status().commit_index == len(s1.log)
    stage.release_disk(s2)
    stage.wait_for(lambda: s2.applied == len(s1.log), "s2 to apply what is agreed on")
    stage.run_for(0.1)
    return stage
