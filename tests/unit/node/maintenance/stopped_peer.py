"""The folder of a stopped peer, and the states in which a crash can leave it."""

import json
import os
import shutil
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from node.config import Folder
from pinstate.cid import raw_sha256_cid
from pinstate.log_op import LogOp, OpCodec
from pinstate.pin import Pin
from pinstate.pin_json import pin_to_json
from raft_over_libp2p.storage.bootstrap import bootstrap_cluster
from raft_over_libp2p.storage.cluster_store import NO_FLOOR, ClusterRecord, MemberFile
from raft_over_libp2p.storage.data_folder import DataFolder
from raft_over_libp2p.types import Configuration, ServerID
from tests.support.node.cli_runner import Ran, Run
from tests.support.raft.entries import entry

OTHER = ServerID("12D3KooWGeL3oCZrZwtpBA4VfA4hNCY1rj9wE92uMtbG5hF2fNdN")
OLD_CLUSTER = "ab" * 16


def pin(text: str, **options: Any) -> Pin:
    return Pin.of(raw_sha256_cid(text.encode()), name=text, **options)


def export_of(*pins: Pin) -> bytes:
    return "".join(f"{json.dumps(pin_to_json(each))}\n" for each in pins).encode()


class StoppedPeer:
    """A peer's folder, and the commands on it."""

    def __init__(self, run: Run, path: Path) -> None:
        self.run = run
        self.folder = Folder(path)
        self.id = ServerID(str(self.folder.load_identity().peer_id))

    def open(self) -> DataFolder:
        member_file = MemberFile(str(self.folder.member_file))
        return DataFolder.open(self.folder.raft, self.id, member_file=member_file)

    def was_member(self, others: Sequence[ServerID], *ops: LogOp) -> None:
        """Write what a run in a cluster with ``others`` leaves, with ``ops`` in the log."""
        entries = [entry(index, 1, OpCodec().encode(op)) for index, op in enumerate(ops, start=2)]
        with self.open() as stores:
            bootstrap_cluster(stores, Configuration.of_voters(self.id, *others))
            stores.log.write(None, entries)
            stores.cluster.save(
                ClusterRecord(floor=NO_FLOOR, cluster_id=OLD_CLUSTER, is_settled=True)
            )
        self.folder.peerstore.write_text(f"/ip4/127.0.0.1/tcp/1/p2p/{self.id}\n")

    def state(self, *arguments: str, stdin: bytes = b"") -> Ran:
        return self.run("-c", str(self.folder.path), "state", *arguments, stdin=stdin)

    def exported(self) -> dict[str, dict[str, Any]]:
        """Return the exported pins by their names."""
        ran = self.state("export")
        assert 0 == ran.code, ran.err
        return {each["name"]: each for each in map(json.loads, ran.out.splitlines())}

    def backups(self) -> list[Path]:
        return sorted(self.folder.path.glob("raft.old-*"))


@contextmanager
def crash_images(folder: Path) -> Iterator[list[Path]]:
    """Yield copies of ``folder`` from before each rename or removal in it during the block."""
    images: list[Path] = []

    def copying(change: Callable[..., None]) -> Callable[..., None]:
        def copy_and_change(*paths: Any, **options: Any) -> None:
            if Path(paths[-1]).parent == folder:
                images.append(folder.with_name(f"crash-{len(images)}"))
                # The commands delete these unread, and the segments of their logs are large.
                shutil.copytree(folder, images[-1], ignore=ignored)
            change(*paths, **options)

        return copy_and_change

    def ignored(directory: str, names: list[str]) -> list[str]:
        return [name for name in names if name == "log" and ".importing.tmp" in directory]

    with pytest.MonkeyPatch.context() as patch:
        for name in ("rename", "replace", "unlink"):
            patch.setattr(os, name, copying(getattr(os, name)))
        yield images
