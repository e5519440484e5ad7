"""The folder of a Go peer with CRDT consensus."""

import json
from pathlib import Path

from tests.support.node.cli_runner import Run
from tests.unit.node.maintenance.stopped_peer import StoppedPeer


def crdt_peer(run: Run, tmp_path: Path, trusted: str = "*", **cluster: object) -> StoppedPeer:
    assert 0 == run("init", "--ipfs", "none").code
    peer = StoppedPeer(run, tmp_path / "peer")
    service = json.loads(peer.folder.service_json.read_text())
    service["consensus"] = {"crdt": {"cluster_name": "c", "trusted_peers": [trusted]}}
    service["datastore"] = {"pebble": {}}
    service["cluster"] |= cluster
    peer.folder.service_json.write_text(json.dumps(service))
    return peer
