"""The configuration of simulated members."""

from dataclasses import replace
from pathlib import Path

from node.config import Folder, NodeConfig, load_config
from node.config.service_json import ServiceJSON
from tests.simulation.content.profiles import Profile


def config_of(profile: Profile, path: Path) -> NodeConfig:
    """Return the defaults with fewer heartbeats and more frequent duties, so that a seed is cheap."""
    folder = Folder(path)
    service = ServiceJSON.default(folder.service_json)
    cluster = {
        "mdns_interval": "0s",
        "state_sync_interval": f"{profile.state_sync_interval_s}s",
        "pin_recover_interval": f"{profile.pin_recover_interval_s}s",
        "disable_repinning": not profile.repins,
        "replication_factor_min": 1,
        "replication_factor_max": 2,
    }
    for key, value in cluster.items():
        service.set(("cluster",), key, value)
    service.set(("ipfs_connector", "ipfshttp"), "pin_timeout", "20s")
    service.set(("consensus", "raft_node"), "scrub_interval", f"{profile.scrub_interval_s}s")
    service.set(("consensus", "raft_node"), "repair_after", f"{profile.repair_after_s}s")
    service.set(("consensus", "raft_node"), "gc_watermark", profile.gc_watermark)
    service.write()
    config = load_config(folder, {})
    raft = replace(
        config.consensus.raft,
        heartbeat_timeout_s=5,
        election_timeout_s=5,
        leader_lease_timeout_s=4,
        commit_timeout_s=2,
        max_append_entries=profile.max_append_entries,
    )
    if profile.compacts_log:
        raft = replace(raft, trailing_logs=0, snapshot_threshold=4, snapshot_interval_s=10)
    return replace(config, consensus=replace(config.consensus, raft=raft))
