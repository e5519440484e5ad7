"""Two of three members return from older images. The third has the only copy of a later pin."""

import math
import shutil
from unittest.mock import patch

import pytest
import trio

from node.tracker.ownership.pin_record import PinRecord
from raft_over_libp2p import DiskFull
from tests.simulation.content.administrator import Administrator
from tests.simulation.content.cluster import Cluster
from tests.simulation.content.machine import Machine
from tests.simulation.content.stage import File, pin, scenario
from tests.support.long_cases import first_in_ci


async def _store(witness: Machine, name: str, holder: Machine) -> File:
    file = File(name)
    witness.kubo.add_blocks(file.blocks)
    await pin(witness, file.cid, holder)
    await trio.sleep(5)
    return file


async def _fork(cluster: Cluster, *, has_snapshot: bool) -> tuple[Machine, File, File]:
    """Return the witness, which is down, a file of both logs, and a file of its log alone."""
    rng, pinset = cluster.rng, cluster.pinset
    witness, *restored = rng.sample(cluster.machines, 3)
    early = await _store(witness, "early", witness)
    images = {machine: machine.files.crash(rng) for machine in restored}
    state, index = pinset.state, pinset.index
    late = await _store(witness, "late", rng.choice([witness, restored[0]]))
    if has_snapshot:
        await witness.backend.consensus.raft.snapshot()
    witness.crash(math.inf)
    witness.is_witness = True
    for machine in restored:
        machine.crash()
        machine.files = images[machine]
    pinset.begin_history(state, index)
    cluster.copies.begin_history()
    await trio.sleep(30)
    for number in range(3):  # A log that is shorter than the witness's would show the fork, too.
        await _store(restored[0], f"new {number}", restored[0])
    return witness, early, late


async def _reset(witness: Machine) -> None:
    operator = Administrator(witness.cluster)
    witness.files.rename("/raft", "/raft.old")
    witness.founders, witness.down_until = None, 0
    await operator.remove(witness)
    await operator.add(witness)


async def _check_leftover(witness: Machine, early: File, late: File) -> None:
    await trio.sleep(30)
    assert (await witness.request(f"DELETE /pins/{early.text}")).is_success
    await trio.sleep(30)
    assert ({late.cid}, 1) == (set(witness.kubo.pins), witness.backend.owned_pins.leftover_count)


@scenario(size=3, has_database=True)
async def test_member_with_proof_stops_and_keeps_its_copy_after_its_reset(cluster: Cluster) -> None:
    witness, early, late = await _fork(cluster, has_snapshot=False)
    witness.switch_on()
    await trio.sleep(10)
    assert witness.process is None

    await _reset(witness)

    await _check_leftover(witness, early, late)


@scenario(size=3, has_database=True)
async def test_pin_of_a_disputed_snapshot_becomes_a_leftover(cluster: Cluster) -> None:
    witness, early, late = await _fork(cluster, has_snapshot=True)

    witness.switch_on()

    await _check_leftover(witness, early, late)


@pytest.mark.parametrize("crashes_before_sync", [False, True])
@scenario(size=3, has_database=True)
async def test_member_that_forgot_its_commits_makes_a_leftover(
    cluster: Cluster, crashes_before_sync: bool
) -> None:
    witness, early, late = await _fork(cluster, has_snapshot=False)
    shutil.rmtree(witness.folder / "pinset")

    witness.switch_on()
    if crashes_before_sync:
        with patch.object(PinRecord, "enter", side_effect=DiskFull("no room for the history")):
            await trio.sleep(8)
            witness.crash()

    await _check_leftover(witness, early, late)


@pytest.mark.parametrize("seed", first_in_ci(4, list(range(60))))
@scenario(size=3, has_database=True)
async def test_copy_survives_a_power_failure_while_the_fork_is_noticed(
    cluster: Cluster, seed: int
) -> None:
    cluster.rng.seed(seed)
    witness, early, late = await _fork(cluster, has_snapshot=bool(seed % 2))
    if seed % 4 == 2:
        shutil.rmtree(witness.folder / "pinset")
    changes = iter(range(cluster.rng.randint(1, 60 if seed % 2 else 25), -99_999, -1))
    witness.files.after_change = lambda: next(changes) or witness.crash()

    witness.switch_on()
    await trio.sleep(30)
    witness.files.after_change = None
    if witness.process is None:
        await _reset(witness)

    await _check_leftover(witness, early, late)
