"""What the real Kubo and ``ipfs-cluster-ctl`` print is imported, through our peer and a Go peer."""

from pathlib import Path

import pytest

from tests.support.processes.cluster import open_cluster
from tests.system.interop_cluster.manual import run

pytestmark = pytest.mark.ipfs_cluster


@pytest.mark.usefixtures("network")
def test_output_of_kubo_and_ctl_is_imported(tmp_path: Path) -> None:
    site = tmp_path / "site"
    site.mkdir()
    (site / "a b.txt").write_text("inside")
    (tmp_path / "notes").write_text("notes")
    with open_cluster(tmp_path, "python go", leader="go") as cluster:
        ours, go = cluster.members

        def pins() -> dict[str, tuple[str, str]]:
            return {pin["name"]: (pin["cid"], pin["mode"]) for pin in ours.get("/allocations")}

        for cid in ours.kubo.run("pin", "ls", "-q").split():  # A new Kubo pins the empty folder.
            ours.kubo.run("pin", "rm", cid)
        added = ours.kubo.run("add", "-r", "--pin-name=site", str(site))
        inner, root = (line.split()[1] for line in added.splitlines())
        notes = ours.kubo.run("add", "-Q", "--pin=false", str(tmp_path / "notes")).strip()
        ours.kubo.run("pin", "add", "-r=false", "--name=my | notes", notes)
        as_text = ours.kubo.run("pin", "ls", "--names")
        as_json = ours.kubo.run("pin", "ls", "--names", "--enc=json")

        assert "\n1 added\n" in run(go, "pin", "import", "-", stdin=added)
        assert "\n2 added\n" in run(ours, "pin", "import", "-", stdin=as_text)
        cluster.wait_until(lambda: {root, notes} == go.pins() == ours.pins(), "both have the pins")
        assert {"site": (root, "recursive"), "my | notes": (notes, "direct")} == pins()

        # A Go peer may store a direct pin with the depth of an earlier one, so it gets its own lists.
        for member, listing in (
            (ours, as_json),
            (ours, ours.ctl("pin", "ls").stdout),
            (go, go.ctl("pin", "ls").stdout),
            (go, go.ctl("--enc=json", "pin", "ls").stdout),
        ):
            shown = run(member, "pin", "import", "--dry-run", "-", stdin=listing)
            assert "dry run: 0 new, 0 changed, 2 unchanged" in shown

        run(
            ours, "pin", "import", "-", stdin=f"https://gateway.invalid/ipfs/{root}/a%20b.txt inner"
        )
        cluster.wait_until(
            lambda: pins().get("inner") == (inner, "recursive"), "the path is pinned"
        )
