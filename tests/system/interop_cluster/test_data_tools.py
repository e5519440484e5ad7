"""The real ipfsspec and pandas run the manual's example, at a holder and at another member."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.paths import PROJECT
from tests.support.processes.cluster import PATIENCE_S, open_cluster

pytestmark = pytest.mark.ipfs_cluster

_MANUAL = PROJECT / "docs/guide/files.md"
_WRITE = """
import pandas, pathlib
written = pandas.DataFrame({"n": range(60_000), "text": [f"größe {n}" for n in range(60_000)]})
if not pathlib.Path("data").exists():
    pathlib.Path("data/more").mkdir(parents=True)
    written.to_csv("data/sales.csv", index=False)
    written.to_parquet("data/sales.parquet")
    for number in range(120):
        pathlib.Path(f"data/more/ö {number}.csv").write_text(str(number))
"""
_CHECK = """
assert written.equals(from_csv) and written.equals(from_parquet)
assert sorted(names) == sorted(cid + str(p)[4:] for p in pathlib.Path("data").rglob("*.csv"))
ipfs = fsspec.filesystem("ipfs")
for entry in ipfs.ls(f"{cid}/more")[:5]:
    data = pathlib.Path(entry["name"].replace(cid, "data")).read_bytes()
    assert (data, data, len(data)) == (ipfs.cat(entry["name"]), ipfs.cat(entry["CID"]), entry["size"])
assert not ipfs.exists(f"{cid}/missing")
"""


def _python(folder: Path, program: str, gateway: str = "") -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-c", program],
        cwd=folder,
        env=os.environ | {"IPFS_GATEWAY": gateway},
        capture_output=True,
        text=True,
        timeout=PATIENCE_S,
    )


@pytest.mark.long
@pytest.mark.usefixtures("network")
def test_ipfsspec_and_pandas_read_with_and_without_a_password(tmp_path: Path) -> None:
    [example] = re.findall(r"```python\n(.*?)```", _MANUAL.read_text(), re.DOTALL)
    _python(tmp_path, _WRITE).check_returncode()
    with open_cluster(tmp_path, "python python") as cluster:
        holder, asked = cluster.members
        options = "-rQ", "--rmin=1", "--rmax=1", f"--allocations={holder.peer_id}"
        cid = holder.command("add", *options, str(tmp_path / "data")).stdout.strip()
        program = f"{_WRITE}cid = {cid!r}\n{example}{_CHECK}"
        done = _python(tmp_path, program, holder.url)
        assert 0 == done.returncode, done.stderr

        with asked.settings() as service:
            service["consensus"]["raft_node"]["api_users"] = {
                "ann": {"password": "p@ss/word", "role": "read"},
                "root": {"password": "another", "role": "admin"},
            }
        asked.command("reload").check_returncode()
        done = _python(tmp_path, program, asked.url.replace("//", "//ann:p%40ss%2Fword@"))
        assert 0 == done.returncode, done.stderr
        assert "Unauthorized" in _python(tmp_path, program, asked.url).stderr
        assert not cluster.members[1].holds(cid)
