"""The fixtures that all cases share. They are read-only inside a sandbox."""

import os
import shutil
import subprocess

import pytest

from tests.support.conda_forge import install
from tests.support.paths import PROJECT
from tests.system.deploy.base_system import CACHE, containerd, debian_with_wheels, podman_compose
from tests.system.deploy.images import build_images, stand_ins

_CONDA_PACKAGES = {
    "kubernetes": [
        "kubernetes-server=1.34",
        "kubernetes-node=1.34",
        "kubernetes-client=1.34",
        "etcd",
        "docker-compose",
    ],
    "coredns": ["coredns"],
}


@pytest.fixture(scope="session")
def base_system():
    """The root of a Debian system with systemd, Python and the locked wheels."""
    return debian_with_wheels()


@pytest.fixture(scope="session")
def source(tmp_path_factory):
    """A copy of the work tree, without the files that git ignores."""
    copy = tmp_path_factory.mktemp("source")
    listing = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    for name in subprocess.check_output(listing, cwd=PROJECT, text=True).split("\0"):
        if (PROJECT / name).is_file():
            (copy / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(PROJECT / name, copy / name)
    return copy


@pytest.fixture(scope="session")
def images(base_system, source, tmp_path_factory):
    """The archive of each image, by its key in ``images.NAMES``."""
    archives = stand_ins(base_system)
    folder = tmp_path_factory.mktemp("image")
    yield archives | build_images(source, archives, folder)
    shutil.rmtree(folder)


@pytest.fixture(scope="session")
def programs():
    """A PATH that also has Kubernetes, etcd, CoreDNS, containerd and both Compose programs."""
    folders = [install(specs, CACHE / name) for name, specs in _CONDA_PACKAGES.items()]
    return os.pathsep.join(map(str, [*folders, containerd(), podman_compose(), os.environ["PATH"]]))
