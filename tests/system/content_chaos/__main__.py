"""Run five real peers with Kubo under faults, and check that every file ends with all its copies.

The run fails if a file is lost or short of copies, a daemon crashes, Kubo swells, or a move never ends.
It also fails if a drain goes wrong while the faults pause, or if it had no upload or no fault.
A managed run also fails if content takes a disk below half of the floor, or if space never was short.
After a failure, the journal, the logs and the disks are kept.
A seed reproduces the random choices, but not the timing.
"""

import argparse
import random
import shutil
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from node.config.durations import parse_duration
from tests.support.processes.go_build import build_ipfs, go_command
from tests.support.processes.launcher import RAFT_NODE
from tests.support.processes.namespaces import missing_for_namespaces
from tests.system.content_chaos import faulty_peer
from tests.system.content_chaos.dags import UNUSUAL
from tests.system.content_chaos.journal import Journal
from tests.system.content_chaos.nemesis import FAULTS
from tests.system.content_chaos.plan import Plan
from tests.system.content_chaos.run import run
from tests.system.content_chaos.scenes import CHECKS
from tests.system.interop_cluster.nat import missing_for_nat

_SHOWN_PROBLEMS: Final = 10
_WORK: Final = (
    *("upload", "second upload", "new factor", "new holders", "drain", "drain under faults"),
    *("cluster's collection", "Kubo's collection", "rebalance"),
    *("version", "temporary upload", "oversized upload", "removal of a pin", "scripted upload"),
)


def _arguments(argv: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m tests.system.content_chaos", description=__doc__
    )
    add = parser.add_argument
    add("--minutes", type=float, required=True, help="of clients and faults")
    add("--seed", type=int, help="of the faults and clients [random]")
    add("--settle-seconds", type=float, default=300, help="longest wait for all copies [300]")
    add("--scrub-interval", type=parse_duration, help="0s is off [30s; see --managed]")
    add("--repair-after", type=parse_duration, help="0s is off [10s; see --managed]")
    add("--hard", action="store_true", help="two groups, unusual content, and all checks of harm")
    add("--managed", action="store_true", help="small disks; default settings unless --hard")
    add("--without", action="append", choices=UNUSUAL, default=[], help="leave out this DAG")
    add("--scene", action="append", choices=CHECKS, help="play only this scene of a hard run")
    source = parser.add_mutually_exclusive_group().add_argument
    source("--source", type=Path, help="run the peers from this checkout")
    source("--fault", action="append", help="seed this fault of tests/simulation/content/faults.py")
    add("--keep", action="store_true", help="keep the folder of a good run too")
    arguments = parser.parse_args(argv)
    if arguments.hard or not arguments.managed:
        parser.set_defaults(scrub_interval=30, repair_after=10)
        arguments = parser.parse_args(argv)
    if arguments.managed and arguments.scene:
        parser.error("a managed run has no scenes")
    if arguments.source and not (arguments.source / "node" / "__main__.py").exists():
        parser.error(f"{arguments.source} is no checkout of this project")
    if arguments.hard and not (arguments.scrub_interval and arguments.repair_after):
        parser.error("--hard needs the scrub and the automatic repair")
    if unknown := set(arguments.fault or ()) - faulty_peer.BY_NAME.keys():
        parser.error(f"no fault {unknown.pop()}; choose from {', '.join(faulty_peer.BY_NAME)}")
    return arguments


def _program(arguments: argparse.Namespace) -> tuple[str, ...]:
    if arguments.fault:
        return (sys.executable, "-m", faulty_peer.__name__, " ".join(arguments.fault))
    # Python looks for packages in the working folder first.
    return ("env", f"--chdir={arguments.source}", *RAFT_NODE) if arguments.source else RAFT_NODE


def _main(argv: Sequence[str]) -> int:
    arguments = _arguments(argv)
    has_router = arguments.hard and not arguments.managed
    missing = missing_for_nat() if has_router else missing_for_namespaces()
    missing = missing or (None if go_command() else "go is not installed")
    if missing is not None:
        sys.stderr.write(f"content chaos cannot run here: {missing}\n")
        return 2
    build_ipfs()  # The namespace has no network for downloads.
    plan = Plan(
        folder=Path(tempfile.mkdtemp(prefix="content-chaos-")),
        seed=random.SystemRandom().randrange(10**6) if arguments.seed is None else arguments.seed,
        seconds=arguments.minutes * 60,
        settle_s=arguments.settle_seconds,
        scrub_interval_s=arguments.scrub_interval,
        repair_after_s=arguments.repair_after,
        program=_program(arguments),
        is_hard=arguments.hard,
        is_managed=arguments.managed,
        dags=tuple(name for name in UNUSUAL if name not in arguments.without),
        scenes=tuple(arguments.scene or CHECKS),
    )
    _say(f"{plan.seconds:.0f} s with seed {plan.seed}; the journal is {plan.folder}/journal.txt")
    journal = Journal(plan.folder / "journal.txt")
    verdict = run(plan, journal)

    counts = journal.counts
    for kind in _WORK:
        if counts[kind] or counts[f"{kind} failed"]:
            _say(f"  {kind}: {counts[kind]} done, {counts[f'{kind} failed']} not")
    _say(f"  faults: {', '.join(f'{counts[kind]} {kind}' for kind in FAULTS)}")
    for note in journal.notes:
        _say(f"  {note}")
    for kind, texts in (
        ("LOST", verdict.lost),
        ("SHORT", verdict.short),
        ("ERROR", verdict.errors),
        ("HARM", verdict.harms),
    ):
        for number, text in enumerate(texts):
            journal.write(kind, text)
            if number < _SHOWN_PROBLEMS or kind == "HARM":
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
