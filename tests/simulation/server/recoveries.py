"""Loses servers for good, and recovers the others as the manual says."""

from dataclasses import replace

import trio

from raft_over_libp2p import Configuration, DecodingFSM, Suffrage, recover_cluster
from raft_over_libp2p import Server as Member
from tests.simulation.server.administrator import Administrator
from tests.simulation.server.clients import call, write
from tests.simulation.server.cluster import Cluster
from tests.simulation.server.history import Ledger
from tests.simulation.server.seams import open_data_folder
from tests.simulation.server.server import FOLDER, Server


async def let_logs_differ(cluster: Cluster) -> None:
    """Let some servers miss elections and writes, and leave leaders with uncommitted entries."""
    rng, network = cluster.rng, cluster.network
    with trio.move_on_after(8):
        while not all(server.is_whole for server in cluster.servers):  # noqa: ASYNC110
            await trio.sleep(0.5)
    for _ in range(rng.choice([0, 1, 1, 1, 2])):
        with trio.move_on_after(5):
            while not (leader := cluster.leader()):  # noqa: ASYNC110
                await trio.sleep(0.2)
        if not leader:
            return
        process = leader.process
        behind = rng.sample(cluster.ids, max(1, (len(cluster.ids) - 1) // 2))
        cluster.journal.note("network", "cuts off", behind)
        network.partition(behind, set(cluster.ids) - set(behind))
        if leader.id not in behind and rng.random() < 0.6:
            await call(process, "leadership_transfer")
        async with trio.open_nursery() as writers:
            for _ in range(rng.randint(1, 12)):
                writers.start_soon(write, process)


def recover(cluster: Cluster, operator: Administrator, *, is_first: bool) -> None:
    """Crash all servers, recover some of them, and start these in any order."""
    rng, note = cluster.rng, cluster.journal.note
    lengths = {each: len(each.process.ledger.values) for each in cluster.running()}
    for server in cluster.servers:
        server.crash()
        server.files.capacity_bytes, server.files.full_writes = None, set()
    cluster.network.heal()
    usable = [server for server in cluster.servers if _has_usable_folder(server)]
    if not usable:
        return
    survivors = rng.sample(usable, rng.randint(1, len(usable)))
    if rng.random() < 0.5:  # Those that lag are a majority of the survivors.
        survivors = sorted(usable, key=lambda each: lengths.get(each, 0))[: len(usable) // 2 + 1]
        rng.shuffle(survivors)
    voters = survivors[: rng.choice([None, None, rng.randint(1, len(survivors))])]
    members = Configuration(
        tuple(
            Member(each.id, each.id, Suffrage.VOTER if each in voters else Suffrage.NONVOTER)
            for each in survivors
        )
    )
    note("operator", "recovers the cluster", members)
    # Only the first recovery is certain to change the ID.
    has_new_id = is_first and all(server.record().is_settled for server in usable)
    lost = [each for each in usable if each not in survivors and not _could_lead_alone(each)]
    returning = rng.choice(lost) if lost and has_new_id else None
    states, ends = {}, set()
    for server in survivors:
        states[server], end = _recover_folder(server, members)
        ends.add(end)
    _note_differences(cluster, [states[each] for each in voters], ends)
    cluster.begin_history(cluster.history.recovered(states[each] for each in voters), members)
    for server in cluster.servers:
        if server in survivors:
            server.survive(states[server], members)
        elif server is returning:
            note(server.id, "returns with its old folder")
            server.miss_recovery()
        else:
            operator.empty(server)
        server.start_after(0.01 + rng.choice([0, 0, 1, 4, 9]) * rng.random())


def _has_usable_folder(server: Server) -> bool:
    """Return whether ``server`` has a log, and an ID that its cluster accepts."""
    if server.is_foreign or server.refusal or server.was_retired_early:
        return False
    with open_data_folder(server.files, FOLDER, server.id, server.cluster.rng) as folder:
        return bool(folder.log.last_index())


def _could_lead_alone(server: Server) -> bool:
    return len(server.configuration().configuration.voters) < 2


def _recover_folder(server: Server, members: Configuration) -> tuple[tuple[int, ...], int]:
    """Return the recovered state and its term. The first attempt may crash, or be repeated."""
    rng, files = server.cluster.rng, server.files
    # Both sides greet each other before each vote, so a shorter timeout can end every round (rule 26).
    needed_s = 4 * 2 * server.cluster.profile.delay_s
    if server.config.election_timeout_s < needed_s:
        server.config = replace(server.config, election_timeout_s=needed_s)
    if rng.random() < 0.4:
        changes, images = iter(range(rng.randint(1, 60), -99999, -1)), []
        files.after_change = lambda: next(changes) or images.append(files.crash(rng))
        _call_recover_cluster(server, members)
        files.after_change = None
        server.files = images[0] if images else files
        event = "crashes in its recovery" if images else "is recovered twice"
        server.cluster.journal.note(server.id, event)
    return _call_recover_cluster(server, members)


def _call_recover_cluster(server: Server, members: Configuration) -> tuple[tuple[int, ...], int]:
    ledger = Ledger(lambda _values: None)
    with open_data_folder(server.files, FOLDER, server.id, server.cluster.rng) as folder:
        recovered = recover_cluster(folder, DecodingFSM(ledger), members)
    end = recovered.snapshot
    if not recovered.previous.is_voter(server.id) and members.is_voter(server.id):
        server.cluster.journal.note(server.id, "gets a vote by the recovery")
    server.cluster.journal.note(server.id, "is recovered", f"at {end.index}@t{end.term}")
    return ledger.values, end.term


def _note_differences(cluster: Cluster, states: list[tuple[int, ...]], terms: set[int]) -> None:
    longest = max(states, key=len)
    if len(terms) > 1:
        cluster.journal.note("survivors", "end in different terms")
    if any(state != longest[: len(state)] for state in states):
        cluster.journal.note("survivors", "have conflicting writes")
