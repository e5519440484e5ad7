"""Runs ``raft-node`` with seeded faults of the simulation. The first argument has their names."""

import sys
from contextlib import ExitStack
from typing import Final

from node.__main__ import main
from tests.simulation.content.faults import FAULTS

BY_NAME: Final = {str(fault): fault for fault in FAULTS}

if __name__ == "__main__":
    with ExitStack() as seeded:
        for name in sys.argv.pop(1).split():
            seeded.enter_context(BY_NAME[name].seeded())
        main()
