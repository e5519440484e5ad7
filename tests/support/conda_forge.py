"""Keeps the programs that the checks install from conda-forge, such as Kubernetes and other Pythons."""

import shutil

from node.kubo.builds import install_packages
from node.kubo.program import locked
from tests.support.paths import PROJECT

CACHE = PROJECT / ".cache" / "conda-forge"
PYTHONS = {"3.14": "3.14.8", "3.15": "3.15.1"}
"""The release that the checks use for each supported version."""


def install(specs, folder):
    """Install ``specs`` into ``folder`` unless it has them, and return the folder of their programs.

    Packages may contain the folder's path, so a moved folder is replaced. Raises ``OSError``.
    """
    folder = folder.resolve()
    marker, wanted = folder / ".installed", "\n".join([str(folder), *sorted(specs), ""])
    folder.parent.mkdir(parents=True, exist_ok=True)
    with locked(folder.parent):
        if not (marker.exists() and marker.read_text() == wanted):
            marker.unlink(missing_ok=True)
            shutil.rmtree(folder, ignore_errors=True)
            folder.mkdir()
            install_packages(specs, folder)
            marker.write_text(wanted)
    return folder / "bin"


def python_of(version):
    """Return the interpreter of a version in ``PYTHONS``."""
    release = PYTHONS[version]
    return install([f"python=={release}"], CACHE / f"python-{release}") / "python"
