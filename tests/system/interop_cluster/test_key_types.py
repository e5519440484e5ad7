"""Go and Python peers with ECDSA and secp256k1 keys."""

from pathlib import Path

import pytest

from tests.support import stand_ins
from tests.support.other_key_types import go_identity, secp256k1_identity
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


def test_secp256k1_keys_work_between_the_stand_in_go_and_the_installed_coincurve(
    network: None, tmp_path: Path
) -> None:
    keys = tuple(secp256k1_identity() for _ in range(3))
    with open_cluster(tmp_path, "python python go", leader="python", keys=keys) as cluster:
        member = cluster.members[0]
        member.stop()
        # A fork would already have imported the installed package.
        member.environment["PYTHONPATH"], member.may_fork = stand_ins.PYTHONPATH, False
        member.start()
        cluster.wait_until_ready()  # Each peer has verified the signatures of the others' metrics.
        cid = member.kubo.add("content")
        added = member.command("pin", "add", "--wait", cid)

        assert 0 == added.returncode, added.stderr
        assert [True] * 3 == [each.holds(cid) for each in cluster.members]
        assert "libsecp256k1" not in Path(f"/proc/{member.process.pid}/maps").read_text()
