"""``ipfs-cluster-ctl`` prints the same for clusters of Go peers, Python peers and both."""

import os
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest

from pinstate.cid import cid_text, raw_sha256_cid
from tests.simulation.transcripts.transcript import difference
from tests.support.long_cases import first_in_ci
from tests.support.paths import PROJECT
from tests.support.processes.cluster import Cluster, open_cluster
from tests.system.interop_cluster.transcript import FOLDER, replayed, titles

_DIFFERENCES: Final = (PROJECT / "docs/internals/divergences.md").read_text()

pytestmark = pytest.mark.ipfs_cluster


@pytest.fixture(
    scope="module",
    params=first_in_ci(1, ["python go go", "go python python", "go go go", "python python python"]),
    ids=lambda languages: languages.replace(" ", "+"),
)
def languages(request: pytest.FixtureRequest) -> str:
    return request.param


@pytest.fixture(scope="module")
def cluster(
    languages: str, network: None, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Cluster]:
    """In a mixed cluster, the member that is asked follows a leader of the other language."""
    leader = languages.rpartition(" ")[2]
    with open_cluster(tmp_path_factory.mktemp("cluster"), languages, leader=leader) as cluster:
        yield cluster


@pytest.fixture
def names(cluster: Cluster, tmp_path: Path) -> Iterator[dict[str, str]]:
    """Return the names in transcripts. Each IPFS daemon has the content; nothing is pinned."""
    folder = tmp_path / "files"
    folder.mkdir()
    names = {"FOLDER": str(folder)}
    for number, member in enumerate(cluster.members, 1):
        names |= {f"PEER{number}": member.peer_id, f"IPFS{number}": member.kubo.peer_id}
    for number in range(1, 5):
        content = f"content {number}\n".encode()
        (folder / f"file{number}").write_bytes(content)
        names[f"CID{number}"] = cid_text(raw_sha256_cid(content))
    for member in cluster.members:
        member.kubo.run("repo", "gc", "--quiet")
        member.kubo.run("block", "put", *map(str, sorted(folder.iterdir())))
    names["NOWHERE"] = cid_text(raw_sha256_cid(b"no IPFS daemon has this"))
    yield names
    cluster.remove_all_pins()


@pytest.mark.parametrize("path", sorted(FOLDER.glob("*.txt")), ids=lambda path: path.stem)
def test_ctl_prints_what_the_transcript_shows(
    cluster: Cluster, names: dict[str, str], path: Path
) -> None:
    """The peer with the lowest ID is asked. ``--rewrite`` writes down what it answers."""
    written = path.read_text()
    if not cluster.members[0].is_go and any(member.is_go for member in cluster.members):
        # divergences.md has the reason: "`pin update` of a pin with holders, beside a Go member".
        written = written.replace('"pin_update": "CID1"', '"pin_update": null')
    played = replayed(written, cluster, names)
    if os.environ.get("INTEROP_REWRITE"):
        path.write_text(played)
    elif written != played:
        pytest.fail(difference(path.name, written, played), pytrace=False)


@pytest.mark.parametrize("path", sorted(FOLDER.glob("*.txt")), ids=lambda path: path.stem)
def test_each_difference_in_a_transcript_is_documented(path: Path) -> None:
    assert [] == [
        title for title in titles(path.read_text()) if f"\n| {title} |" not in _DIFFERENCES
    ]
