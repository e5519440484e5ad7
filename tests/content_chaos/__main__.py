"""Run five real peers with Kubo under faults, and check that every file ends with all its copies.

The run fails if a file is lost or short of copies, a peer crashes, or a move never ends. It also fails if
a drain goes wrong while the faults pause, or if it had no upload or no fault. After a failure, the journal,
the logs and the disks are kept. A seed reproduces the random choices, but not the timing.
"""

from __future__ import annotations

import argparse
import random
import shutil
import sys
import tempfile
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path
from typing import Final

from tests.chaos.namespaces import missing_for_namespaces, open_namespace
from tests.content_chaos.journal import Journal
from tests.content_chaos.nemesis import FAULTS
from tests.content_chaos.run import Plan, run
from tests.interop.go_build import build_ipfs, go_command
from tests.interop_cluster.cluster import ADDRESS

_SHOWN_PROBLEMS: Final = 10
_WORK: Final = (
    *("upload", "second upload", "new factor", "new holders", "drain", "drain under faults"),
    *("cluster's collection", "Kubo's collection"),
)


def _arguments(argv: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.content_chaos", description=__doc__)
    add = parser.add_argument
    add("--minutes", type=float, required=True, help="of clients and faults")
    add("--seed", type=int, help="of the faults and clients [random]")
    add("--settle-seconds", type=float, default=300, help="longest wait for all copies [300]")
    add("--scrub-interval", default="30s", help="the peers' setting; 0s is off [30s]")
    add("--repair-after", default="10s", help="the peers' setting; 0s is off [10s]")
    add("--keep", action="store_true", help="keep the folder of a good run too")
    return parser.parse_args(argv)


def _main(argv: Sequence[str]) -> int:
    arguments = _arguments(argv)
    missing = missing_for_namespaces() or (None if go_command() else "go is not installed")
    if missing is not None:
        sys.stderr.write(f"content chaos cannot run here: {missing}\n")
        return 2
    build_ipfs()  # The namespace has no network for downloads.
    plan = Plan(
        folder=Path(tempfile.mkdtemp(prefix="content-chaos-")),
        seed=random.SystemRandom().randrange(10**6) if arguments.seed is None else arguments.seed,
        seconds=arguments.minutes * 60,
        settle_s=arguments.settle_seconds,
        scrub_interval=arguments.scrub_interval,
        repair_after=arguments.repair_after,
    )
    _say(f"{plan.seconds:.0f} s with seed {plan.seed}; the journal is {plan.folder}/journal.txt")
    journal = Journal(plan.folder / "journal.txt")
    with closing(open_namespace(ADDRESS)) as namespace, namespace.entered():
        verdict = run(plan, journal)

    counts = journal.counts
    for kind in _WORK:
        _say(f"  {kind}: {counts[kind]} done, {counts[f'{kind} failed']} not")
    _say(f"  faults: {', '.join(f'{counts[kind]} {kind}' for kind in FAULTS)}")
    for kind, texts in (
        ("LOST", verdict.lost),
        ("SHORT", verdict.short),
        ("ERROR", verdict.errors),
    ):
        for number, text in enumerate(texts):
            journal.write(kind, text)
            if number < _SHOWN_PROBLEMS:
                _say(f"  {kind} {text}")
    if verdict.is_good and not arguments.keep:
        shutil.rmtree(plan.folder)
    else:
        _say(f"kept in {plan.folder}")
    _say(str(verdict))
    return 0 if verdict.is_good else 1


def _say(line: str) -> None:
    sys.stdout.write(f"{line}\n")
    sys.stdout.flush()


if __name__ == "__main__":
    sys.exit(_main(sys.argv[1:]))
