"""Builds the project's image, and stand-ins for the images that come from a registry.

The stand-in for ``python:3.14-slim`` is Debian 12 with conda-forge's Python. The one for Kubo has the
layout of Kubo's own image: BusyBox, tini, gosu, and the start scripts from Kubo's source.
It has telemetry and Kubo's public configuration service switched off.
"""

import shutil
import subprocess
import tempfile
from pathlib import Path

from tests.support.paths import PROJECT
from tests.support.processes.go_build import build_ipfs
from tests.support.releases import extract_release
from tests.system.deploy.base_system import CACHE, cached
from tests.system.deploy.podman import set_up_podman
from tests.system.deploy.sandbox import Sandbox

NAMES = {
    "python": "docker.io/library/python:3.14-slim",
    "kubo": "docker.io/ipfs/kubo:v0.43.1",
    "pause": "localhost/pause:latest",
    "raft-node": "localhost/raft-node:latest",
    "0.8": "localhost/raft-node:0.8",
}
PACKAGING_OF_0_8 = Path(__file__).with_name("packaging-of-6f1cf11")
"""The compose file, the manifests and the entry point of release 0.8, unchanged."""

_IMAGE_OF_0_8 = f"""
FROM {NAMES["raft-node"]}
USER 0
RUN rm /usr/local/bin/ipfs
USER 9096
COPY entrypoint.sh /usr/local/bin/
COPY . /release
ENV PYTHONPATH=/release
"""
"""This image has the code and the entry point of release 0.8, and today's libraries."""

_PATH = "PATH=/usr/local/bin:/usr/local/sbin:/usr/sbin:/usr/bin:/sbin:/bin"
_STAND_INS = f"""
tar -C "$DEBIAN" -c . | podman import --change 'ENV={_PATH}' --change ENV=LANG=C.UTF-8 \
  - {NAMES["python"]}

mkdir pause; cp /usr/bin/catatonit pause
tar -C pause -c . | podman import --change 'ENTRYPOINT=["/catatonit","-P"]' - {NAMES["pause"]}

mkdir -p kubo/{{bin,sbin,etc,tmp,usr/local/bin,data/ipfs,container-init.d}}
chmod 1777 kubo/tmp; chown 1000:100 kubo/data/ipfs kubo/container-init.d
cp "$DEBIAN/bin/busybox" kubo/bin; chroot kubo /bin/busybox --install -s /bin
cp "$DEBIAN/usr/bin/tini-static" kubo/sbin/tini; cp "$DEBIAN/usr/sbin/gosu" kubo/sbin
cp "$IPFS" kubo/usr/local/bin/ipfs
install "$KUBO_SOURCE/bin/container_daemon" kubo/usr/local/bin/start_ipfs
install "$KUBO_SOURCE/bin/container_init_run" kubo/usr/local/bin
for library in $(ldd "$DEBIAN/usr/sbin/gosu" | grep -o '/[^ ]*'); do
  install -D "$DEBIAN$library" "kubo$library"
done
echo 'ipfs config profile apply autoconf-off >/dev/null' > kubo/container-init.d/00-offline.sh
printf '%s\\n' root:x:0:0::/root:/bin/sh ipfs:x:1000:100::/data/ipfs:/bin/sh > kubo/etc/passwd
printf '%s\\n' root:x:0: users:x:100: > kubo/etc/group
tar -C kubo -c . | podman import --change 'ENV={_PATH}' --change ENV=IPFS_PATH=/data/ipfs \
  --change ENV=IPFS_TELEMETRY=off \
  --change VOLUME=/data/ipfs --change 'ENTRYPOINT=["/sbin/tini","--","/usr/local/bin/start_ipfs"]' \
  --change 'CMD=["daemon","--migrate=true"]' - {NAMES["kubo"]}
"""


def stand_ins(debian):
    """Return the archives of the stand-ins, by their keys in ``NAMES``."""
    ipfs = build_ipfs()
    names = ("python", "kubo", "pause")

    def build(folder):
        with tempfile.TemporaryDirectory(dir=CACHE) as work, Sandbox(work) as sandbox:
            set_up_podman(sandbox)
            sandbox.environment |= {
                "DEBIAN": str(debian),
                "IPFS": str(ipfs),
                "KUBO_SOURCE": _kubo_source(),
            }
            sandbox.run(_STAND_INS)
            for name in names:
                sandbox.run(f"podman save --quiet --output {name}.tar {NAMES[name]}")
                shutil.move(Path(work, f"{name}.tar"), folder)

    folder = cached("stand-ins", (_STAND_INS, debian.name, ipfs.parent.name), build)
    return {name: folder / f"{name}.tar" for name in names}


def build_images(source, archives, folder):
    """Build ``packaging/Dockerfile`` of the tree ``source`` and the image of 0.8. Return their archives."""
    release = extract_release("6f1cf11", folder / "release")
    shutil.copy(PACKAGING_OF_0_8 / "entrypoint.sh", release)
    (release / "Containerfile").write_text(_IMAGE_OF_0_8)
    contexts = {"raft-node": f"--file '{source}/packaging/Dockerfile' '{source}'", "0.8": "release"}
    with Sandbox(folder) as sandbox:
        set_up_podman(sandbox, [archives["python"], archives["kubo"]])
        for key, context in contexts.items():
            build = f"podman build --pull-never --network none --tag {NAMES[key]} {context}"
            sandbox.run(build, timeout_s=1800)
            sandbox.run(f"podman save --quiet --output {key}.tar {NAMES[key]}")
        sandbox.run("podman rmi --all --force")
    return {key: folder / f"{key}.tar" for key in contexts}


def _kubo_source():
    return subprocess.check_output(
        ["go", "list", "-m", "-f", "{{.Dir}}", "github.com/ipfs/kubo"],
        cwd=PROJECT / "tests/support/processes/go/kubo",
        text=True,
        timeout=300,
    ).strip()
