"""``python -m benchmarks`` runs the benchmark suite."""

import sys

from benchmarks.parts import (
    background,
    backlog,
    catch_up,
    commands,
    default_cluster,
    failover,
    far,
    http,
    large_pinset,
    log_pin,
    many,
    raft,
    read,
    rebalance,
    relay,
    until_held,
    verify,
    wide,
)
from benchmarks.runner import run

_MODULES = (
    *(until_held, default_cluster, backlog, far, many, background, commands, large_pinset),
    *(verify, read, relay, rebalance, raft, log_pin, http, failover, catch_up, wide),
)
_OPTIONAL = (until_held.TENFOLD, backlog.TENFOLD, large_pinset.TENFOLD)
PARTS = [*(module.PART for module in _MODULES), *_OPTIONAL]

if __name__ == "__main__":
    sys.exit(run(PARTS))
