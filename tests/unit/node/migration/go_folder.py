"""The folder of a stopped Go peer."""

import json
import shutil
import stat
from pathlib import Path

from tests.support.raft.snapshots import FIXTURES

CLUSTER = FIXTURES / "ipfs-cluster"
GO_ID = "12D3KooWMouSYH5NswSHYzd2CaDBS7XPvHCyHswANCS2W24r74E6"
LEADER_ID = "12D3KooWGeL3oCZrZwtpBA4VfA4hNCY1rj9wE92uMtbG5hF2fNdN"


def make_go_peer(base: Path, raft: Path) -> Path:
    """A stopped ipfs-cluster-service peer: its own three files, and a recorded ``raft``."""
    base.mkdir(mode=0o700)
    for name in ("identity.json", "service.json", "peerstore"):
        shutil.copyfile(CLUSTER / "service" / name, base / name)
        (base / name).chmod(0o600)
    (base / "cluster.lock").touch(mode=0o600)
    shutil.copytree(raft, base / "raft")
    return base


def look(folder: Path) -> dict[str, tuple[int, int, bytes]]:
    """Return everything in a folder: kind and mode, time of change, content."""
    found = {}
    for path in [folder, *sorted(folder.rglob("*"))]:
        status = path.lstat()
        content = path.read_bytes() if stat.S_ISREG(status.st_mode) else b""
        found[str(path)] = (status.st_mode, status.st_mtime_ns, content)
    return found


def data_of(path: Path) -> bytes:
    return path.read_bytes()


def change_settings(folder: Path, section: str, **values: object) -> None:
    service = json.loads(data_of(folder / "service.json"))
    service[section] |= values
    (folder / "service.json").write_text(json.dumps(service))
