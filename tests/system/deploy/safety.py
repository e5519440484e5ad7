"""Checks that a peer syncs its blocks, and that nobody can read from it without a password or a key."""

import json
import secrets
import shlex
from pathlib import Path

from node.kubo.block_files import MARK_NAME
from tests.system.deploy import outsider

EVERYTHING = {"blocks", "content", "pins"}
_LISTENING = "0A"
"""The state of a listening socket in ``/proc/net/tcp``."""


def is_synced(run, peer):
    """Tell whether the peer or else its Kubo syncs the blocks. ``peer`` begins a command beside the peer."""
    config = json.loads(run(f"{peer} sh -c 'cat $IPFS_PATH/config'").stdout)
    [flatfs] = [each for each in config["Datastore"]["Spec"]["mounts"] if each["type"] == "flatfs"]
    return flatfs["sync"] or MARK_NAME in run(f"{peer} sh -c 'ls $IPFS_PATH/'").stdout.split()


class Target:
    """A peer at the IP address ``host``, with a new file that all members have.

    ``run`` runs a script. ``peer`` and ``ipfs`` begin a command beside the peer and one of its Kubo.
    """

    def __init__(self, run, host, *, peer, ipfs):
        self._run, self._peer, text = run, peer, secrets.token_hex()
        added = run(f"echo {text} | {peer} raft-node add --quieter --wait -").stdout
        # Every port counts, so that a gateway or an API that nobody has thought of is found, too.
        sockets = map(str.split, run(f"{peer} sh -c 'cat /proc/net/tcp*'").stdout.splitlines())
        ports = {int(each[1].partition(":")[2], 16) for each in sockets if each[3] == _LISTENING}
        addresses = json.loads(run(f"{ipfs} id").stdout)["Addresses"]
        self._arguments = {
            "host": host,
            "ports": sorted(ports),
            "addresses": [
                each for each in addresses if each.startswith("/ip4/") and "/tcp/" in each
            ],
            "cid": added.strip(),
            "text": text,
        }

    def readable_by(self, python, **keys):
        """Return the part of ``EVERYTHING`` that the command ``python`` gets with these ``keys``."""
        command = f"{python} - {shlex.quote(json.dumps(self._arguments | keys))}"
        return set(self._run(command, stdin=Path(outsider.__file__).read_text()).stdout.split())

    def check_is_safe(self, python, password):
        """Check the syncs, and that an outsider gets nothing. With the keys, it must get everything."""
        key = self._run(f"{self._peer} sh -c 'cat $IPFS_PATH/swarm.key'").stdout
        assert is_synced(self._run, self._peer)
        without_keys = self.readable_by(python)
        with_keys = self.readable_by(python, password=password, swarm_key=key)
        assert (set(), EVERYTHING) == (without_keys, with_keys), (without_keys, with_keys)
