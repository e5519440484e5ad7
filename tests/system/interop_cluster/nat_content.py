"""Content that travels between members whose IPFS daemons cannot reach each other."""

from secrets import token_hex

from tests.support.processes.cluster import Cluster
from tests.support.processes.daemons import Daemon

_FILE_BYTES = 3 << 20
"""Several times the window of a stream."""


def upload(cluster: Cluster, sender: Daemon, *holders: Daemon) -> tuple[str, str]:
    """Upload a new file at ``sender``, and read it from ``holders``. Return its CID and its text."""
    text = token_hex(_FILE_BYTES // 2)
    query = {
        "stream-channels": "false",
        "replication": len(holders),
        "user-allocations": ",".join(holder.peer_id for holder in holders),
    }
    with sender.http() as http:
        answer = http.post("/add", params=query, files={"file": text.encode()})
    assert answer.is_success, answer.text
    cid = answer.json()[-1]["cid"]
    cluster.wait_until(lambda: all(holder.holds(cid) for holder in holders), "the file is held")
    for holder in holders:
        assert text == holder.kubo.read(cid), holder.name
    founder = cluster.members[0]
    assert founder.kubo.read(cid) is None, "a public IPFS daemon may have passed the blocks on"
    return cid, text


def check_calls(cluster: Cluster, one: Daemon, two: Daemon) -> None:
    """Check that each of two members can upload to the other, and ask it for the pin's status."""
    for sender, holder in ((one, two), (two, one)):
        cid, _ = upload(cluster, sender, holder)
        cluster.wait_until(
            lambda s=sender, h=holder, c=cid: _status(s, h, c) == "pinned",
            f"{sender.name} learns that {holder.name} has pinned the file",
        )
    assert two.kubo.peer_id not in one.kubo.run("swarm", "peers")


def _status(asker: Daemon, holder: Daemon, cid: str) -> str | None:
    for info in asker.get(f"/pins/{cid}"):
        return info["peer_map"].get(holder.peer_id, {}).get("status")
    return None
