"""Several jobs add, prune and expire the same content through different members."""

import json
import math
from dataclasses import dataclass, field
from random import Random

import pytest
import trio

from node import limits
from node.api.pin_lists import UNCHANGED_PATH, line_of
from node.api.pin_names import names_of
from tests.simulation.content.stage import File, scenario
from tests.support.kubo.blocks import multipart
from tests.support.long_cases import first_in_ci

KEEP = "/raft/keep-names"
CTL = "mode=recursive&shard-size=0&user-allocations=&replication-min=0&replication-max=0&"
"""What ``ipfs-cluster-ctl`` sends for the options that its user has not given."""
_MARGIN_S = 2
"""An expiry has whole seconds, and a check takes time."""


def data_of(file: File) -> bytes:
    return b"".join(file.leaves.values())


@dataclass
class Job:
    """Knows only its own name. It relies on each version that it has stored, and has not given up."""

    name: str
    route: str
    """The start of an upload's target, up to its own options."""
    keep_last: int
    rng: Random
    needed_until: dict[File, float] = field(default_factory=dict)
    checked: int = 0
    shared_removals: int = 0

    async def run(self, cluster, files: list[File]) -> None:
        for _ in range(12):
            # All jobs wake at the same moments, so that their writes meet.
            await trio.sleep(5 - trio.current_time() % 5)
            await self._add(self.rng.choice(cluster.machines), self.rng.choice(files))
            await self.prune(self.rng.choice(cluster.machines), files, self.keep_last)
            await self.check(cluster, may_be_down=True)

    async def _add(self, machine, file: File) -> None:
        lifetime_s = self.rng.choice([math.inf, math.inf, 4, 25])
        query = f"name={self.name}" + self.rng.choice(["", "&replication=1", "&replication=2"])
        query += "" if lifetime_s == math.inf else f"&expire-in={lifetime_s}s"
        until = trio.current_time() + lifetime_s - _MARGIN_S
        reply = await machine.request(f"POST {self.route}{query}", multipart(data_of(file)))
        if reply.is_success:  # An upload shortens no life.
            self.needed_until[file] = max(until, self.needed_until.get(file, 0))
        if CTL in self.route:  # This job then pins the CID, which can shorten its own name's life.
            await machine.request(f"POST /pins/{file.text}?{CTL}{query}")
            self.needed_until[file] = min(until, self.needed_until.get(file, 0))

    async def versions(self, machine) -> list[dict] | None:
        reply = await machine.request(f"GET /raft/search?name={self.name}&consistency=linearizable")
        return [hit["pin"] for hit in reply.objects[0]["hits"]] if reply.is_success else None

    async def prune(self, machine, files: list[File], count: int) -> None:
        for pin in (await self.versions(machine) or [])[count:]:
            self.needed_until.pop(next(file for file in files if file.text == pin["cid"]), None)
            if self.rng.random() < 0.5:
                reply = await machine.request(f"DELETE {UNCHANGED_PATH}", line_of(pin))
            else:
                reply = await machine.request(f"DELETE {KEEP}/pins/{pin['cid']}?name={self.name}")
            self.shared_removals += b"other_names" in reply.body

    async def check(self, cluster, *, may_be_down: bool) -> None:
        """Each version that this job needs is found by its name, and can be read."""
        machine = self.rng.choice(cluster.machines)
        found = await self.versions(machine)
        for file, until in self.needed_until.items():
            reply = await machine.request(f"GET /ipfs/{file.text}?format=car")
            is_read = reply.is_success and all(
                block in reply.body for block in file.blocks.values()
            )
            if trio.current_time() >= until:
                continue
            assert (found is None and may_be_down) or file.text in [pin["cid"] for pin in found]
            # The only holder may be down. It must then still have the blocks.
            assert is_read or (may_be_down and any(map(file.is_on, cluster.machines)))
            self.checked += is_read


async def disturb(cluster, rng: Random) -> None:
    if rng.random() < 0.5:
        rng.choice(cluster.machines).set_clock(rng.choice([-86_400, 86_400]))
    while True:
        await trio.sleep(rng.uniform(3, 12))
        await rng.choice(cluster.machines).request("POST /ipfs/gc")
        if rng.random() < 0.3:
            await trio.sleep(5 - trio.current_time() % 5 + rng.uniform(0, 0.1))
            rng.choice(cluster.machines).crash()


@pytest.mark.parametrize("seed", first_in_ci(3, range(40)))
@scenario(size=3, has_transfers=True, has_database=True)
async def test_each_live_name_stays_readable_while_jobs_add_prune_and_expire(cluster, seed):
    rng, files = Random(seed), [File(name) for name in "abc"]
    jobs = [
        Job("monthly", "/add?", 3, Random(rng.random())),
        Job("weekly", f"/add?{CTL}", 2, Random(rng.random())),
        Job("hourly", f"{KEEP}/add?keep-names=false&", 1, Random(rng.random())),  # as our clients
        Job("", "/add?", 1, Random(rng.random())),
    ]
    async with trio.open_nursery() as faults:
        faults.start_soon(disturb, cluster, rng)
        async with trio.open_nursery() as nursery:
            for job in jobs:
                nursery.start_soon(job.run, cluster, files)
        faults.cancel_scope.cancel()
    await trio.sleep(60)

    first = cluster.machines[0]
    for job in jobs:  # Each job leaves in turn, and the later ones still have their versions.
        await first.request("POST /ipfs/gc")
        await job.check(cluster, may_be_down=False)
        await job.prune(first, files, 0)
    # A member that has crashed during an upload keeps its copy for that long.
    await trio.sleep(limits.UPLOAD_IN_DOUBT_S + 60)

    assert (0, [{}] * 3) == (
        len(await first.backend.pins.latest_state()),
        [machine.kubo.pins for machine in cluster.machines],
    )
    assert sum(job.checked for job in jobs) > 10
    assert any(job.shared_removals for job in jobs)


