"""Restores all servers but one from older images of their disks. That one is the witness of the fork."""

import trio

from raft_over_libp2p import Configuration, DecodingFSM, RaftConfig, recover_cluster
from raft_over_libp2p.storage.cluster_store import ClusterFiles
from tests.simulation.server.clients import call, write
from tests.simulation.server.cluster import Cluster
from tests.simulation.server.history import Ledger
from tests.simulation.server.seams import open_data_folder
from tests.simulation.server.server import FOLDER, Server

NOTICED = "a fork is noticed"
KEPT = "a witness keeps its data"
_NOTICE_S = 10


async def fork(cluster: Cluster) -> None:
    """Fork the log of a whole cluster. Afterwards, the witness follows the others or waits for its reset."""
    rng, journal = cluster.rng, cluster.journal
    witness, *restored = rng.sample(cluster.servers, len(cluster.servers))
    for server in cluster.servers:  # A leader that has compacted its log shows no contradiction.
        server.config = RaftConfig(
            max_append_entries=server.config.max_append_entries,
            trusted_peers=frozenset(cluster.ids),
        )
        server.crash()
    for server in cluster.servers:
        await _write(server)
    images = {server: server.files.crash(rng) for server in restored}
    image_term = witness.raft.current_term
    if rng.random() < 0.5:  # The restored servers will hold an election for the same term.
        await call(cluster.leader().process, "leadership_transfer")
    for _ in range(rng.randint(1, 6)):
        await _write(witness)
    if has_snapshot := rng.random() < 0.4:
        await call(witness.process, "snapshot")
    term = witness.raft.current_term

    cluster.network.partition([witness.id], [server.id for server in restored])
    cluster.history = cluster.history.recovered([])
    for server in restored:
        server.crash()
        server.files, server.history = images[server], cluster.history
    for _ in range(rng.randint(1, 9)):
        await _write(restored[0])
    if term > image_term and restored[0].raft.current_term != term:
        journal.note("fork", "may have equal terms where the logs are compared")
        witness.wipe(keeps_member_file=True)
        cluster.network.heal()
        return
    journal.note("fork", "repeats a term" if term > image_term else "has a new term")
    await _meet(witness, has_snapshot=has_snapshot)


async def _meet(witness: Server, *, has_snapshot: bool) -> None:
    cluster, rng, journal = witness.cluster, witness.cluster.rng, witness.cluster.journal
    process, values, fork_id = witness.process, witness.process.ledger.values, _id(witness)
    witness.history = witness.process.history = cluster.history
    witness.recovered_values, witness.is_witness = values, True
    if rng.random() < 0.3:
        journal.note(witness.id, "meets the fork with a full disk")
        witness.files.capacity_bytes = 0
    cluster.network.heal()
    await trio.sleep(_NOTICE_S)
    witness.files.capacity_bytes = None
    await trio.sleep(_NOTICE_S)

    witness.crash()
    journal.check(_id(witness) != fork_id, NOTICED, f"{witness.id} has its old fork ID")
    if not witness.refusal and "claims to lead term" in process.host.log:
        journal.note(witness.id, "has refused a second leader")
        witness.wipe(keeps_member_file=True)
    elif not witness.refusal and has_snapshot:
        journal.note(witness.id, "has disputed its snapshot")
    else:
        await _check_stopped(witness, values)


async def _write(server: Server) -> None:
    while not (server.raft and await write(server.process)):  # noqa: ASYNC110 - nothing tells when
        await trio.sleep(0.5)


def _id(server: Server) -> str:
    return ClusterFiles(server.files, FOLDER, server.id, None).fork_id


async def _check_stopped(witness: Server, values: tuple[int, ...]) -> None:
    check = witness.cluster.journal.check
    check(witness.refusal, KEPT, f"{witness.id} did not stop")
    witness.refusal = ""
    await trio.sleep(_NOTICE_S)
    check(witness.refusal, KEPT, f"{witness.id} runs again")
    witness.crash()  # After a violation, the server may still hold the lock of its folder.
    ledger, alone = Ledger(lambda _values: None), Configuration.of_voters(witness.id)
    with open_data_folder(witness.files, FOLDER, witness.id, witness.cluster.rng) as folder:
        recover_cluster(folder, DecodingFSM(ledger), alone, is_rehearsal=True)
    check(values == ledger.values[: len(values)], KEPT, f"{witness.id} has lost writes")
