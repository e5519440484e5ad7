"""Builds the project's image, and stand-ins for the images that come from a registry.

The stand-in for ``python:3.14-slim`` is Debian 12 with conda-forge's Python. The one for Kubo has the
layout of Kubo's own image: BusyBox, tini, gosu, and the start scripts from Kubo's source.
It has telemetry and Kubo's public configuration service switched off.
"""

import json
import shutil
import subprocess
import tempfile
from pathlib import Path

from tests.support.paths import PROJECT
from tests.support.processes.go_build import build_ipfs
from tests.system.deploy.base_system import CACHE, cached
from tests.system.deploy.podman import set_up_podman
from tests.system.deploy.sandbox import Sandbox

NAMES = {
    "python": "docker.io/library/python:3.14-slim",
    "kubo": "docker.io/ipfs/kubo:v0.43.1",
    "pause": "localhost/pause:latest",
    "raft-node": "localhost/raft-node:latest",
}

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


def build_image(source, python_archive, folder):
    """Build ``packaging/Dockerfile`` of the tree ``source`` in ``folder``, and return the archive."""
    name = NAMES["raft-node"]
    with Sandbox(folder) as sandbox:
        set_up_podman(sandbox, [python_archive])
        sandbox.run(
            f"podman build --pull-never --network none --tag {name} "
            f"--file '{source}/packaging/Dockerfile' '{source}'",
            timeout_s=1800,
        )
        sandbox.run(f"podman save --quiet --output raft-node.tar {name}; podman rmi --all --force")
    return folder / "raft-node.tar"


def syncs_blocks(spec):
    """Tell whether flatfs syncs, from the output of ``ipfs config Datastore.Spec``."""
    [flatfs] = [each for each in json.loads(spec)["mounts"] if each["type"] == "flatfs"]
    return flatfs["sync"]


def _kubo_source():
    return subprocess.check_output(
        ["go", "list", "-m", "-f", "{{.Dir}}", "github.com/ipfs/kubo"],
        cwd=PROJECT / "tests/support/processes/go/kubo",
        text=True,
        timeout=300,
    ).strip()
