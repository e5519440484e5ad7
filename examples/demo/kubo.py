"""The IPFS daemons (Kubo) of the peers. They know no IPFS peers but each other."""

from __future__ import annotations

import hashlib
import json
import re
import shutil
import subprocess
from base64 import b32encode
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

import conda_forge
from processes import DaemonProcess, run_command

_OLDEST = (0, 39)
"""The first release that can remove a damaged block."""
VERSION = "0.40.1"
"""The release that the demo installs."""
_INSTALL_S = 180
_SHA256_PREFIX = b"\x12\x20"


def kubo_on_path() -> str | None:
    """Return the ``ipfs`` on the PATH, unless it is too old or does not run."""
    if binary := shutil.which("ipfs"):
        with suppress(OSError, subprocess.SubprocessError):
            said = subprocess.check_output([binary, "version"], text=True, timeout=60)  # noqa: S603
            version = re.search(r"(\d+)\.(\d+)", said)
            if version and (int(version[1]), int(version[2])) >= _OLDEST:
                return str(Path(binary).absolute())
    return None


def install_kubo() -> str:
    """Return the ``ipfs`` in the project's cache, and install it first if necessary.

    Raises:
        conda_forge.InstallFailed: Kubo could not be installed.
    """
    folder = conda_forge.CACHE / f"kubo-{VERSION}"
    return str(conda_forge.install([f"kubo=={VERSION}"], folder, timeout_s=_INSTALL_S) / "ipfs")


def block_file(repository: Path, block: bytes) -> Path:
    """Return the file in which Kubo keeps ``block``."""
    key = b32encode(_SHA256_PREFIX + hashlib.sha256(block).digest()).decode().rstrip("=")
    return repository / "blocks" / key[-3:-1] / f"{key}.data"


async def create_kubos(
    binary: str, folder: Path, api_ports: Sequence[int], swarm_ports: Sequence[int]
) -> list[DaemonProcess]:
    """Create the repositories ``ipfs-1``, ``ipfs-2`` and so on in ``folder``, one for each port.

    Returns the daemons, which do not run yet.
    """
    repositories = [folder / f"ipfs-{number}" for number in range(1, len(api_ports) + 1)]
    peers = []
    for repository, swarm_port in zip(repositories, swarm_ports, strict=True):
        # The profile "test": no bootstrap peers, no search in the local network, no downloads.
        await run_command(
            [binary, "--repo-dir", str(repository), "init", "--profile=test"], folder=folder
        )
        config = json.loads((repository / "config").read_text())
        address = f"/ip4/127.0.0.1/tcp/{swarm_port}"
        peers.append({"ID": config["Identity"]["PeerID"], "Addrs": [address]})
    for repository, api_port, peer in zip(repositories, api_ports, peers, strict=True):
        config = json.loads((repository / "config").read_text())
        config["Addresses"] |= {
            "API": f"/ip4/127.0.0.1/tcp/{api_port}",
            "Gateway": [],
            "Swarm": peer["Addrs"],
        }
        config |= {
            "Peering": {"Peers": [other for other in peers if other is not peer]},
            "Plugins": {"Plugins": {"telemetry": {"Disabled": True}}},
            "Routing": {"Type": "none"},
        }
        (repository / "config").write_text(json.dumps(config, indent=2))
    return [
        DaemonProcess(
            [binary, "--repo-dir", str(repository), "daemon"], repository.with_suffix(".log")
        )
        for repository in repositories
    ]