@pytest.mark.parametrize("factor", [-1, 1])
@scenario(size=3)
async def test_concurrent_writes_and_removals_through_all_members_lose_no_name(cluster, factor):
    first, file = cluster.machines[0], File("a")
    await first.request(f"POST /add?name=old&replication={factor}", multipart(data_of(file)))
    requests = [f"POST /pins/{file.text}?name={n}&replication={factor}" for n in range(9)]
    requests.append(f"DELETE {KEEP}/pins/{file.text}?name=old")

    async with trio.open_nursery() as nursery:
        for number, line in enumerate(requests):
            nursery.start_soon(cluster.machines[number % 3].request, line)

    pin = (await first.backend.pins.latest_state()).get(file.cid)
    assert list("012345678") == sorted(names_of(pin))


@scenario(size=3)
async def test_holders_that_another_name_needs_get_the_blocks_before_the_commit(cluster):
    first, file = cluster.machines[0], File("a")
    await first.request(f"POST /pins/{file.text}?name=contract&replication=3")

    async with trio.open_nursery() as nursery:
        upload = "POST /add?name=scratch&replication=1", multipart(data_of(file))
        nursery.start_soon(first.request, *upload)
        while first.backend.pins.find(file.cid).name != "scratch":
            await first.backend.consensus.raft.changed()

        assert [True] * 3 == list(map(file.is_on, cluster.machines))


async def replace_with_missing_content(machine, old: File, new: File) -> str:
    """Return the ID of the replaced request."""
    site = {"cid": old.text, "name": "site"}
    [added] = (
        await machine.request("POST /pins", json.dumps(site).encode(), api="pinning")
    ).objects
    body = json.dumps(site | {"cid": new.text}).encode()
    reply = await machine.request(f"POST /pins/{added['requestid']}", body, api="pinning")
    assert reply.is_success, reply
    return added["requestid"]


@scenario(size=2)
async def test_replaced_name_keeps_its_content_although_the_other_name_expires(cluster):
    first, old, new = cluster.machines[0], File("old"), File("new")
    await first.request("POST /add?name=other&expire-in=20s", multipart(data_of(old)))
    await replace_with_missing_content(first, old, new)

    await trio.sleep(600)
    assert all(old.cid in machine.kubo.pins for machine in cluster.machines)

    await first.request("POST /add?name=site", multipart(data_of(new)))
    await trio.sleep(900)
    assert first.backend.pins.find(old.cid) is None


@pytest.mark.parametrize("route", ["/pins/{}?name=other", "/pins?name=other&keep-dates=true"])
@scenario(size=2)
async def test_replaced_request_stays_hidden_and_goes_although_another_job_pins_its_content(
    cluster, route
):
    first, old, new = cluster.machines[0], File("old"), File("new")
    await first.request("POST /add?name=site", multipart(data_of(old)))
    replaced = await replace_with_missing_content(first, old, new)

    await first.request(f"POST {route.format(old.text)}", line_of({"cid": old.text}))
    assert 404 == (await first.request(f"GET /pins/{replaced}", api="pinning")).status
    listed = await first.request(f"GET /pins?cid={old.text}", api="pinning")
    assert ["other"] == [each["pin"]["name"] for each in listed.objects[0]["results"]]

    await first.request("POST /add?name=site", multipart(data_of(new)))
    await trio.sleep(900)
    assert ["other"] == list(names_of(first.backend.pins.find(old.cid)))


@pytest.mark.parametrize("size", [2, 3])
def test_member_whose_clock_is_ahead_drops_no_name(size):
    @scenario(size=size)
    async def play(cluster):
        wrong, file = cluster.machines[0], File("a")
        await wrong.request("POST /add?name=kept&expire-in=1h", multipart(data_of(file)))
        wrong.set_clock(86_400)

        await wrong.request(f"POST /pins/{file.text}?name=new")
        assert 409 == (await wrong.request(f"DELETE /pins/{file.text}")).status
        removed = await wrong.request(f"DELETE {KEEP}/pins/{file.text}?name=new")

        assert ["kept"] == removed.objects[0]["other_names"]

    play()


@pytest.mark.parametrize(
    ("api", "line"),
    [("rest", "GET /raft/search?name=kept"), ("pinning", "GET /pins?name=kept")],
)
@scenario(size=3)
async def test_member_whose_clock_has_just_jumped_ahead_finds_each_live_name(cluster, api, line):
    wrong, file = cluster.machines[0], File("a")
    await wrong.request("POST /add?name=kept&expire-in=1h", multipart(data_of(file)))
    await trio.sleep(5)
    wrong.set_clock(86_400)

    assert file.text.encode() in (await wrong.request(line, api=api)).body
