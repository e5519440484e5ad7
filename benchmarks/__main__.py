"""``python -m benchmarks`` runs the benchmark suite."""

from __future__ import annotations

import sys

from benchmarks.parts import (
    catch_up,
    commands,
    failover,
    growth,
    http,
    idle,
    large_pinset,
    raft,
    read,
    relay,
    scrub,
    until_held,
    verify,
    wide,
)
from benchmarks.runner import run

_MODULES = (
    *(until_held, idle, commands, large_pinset, verify, scrub, read, relay),
    *(raft, http, failover, catch_up, growth, wide),
)
_OPTIONAL = (until_held.STALLS, until_held.TENFOLD, large_pinset.TENFOLD)
PARTS = [*(module.PART for module in _MODULES), *_OPTIONAL]

if __name__ == "__main__":
    sys.exit(run(PARTS))
