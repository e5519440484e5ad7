"""Go and Python peers with ECDSA keys, read through links as Kubernetes mounts them."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.other_key_types import go_identity
from tests.support.processes.cluster import open_cluster
from tests.system.interop_cluster.manual import replace

pytestmark = pytest.mark.ipfs_cluster


@pytest.mark.long
def test_go_peer_with_an_ecdsa_key_and_linked_files_is_replaced(
    network: None, tmp_path: Path
) -> None:
    keys = (go_identity("P-256"), go_identity("P-384"))
    with open_cluster(tmp_path, "python go", leader="go", keys=keys) as cluster:
        cluster.wait_until_ready()  # Each peer has verified the signatures of the other's metrics.
        writer, replaced = cluster.members
        files = [replaced.folder / name for name in ("identity.json", "service.json")]
        for file in files:
            file.symlink_to(file.rename(tmp_path / f"mounted-{file.name}"))

        replace(replaced, "python")
        cluster.wait_until_ready()
        cid = writer.kubo.add("content")
        added = writer.command("pin", "add", "--wait", cid)

        assert (0, True) == (added.returncode, replaced.holds(cid)), added.stderr
        assert files[0].is_symlink()
