"""Downloads what the cases need into ``.cache/deploy``: a Debian system, wheels and programs."""

import fcntl
import hashlib
import shutil
import subprocess
import sys

from node.kubo.builds import install_packages
from tests.support.conda_forge import PYTHONS
from tests.support.paths import PROJECT

CACHE = (PROJECT / ".cache").resolve() / "deploy"

_DEBIAN_PACKAGES = "systemd,dbus,sudo,ca-certificates,iproute2,procps,curl,busybox-static,tini,gosu"
_PYTHON = (PROJECT / ".python-version").read_text().strip()
_TIMEOUT_S = 1800


def cached(name, inputs, build):
    """Return a folder that ``build(folder)`` has filled. It is built again if ``inputs`` change."""
    folder = CACHE / f"{name}-{hashlib.sha256(repr(inputs).encode()).hexdigest()[:12]}"
    finished = folder.with_suffix(".finished")
    CACHE.mkdir(parents=True, exist_ok=True)
    with (CACHE / f"{name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not finished.exists():
            if folder.exists():
                shutil.rmtree(folder)
            folder.mkdir()
            build(folder)
            finished.touch()
    return folder


def _run(*arguments, cwd=None):
    subprocess.run(arguments, cwd=cwd, check=True, stdin=subprocess.DEVNULL, timeout=_TIMEOUT_S)


def debian_with_wheels():
    """Return the root of a Debian 12 with our Python, in which pip finds the locked packages without a network."""
    lock = PROJECT / "requirements" / "run.lock"

    def build(root):
        # The mounts of debootstrap end with its namespace.
        debootstrap = ["debootstrap", "--variant=minbase", f"--include={_DEBIAN_PACKAGES}"]
        _run("unshare", "--mount", *debootstrap, "bookworm", root)
        pip = [sys.executable, "-m", "pip", "download", "--quiet", "--dest", root / "wheels"]
        _run(*pip, f"--python-version={_PYTHON}", "--no-deps", "--require-hashes", "-r", lock)
        _run(*pip, "setuptools", "wheel")
        (root / "etc/pip.conf").write_text("[global]\nno-index = true\nfind-links = /wheels\n")
        (root / "opt/python").mkdir()
        install_packages([f"python=={PYTHONS[_PYTHON]}"], root / "opt/python")
        # A virtual environment looks for the library beside the link from which it was made.
        for name in ("bin/python", "bin/python3", f"lib/python{_PYTHON}"):
            (root / "usr/local" / name).symlink_to(f"/opt/python/{name}")
        for package in (root / "var/cache/apt/archives").glob("*.deb"):
            package.unlink()

    return cached("debian", (_DEBIAN_PACKAGES, PYTHONS[_PYTHON], lock.read_text()), build)


def containerd():
    """Return the folder with containerd's programs. Installing the package would start a service."""

    def build(folder):
        _run("apt-get", "-qq", "download", "containerd", cwd=folder)
        _run("dpkg-deb", "--extract", *folder.glob("*.deb"), folder)

    return cached("containerd", (), build) / "usr/bin"


def podman_compose():
    """Return a folder with the command ``podman-compose``."""
    package = "podman-compose==1.6.0"

    def build(folder):
        _run(sys.executable, "-m", "venv", folder / "venv")
        _run(folder / "venv/bin/pip", "install", "--quiet", package)
        (folder / "podman-compose").symlink_to(folder / "venv/bin/podman-compose")

    return cached("podman-compose", package, build)
