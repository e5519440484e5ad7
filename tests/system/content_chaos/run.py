"""One run: the clients and the faults, a wait for the cluster to heal itself, and the verdict."""

import json
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Final

from pinstate.cid import cid_text
from tests.system.content_chaos.hard_pins import HardPins
from tests.system.content_chaos.journal import Journal
from tests.system.content_chaos.machines import Failed, Machines, open_machines
from tests.system.content_chaos.managed_machines import ManagedMachines, open_managed_machines
from tests.system.content_chaos.managed_workload import ManagedWorkload
from tests.system.content_chaos.nemesis import FAULTS, Nemesis
from tests.system.content_chaos.plan import Plan
from tests.system.content_chaos.recovery import Recovery
from tests.system.content_chaos.scenes import Scenes
from tests.system.content_chaos.sites import open_sites
from tests.system.content_chaos.verdict import Verdict, is_settled, judge
from tests.system.content_chaos.workload import Workload

_LOOK_PAUSE_S: Final = 3.0
_MAX_STATUSES: Final = 20


def run(plan: Plan, journal: Journal) -> Verdict:
    """Run a cluster in network namespaces of its own."""
    with open_sites(is_hard=plan.is_hard, is_managed=plan.is_managed) as sites:
        if plan.is_managed:
            opened = open_managed_machines(plan, sites, journal)
        else:
            opened = open_machines(plan.folder, sites, plan.program, plan.environment)
        with opened as machines:
            for machine in machines.all:
                journal.write("member", f"{machine}, {machine.peer_id}, {machine.kubo.folder.name}")
            return (_run_managed if plan.is_managed else _run_unmanaged)(plan, machines, journal)


def _run_unmanaged(plan: Plan, machines: Machines, journal: Journal) -> Verdict:
    hard_pins = HardPins(machines, plan.seed, plan.dags) if plan.is_hard else None
    workload = Workload(machines, journal, plan.seed, plan.seconds, hard_pins)
    nemesis = Nemesis(machines, workload, journal, plan)
    scenes = hard_pins and Scenes(plan, machines, workload, nemesis, journal)
    if scenes:
        scenes.play(scenes.add_pins)
    _run_clients_and_faults(plan, workload, nemesis)
    if scenes:
        scenes.play(scenes.complete_cluster)
    has_settled = _settle(plan, machines, workload, nemesis, journal)
    if scenes:
        scenes.play_checks()
    verdict = _finish(plan, machines, workload, nemesis, journal, has_settled=has_settled)
    if scenes:
        verdict.errors += scenes.errors
        verdict.harms += scenes.harms
    return verdict


def _run_managed(plan: Plan, machines: ManagedMachines, journal: Journal) -> Verdict:
    workload = ManagedWorkload(machines, journal, plan)
    nemesis = Nemesis(machines, workload, journal, plan)
    recovery = Recovery(plan, machines, workload, nemesis, journal)
    if plan.is_hard:
        recovery.add_unusual_pins()
    recovery.fill()
    _run_clients_and_faults(plan, workload, nemesis)
    recovery.make_room()
    if has_settled := _settle(plan, machines, workload, nemesis, journal):
        recovery.check_uploads()
    verdict = _finish(plan, machines, workload, nemesis, journal, has_settled=has_settled)
    recovery.add_to(verdict)
    return verdict


def _finish(
    plan: Plan,
    machines: Machines,
    workload: Workload,
    nemesis: Nemesis,
    journal: Journal,
    *,
    has_settled: bool,
) -> Verdict:
    """Make the last faults, wait for all copies again, and judge what all kinds of runs share."""
    if has_settled:
        if plan.destroys_blocks:
            nemesis.make_last_faults()
        has_settled = _settle(plan, machines, workload, nemesis, journal)
    verdict = _judge(machines, workload, nemesis)
    verdict.faults = sum(journal.counts[kind] for kind in FAULTS)
    verdict.errors += nemesis.vitals.crashes + workload.errors
    verdict.harms += nemesis.vitals.harms()
    journal.note(f"Kubo's peak memory: {max(nemesis.vitals.peak_bytes.values()) / 1e6:.0f} MB")
    if not has_settled:
        verdict.errors.append("pins still lack copies or are being moved; see the journal")
    return verdict


def _run_clients_and_faults(plan: Plan, workload: Workload, nemesis: Nemesis) -> None:
    clients = workload.clients()
    with ThreadPoolExecutor(len(clients)) as threads:
        running = [threads.submit(client) for client in clients]
        try:
            for client in running:  # A client ends early only with an exception.
                client.add_done_callback(lambda _: workload.is_over.set())
            nemesis.run(plan.seconds)
        finally:
            workload.is_over.set()
    for client in running:
        client.result()


def _settle(
    plan: Plan, machines: Machines, workload: Workload, nemesis: Nemesis, journal: Journal
) -> bool:
    """Wait until all pins have their copies and no move is open. Return False if the time runs out."""
    began = time.monotonic()
    journal.write("faults end")
    unsettled = workload.acknowledged
    while unsettled and time.monotonic() < began + plan.settle_s:
        time.sleep(_LOOK_PAUSE_S)
        nemesis.watch()
        workload.cancel_drains()
        with suppress(Failed):
            pinset = machines.pinset()
            stores = machines.stores()
            # Look at all uploads again only when the known ones have settled.
            for uploads in (unsettled, workload.acknowledged):
                unsettled = [u for u in uploads if not is_settled(u, pinset, stores, nemesis.links)]
                if unsettled:
                    break
            journal.write("waiting", f"{len(unsettled)} pins lack copies, or are being moved")
    for upload in unsettled[:_MAX_STATUSES]:
        with suppress(Failed):
            status = machines.serving()[0].ask(f"GET /pins/{cid_text(upload.root)}", timeout_s=30)
            journal.write("unsettled", json.dumps(status))
    journal.write("wait ends", f"after {time.monotonic() - began:.0f} s")
    return not unsettled


def _judge(machines: Machines, workload: Workload, nemesis: Nemesis) -> Verdict:
    """Judge the disks as they are now. The peers stop first, so that no copy moves during the reads."""
    try:
        pinset = machines.pinset()
    except Failed as error:
        return Verdict(errors=[f"no peer returns the pinset after the faults: {error}"])
    living = {machine.peer_id: machine for machine in machines.living()}
    for machine in living.values():
        machine.freeze()
    nemesis.watch()
    stores = machines.stores()
    return judge(
        workload.acknowledged,
        pinset,
        stores,
        nemesis.links,
        lambda holder, root, path: living[holder].read(root, path),
    )
