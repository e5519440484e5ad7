"""The steps that ``migrate to-go`` prints, with which the operator starts Go and a formerly managed Kubo.

``base`` is the peer's old folder, and ``target`` its new one, if any. The steps are read from the converted
files, so a later run can print them again.
"""

import os
import shlex
from pathlib import Path

from node.config import Folder, NodeConfig, load_config
from node.config.file_status import is_file
from node.config.folder_access import user_name
from node.escaping import json_text
from node.kubo.handover import Handover, find_handover
from node.swarm.own_addresses import own_addresses


def steps_for_go(base: str, target: str | None) -> dict[str, str]:
    """Return the steps by their names, in order."""
    steps, config = {}, load_config(Folder(Path(target or base)))
    if not os.geteuid() and (owner := config.folder.owner()):
        steps["user"] = (
            f"Run the next commands as {user_name(owner.st_uid)}, who could not use the files of root."
        )
    if kubo := find_handover(Folder(Path(base)), config.ipfs.node_multiaddr):
        steps["start Kubo"] = kubo.command("daemon --migrate=true")
        steps["wait"] = f"Go on only when Kubo says `Daemon is ready`. Keep {kubo.repository}."
    steps["next"] = f"ipfs-cluster-service --config {shlex.quote(target or base)} daemon"
    if kubo and kubo.is_private:
        steps |= _peering_steps(kubo, config)
    return steps


def earlier_steps_for_go(base: str, target: str | None) -> dict[str, str]:
    """Return the steps of an earlier ``to-go`` that has handed a managed Kubo over, or else none."""
    new = Folder(Path(target or base))
    # A migration to a new folder leaves a file in place of the old folder ``raft``.
    if (target and not is_file(Folder(Path(base)).raft)) or not is_file(new.service_json):
        return {}
    if not is_file(load_config(new).data_folder / "raft.db"):  # Only Go has this file.
        return {}
    steps = steps_for_go(base, target)
    return steps if "start Kubo" in steps else {}


def _peering_steps(kubo: Handover, config: NodeConfig) -> dict[str, str]:
    # Announced addresses come first, because behind NAT the other members cannot reach the local ones.
    hosts = (each.partition("/tcp/")[0] for each in config.cluster.announce_multiaddrs)
    ports = {each.partition("/tcp/")[2] for each in kubo.listen_multiaddrs} - {""}
    addresses = [f"{host}/tcp/{port}" for host in hosts for port in sorted(ports)]
    addresses += own_addresses((), kubo.listen_multiaddrs)
    return {
        "Kubo entry": json_text({"ID": kubo.kubo_id, "Addrs": addresses}),
        "at the end": "Private Kubos need a list to find each other after a restart. When all members "
        "have moved, set ENTRIES to all their Kubo entries, with commas between them. Then run this "
        "command of each member, and restart its Kubo:",
        "connect": kubo.command('config --json Peering.Peers "[${ENTRIES:?}]"'),
    }
