"""Starts ``raft-node``, or explains how to install the packages that it needs."""

from __future__ import annotations

import sys
from importlib.util import find_spec
from typing import Final, NoReturn

_DAEMON_MODULES: Final = ("click", "rich")
"""The modules of the extra ``daemon``."""


def main() -> NoReturn:
    """Run the command line."""
    if missing := [name for name in _DAEMON_MODULES if find_spec(name) is None]:
        # No pip command: the project is on no package index, and pip would build fastecdsa.
        sys.exit(
            f"error: raft-node needs {', '.join(missing)}. Install the project again with its extra, "
            "as '.[daemon]' in a clone (docs/install.md)"
        )
    from node.cli.main import main as run

    run()


if __name__ == "__main__":
    main()
