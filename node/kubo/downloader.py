"""A script that downloads packages of conda-forge, or one file::

    downloader.py PARENT_PID packages FOLDER SPEC...
    downloader.py PARENT_PID file PATH URL

It is a process of its own, so that its caller can end it at once, and keeps none of the solver's memory.
"""

import asyncio
import os
import shutil
import sys
import threading
import time
from pathlib import Path
from typing import Final
from urllib.request import urlopen

_MAX_FILE_BYTES: Final = 200_000_000
"""Without a limit, a wrong server could fill the disk before the file's hash is checked."""
_READ_BYTES: Final = 65536
_SILENCE_S: Final = 60.0


async def _install_packages(folder: Path, specs: list[str]) -> None:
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


def _save_file(path: Path, url: str) -> None:
    from node.client.addresses import trust_authorities

    # urllib downloads the file, because httpx fails for common values of NO_PROXY and ALL_PROXY.
    with (
        urlopen(url, timeout=_SILENCE_S, context=trust_authorities()) as answer,  # noqa: S310 - a fixed URL
        path.open("wb") as file,
    ):
        while piece := answer.read(_READ_BYTES):
            if file.tell() + len(piece) > _MAX_FILE_BYTES:
                raise OSError(f"{url} has more than {_MAX_FILE_BYTES} bytes")
            file.write(piece)
        if answer.length:
            raise OSError(f"the connection has ended {answer.length} bytes before the end of {url}")


def _exit_with(parent: int) -> None:
    while os.getppid() == parent:
        time.sleep(0.1)
    os._exit(1)


if __name__ == "__main__":
    # The caller shows the output as the cause of a failure.
    sys.excepthook = lambda kind, error, _: sys.stderr.write(f"{kind.__name__}: {error}")
    parent_pid, kind, target, *sources = sys.argv[1:]
    threading.Thread(target=_exit_with, args=[int(parent_pid)], daemon=True).start()
    if kind == "packages":
        asyncio.run(_install_packages(Path(target), sources))
    else:
        _save_file(Path(target), *sources)
