"""`pin rm --keep-last` prunes versions that only a Go member holds, while Go leads."""

import time
from pathlib import Path

import pytest

from tests.support.processes.cluster import open_cluster

pytestmark = pytest.mark.ipfs_cluster


def test_old_version_goes_only_when_a_newer_one_has_data(network: None, tmp_path: Path) -> None:
    with open_cluster(tmp_path, "python go", leader="go") as cluster:
        ours, go = cluster.members
        dump, prune = tmp_path / "dumps/db.sql", ("pin", "rm", "--name", "db", "--keep-last", "1")
        dump.parent.mkdir()

        def add(text: str) -> str:
            time.sleep(1)  # Dates have whole seconds.
            dump.write_text(text)
            options = ["--name", "db", "--rmin", "1", "--rmax", "1", "--allocations", go.peer_id]
            added = go.ctl("add", "-r", "-Q", "--wait", *options, str(dump.parent))
            assert 0 == added.returncode, added
            return added.stdout.strip()

        versions = {add("first"), add("")}
        refused = ours.command(*prune)
        assert (1, versions) == (refused.returncode, go.pins())
        assert "have no data" in refused.stderr

        newest = add("third")
        pruned = ours.command(*prune, "--wait")

        assert (0, {newest}) == (pruned.returncode, go.pins()), pruned
        assert not any(map(go.holds, versions))
        assert "third" == ours.command("cat", f"{newest}/db.sql").stdout
