"""Drains members, repairs pins and clears leftovers, and checks what these commands report."""

import json

import trio

from pinstate.cid import parse_cid
from pinstate.pin import Pin
from tests.simulation.content.cluster import Cluster
from tests.simulation.content.machine import Machine
from tests.simulation.content.pinset import describe, label_of

_ROUNDS = 4
_PAUSE_S = 5


async def drain(cluster: Cluster, machine: Machine) -> bool:
    """Return whether the drain is done."""
    return await _run_rounds(cluster, f"/raft/drain/{machine.peer}", leaving=machine)


async def cancel_drain(cluster: Cluster, machine: Machine) -> None:
    line = f"DELETE /raft/drain/{machine.peer}"
    while not (await cluster.any_python().request(line)).is_success:  # noqa: ASYNC110 - a retry
        await trio.sleep(_PAUSE_S)


async def repair(cluster: Cluster) -> None:
    await _run_rounds(cluster, "/raft/repair", leaving=None)


async def _run_rounds(cluster: Cluster, path: str, leaving: Machine | None) -> bool:
    first_at, damage = trio.current_time(), cluster.damage

    def has_verified(machine: Machine, pin: Pin) -> bool:
        """Only the pins that a drain has moved need a verification."""
        moved_at = cluster.pinset.move_began_at(pin.cid, leaving.peer.multihash) if leaving else 0
        return moved_at < first_at or damage.passes(machine, pin, first_at)

    for _ in range(_ROUNDS):
        began_at = trio.current_time()
        reply = await cluster.any_python().request(f"POST {path}")
        if reply.is_success and reply.objects[-1].get("is_done"):
            cluster.journal.note("operator", "has drained" if leaving else "has repaired")
            for pin in cluster.pinset.state.list():
                if all(
                    v and label_of(v) == label_of(pin)
                    for v in cluster.pinset.versions(pin.cid, began_at)
                ):
                    holders = [
                        m
                        for m in cluster.copies.holders_since(pin.cid, began_at)
                        if m is not leaving and has_verified(m, pin)
                    ]
                    cluster.journal.check(
                        len(holders) >= max(1, pin.replication_factor_min),
                        "responses are true",
                        f"{path} is done, but {describe(pin)} has copies on {holders}",
                    )
            return True
        await trio.sleep(_PAUSE_S)
    return False


async def clear_leftovers(cluster: Cluster, machine: Machine) -> None:
    """Adopt some leftovers of ``machine``, and remove the others."""
    listed = await machine.request("GET /raft/leftovers")
    for text in [line["cid"] for line in listed.objects if "cid" in line]:
        cid, body = parse_cid(text), json.dumps({"cids": [text]}).encode()
        if cluster.rng.random() < 0.5:
            cluster.journal.note("operator", "adopts a leftover", text)
            await machine.request(f"POST /raft/leftovers?{cluster.pinset.expect(cid).query}", body)
        else:
            cluster.journal.note("operator", "removes a leftover", text)
            cluster.pinset.orphans.discard(cid)
            await machine.request("DELETE /raft/leftovers", body)
