"""A script that installs packages from conda-forge: ``conda_forge.py PARENT_PID FOLDER SPEC...``.

It is a process of its own, so that its caller can end it at once, and keeps none of the solver's memory.
"""

from __future__ import annotations

import asyncio
import os
import shutil
import sys
import threading
import time
from pathlib import Path


async def _install(specs: list[str], folder: Path) -> None:
    import rattler

    downloads = folder / ".downloads"
    records = await rattler.solve(
        ["conda-forge"],
        specs,
        gateway=rattler.Gateway(cache_dir=downloads / "index"),
        virtual_packages=rattler.VirtualPackage.detect(),
    )
    # A link script would run before the caller has checked the download.
    await rattler.install(
        records,
        folder,
        cache_dir=downloads / "packages",
        execute_link_scripts=False,
        show_progress=False,
    )
    shutil.rmtree(downloads)


def _exit_with(parent: int) -> None:
    while os.getppid() == parent:
        time.sleep(0.1)
    os._exit(1)


if __name__ == "__main__":
    sys.tracebacklimit = 0  # The caller shows the output as the cause of a failure.
    threading.Thread(target=_exit_with, args=[int(sys.argv[1])], daemon=True).start()
    asyncio.run(_install(sys.argv[3:], Path(sys.argv[2])))
