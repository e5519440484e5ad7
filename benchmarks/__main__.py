"""``python -m benchmarks`` runs the benchmark suite."""

from __future__ import annotations

import sys

from benchmarks.parts import http
from benchmarks.runner import run

PARTS = [module.PART for module in (http,)]

if __name__ == "__main__":
    sys.exit(run(PARTS))
