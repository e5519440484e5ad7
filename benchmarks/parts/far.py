"""Uploading, fetching, reading and healing, with a round trip of 50 ms between the members."""

from typing import Final

from benchmarks.content_cluster import content_cluster
from benchmarks.daemon_cluster import CLUSTERS, GoDaemons
from benchmarks.distance import far_address
from benchmarks.loads import Load, Loads, file_of, folder_of
from benchmarks.plan import Part, Plan
from benchmarks.results import OURS, Results

_ROUND_TRIP_S: Final = 0.05
_LOADS: Final = {
    "large": Load("1 upload of {} MB", 20, Loads.large_upload),
    "folder": Load("a folder of {} files", 500, Loads.folder),
    "small": Load("{} uploads, 1 client", 20, Loads.uploads),
    "fetch": Load("{} pins to fetch", 300, Loads.fetch_for_all),
    "get-large": Load("`get` of {} MB", 20, lambda loads, mb: loads.get(file_of(mb))),
    "get-folder": Load(
        "`get` of {} files", 300, lambda loads, files: loads.get(folder_of(files, 10))
    ),
    "get-photos": Load(
        "`get` of {} photos",
        40,
        lambda loads, photos: loads.get(folder_of(photos, photos, 600_000)),
    ),
    "heal": Load("healing {} MB", 20, Loads.healing),
}
_APART: Final = Load("{} pins to fetch, Kubos apart", 300, Loads.fetch_apart)
"""Go has no other way than Bitswap, so only our peers get this load."""


def _measure(plan: Plan, results: Results) -> None:
    with far_address(_ROUND_TRIP_S) as address:
        for name in plan.turns(plan.selected(*CLUSTERS)):
            if keys := list(filter(plan.has_step, _LOADS)):
                with content_cluster(name, address=address) as cluster:
                    loads = Loads(cluster, plan, results)
                    for key in keys:
                        loads.measure(_LOADS[key])
            if name == OURS and plan.has_step("apart"):
                with content_cluster(name, address=address, are_apart=True) as cluster:
                    Loads(cluster, plan, results).measure(_APART)


PART: Final = Part(
    "far",
    "Members 50 ms apart, with {plan.content_percent} % of the loads",
    _measure,
    beside=GoDaemons.name,
    steps=(*_LOADS, "apart"),
)
