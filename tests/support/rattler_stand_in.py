"""A copy of the demo whose installer gets a stand-in for py-rattler, so that tests download nothing."""

import hashlib
import platform
import shutil
from pathlib import Path
from typing import Final

from node.kubo.builds import Package
from tests.support.kubo.stand_in import script
from tests.support.paths import PROJECT

DEMO: Final = PROJECT / "examples" / "demo"
BUILDS: Final = {
    f"{platform.system()} {platform.machine()}": Package(
        "0.40.1", "stand_in_0", "ab" * 32, hashlib.sha256(script().encode()).hexdigest()
    )
}
"""In place of ``node.kubo.program.BUILDS``, this makes a peer accept the stand-in's package."""

_MODULE: Final = """
import os, pathlib, time

class VirtualPackage:
    detect = list

def Gateway(cache_dir):
    cache_dir.mkdir(parents=True)

async def solve(channels, specs, **_):
    assert channels == ["conda-forge"]
    return specs

async def install(specs, folder, execute_link_scripts=False, **_):
    assert not execute_link_scripts
    here = pathlib.Path(__file__).parent
    (here / "specs").write_text(" ".join(specs))
    (folder / "bin").mkdir()
    (folder / "bin/ipfs").write_text((here / "package").read_text())
    (folder / "bin/ipfs").chmod(0o755)
    with (here / "calls").open("a") as calls:
        calls.write(f"{os.getpid()}\\n")
    while (here / "hold").exists():
        time.sleep(0.02)
    if (here / "fail").exists():
        raise OSError("no route to conda-forge")
"""


def write_stand_in(folder: Path) -> dict[str, str]:
    """Put the stand-in into ``folder``, and return the variables that make Python find it.

    Each installation adds its process ID to the file ``calls``. It then waits while the file ``hold``
    exists, and fails if the file ``fail`` exists.
    """
    folder.mkdir(exist_ok=True)
    (folder / "rattler.py").write_text(_MODULE)
    (folder / "package").write_text(script())
    (folder / "calls").touch()
    return {"PYTHONPATH": f"{folder}:{PROJECT}"}


def copy_demo(project: Path) -> Path:
    """Copy the demo into ``project``, which has an empty cache, and return the copy."""
    return shutil.copytree(DEMO, project / "examples" / "demo")
