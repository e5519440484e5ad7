"""A script in place of ``ipfs``, for the failures that the real program cannot be made to show."""

import json
from pathlib import Path

from node.config import Folder
from node.config.settings import KuboConfig

_CONFIG = {"Addresses": {}, "Datastore": {"Spec": {"mounts": [{"type": "flatfs", "sync": False}]}}}
_INIT = f'mkdir "$IPFS_PATH"; echo \'{json.dumps(_CONFIG)}\' > "$IPFS_PATH/config"'


def script(*, version="0.40.1", init=_INIT, daemon="exit 1"):
    return f"""#!/bin/sh
PATH=/usr/bin:/bin
case $1 in
version) echo ipfs version {version};;
init) {init};;
daemon) {daemon};;
esac
"""


def write_ipfs(folder, **commands):
    folder.mkdir(exist_ok=True)
    (folder / "ipfs").write_text(script(**commands))
    (folder / "ipfs").chmod(0o755)
    return folder / "ipfs"


def config_of(path, *, is_private=True, secret_hex="ab" * 32):
    path.mkdir(exist_ok=True)
    return KuboConfig(
        folder=Folder(path),
        is_private=is_private,
        secret_hex=secret_hex,
        listen_multiaddrs=("/ip4/127.0.0.1/tcp/0",),
    )


def is_running(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0] != "Z"
    except FileNotFoundError, ProcessLookupError:
        return False
