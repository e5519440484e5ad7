"""``python -m tests.system.deploy [pytest's arguments]`` runs all cases, and counts them in its last line."""

import os
import shutil
import sys
from pathlib import Path

import pytest

from tests.system.case_count import CaseCount

_PACKAGES = {
    "debootstrap": "debootstrap",
    "systemd-nspawn": "systemd-container",
    "podman": "podman",
    "crun": "crun",
    "runc": "runc",
    "catatonit": "catatonit",
    "iptables": "iptables",
    "ip": "iproute2",
    "/usr/lib/podman/netavark": "netavark",
    "/usr/lib/podman/aardvark-dns": "aardvark-dns",
    "/usr/lib/cni/bridge": "containernetworking-plugins",
}
"""The programs that the machine must have, each with its package in Debian 12."""

_CASE_TIMEOUT_S = 3600
"""The first case also waits for the downloads and the images."""


def main(arguments):
    """Run the cases and return pytest's exit code. A case that cannot run here has failed."""
    if os.geteuid() != 0:
        sys.exit("make deploy-check needs root, because it creates namespaces")
    if missing := [package for name, package in _PACKAGES.items() if not shutil.which(name)]:
        sys.exit(f"Run this first: apt-get install --no-install-recommends {' '.join(missing)}")
    os.environ["CI"] = "true"
    options = ["python_files=check_*.py", "faulthandler_timeout=0", f"timeout={_CASE_TIMEOUT_S}"]
    count = CaseCount()
    code = pytest.main(
        [str(Path(__file__).parent), *(f"--override-ini={o}" for o in options), *arguments],
        plugins=[count],
    )
    cases = len(count.passed | count.failed)
    sys.stdout.write(f"\ndeploy: {cases} cases, {len(count.failed)} failed\n")
    return int(code)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
