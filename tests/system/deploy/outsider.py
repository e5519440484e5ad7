"""``python - TARGET`` prints what a client gets from a peer of the case: pins, content and blocks.

It runs as another user or in another container, and needs ``ipfs`` on the PATH. TARGET is the JSON of
the arguments of ``main``.
"""

import base64
import json
import os
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection, HTTPException
from pathlib import Path

_LISTS = ("GET /pins", "GET /allocations", "POST /api/v0/pin/ls")
_READS = ("GET /ipfs/{cid}", "POST /api/v0/cat?arg={cid}")
_TIMEOUT_S = 20
_KUBO_SETTINGS = {
    "Addresses": {"Swarm": ["/ip4/127.0.0.1/tcp/0"], "API": ["/ip4/127.0.0.1/tcp/0"]},
    "AutoTLS": {"Enabled": False},
    "Internal": {"Bitswap": {"BroadcastControl": {"Enable": False}}},
    "Routing": {"Type": "none"},
}
"""This Kubo dials only the peer's Kubo, and asks it for each block."""


def _body(host, port, request, password):
    """Return the body of a successful response. A port that speaks no HTTP gives an empty one."""
    login = base64.b64encode(f"admin:{password}".encode()).decode()
    headers = {"Authorization": f"Basic {login}"} if password else {}
    connection = HTTPConnection(host, port, timeout=_TIMEOUT_S)
    try:
        connection.request(*request.split(), headers=headers)
        response = connection.getresponse()
        return response.read() if response.status == 200 else b""
    except OSError, HTTPException:
        return b""
    finally:
        connection.close()


def _block(addresses, cid, swarm_key):
    """Return the block that a new Kubo gets from the Kubo at ``addresses``."""
    with tempfile.TemporaryDirectory() as folder:
        os.environ.update(HOME=folder, IPFS_PATH=folder, IPFS_TELEMETRY="off")
        subprocess.check_output(["ipfs", "init", "--profile=test,autoconf-off"])
        config = Path(folder, "config")
        config.write_text(json.dumps(json.loads(config.read_text()) | _KUBO_SETTINGS))
        if swarm_key:
            Path(folder, "swarm.key").write_text(swarm_key)
        ipfs = ["ipfs", f"--timeout={_TIMEOUT_S}s"]
        with subprocess.Popen(["ipfs", "daemon"], stdout=subprocess.PIPE) as daemon:
            try:
                assert b"Daemon is ready\n" in daemon.stdout, "Kubo did not start"
                subprocess.run([*ipfs, "swarm", "connect", *addresses], stdout=sys.stderr)
                if not subprocess.check_output([*ipfs, "swarm", "peers"]):
                    return b""
                return subprocess.run([*ipfs, "block", "get", cid], stdout=subprocess.PIPE).stdout
            finally:
                daemon.kill()


def main(*, host, ports, addresses, cid, text, password="", swarm_key=""):
    """Ask each of the ``ports`` and Kubo for the file ``cid``, whose only block contains ``text``."""

    def bodies(requests):
        asked = [
            (host, port, each.format(cid=cid), password) for port in ports for each in requests
        ]
        return [pool.submit(_body, *each) for each in asked]

    with ThreadPoolExecutor(64) as pool:
        lists, reads = bodies(_LISTS), bodies(_READS)
        found = {
            "blocks": text.encode() in _block(addresses, cid, swarm_key),
            "content": any(text.encode() in each.result() for each in reads),
            "pins": any(cid.encode() in each.result() for each in lists),
        }
    sys.stdout.write(" ".join(name for name, is_found in found.items() if is_found))


if __name__ == "__main__":
    main(**json.loads(sys.argv[1]))
