"""``python -m benchmarks`` runs the benchmark suite."""

from __future__ import annotations

import sys

from benchmarks.parts import catch_up, failover, growth, http, raft, snapshot, wide
from benchmarks.runner import run

PARTS = [module.PART for module in (raft, http, failover, catch_up, growth, snapshot, wide)]

if __name__ == "__main__":
    sys.exit(run(PARTS))
