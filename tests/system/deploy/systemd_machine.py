"""A Debian system that boots systemd in a sandbox, with a peer installed by the manual's commands."""

import json
import shlex
import shutil
from pathlib import Path

from tests.support.waiting import until
from tests.system.deploy.manual import blocks_of

SERVICE_JSON = "/var/lib/raft-node/peer/service.json"
PATIENCE_S = 300

_KUBO_UNIT = """
[Service]
Environment=IPFS_PATH=/var/lib/ipfs IPFS_TELEMETRY=off
Type=notify
ExecStart=/usr/local/bin/ipfs daemon --offline
[Install]
WantedBy=multi-user.target
"""
_BOOT = (
    "exec systemd-nspawn --directory root --boot --machine peer --register=no --keep-unit "
    "--private-network --console=passive --resolv-conf=off --link-journal=no"
)


def wait_until(holds, what):
    """Return the first true result of ``holds()``."""
    return until(holds, within_s=PATIENCE_S, every_s=0.5, explain=lambda: f"expected: {what}")


class Machine:
    """The system's disk is the folder ``root`` of the sandbox. Its network has only loopback."""

    def __init__(self, sandbox):
        self._sandbox = sandbox
        self._root = sandbox.folder / "root"

    def install(self, base_system, source, kubo):
        """Boot a copy of ``base_system``, start Kubo, and follow the manual.

        Once the manual's peer is ready on its managed Kubo, it changes to the Kubo of the system. So
        the cases cover both kinds: the case of a managed Kubo creates a peer of its own.
        """
        self._sandbox.run(f"cp -a {base_system} root; cp -a {source} root/root/source")
        shutil.copy(kubo, self._root / "usr/local/bin/ipfs")
        self.write("/etc/systemd/system/ipfs.service", _KUBO_UNIT)
        self.write("/etc/hosts", "127.0.0.1 localhost peer\n")
        self.boot()
        self.run(
            "export IPFS_PATH=/var/lib/ipfs IPFS_TELEMETRY=off; ipfs init --profile test;"
            "ipfs config Addresses.API /ip4/127.0.0.1/tcp/5001; systemctl enable --now ipfs"
        )
        self.run("cd /root/source\n" + "".join(blocks_of("systemd")), timeout_s=1800)
        self.wait_until_ready()
        assert "managed Kubo" in self.run("journalctl --sync; journalctl -u raft-node").stdout
        self.set("ipfs_connector.ipfshttp.node_multiaddress", "/ip4/127.0.0.1/tcp/5001")
        self.run("systemctl restart raft-node")

    def boot(self):
        """Start systemd, and wait until it has started its units."""
        self._nspawn = self._sandbox.start(f"echo $$ > nspawn.pid; {_BOOT}", "boot.log")

        def has_booted():
            assert self._nspawn.poll() is None, (self._sandbox.folder / "boot.log").read_text()
            found = self._sandbox.run("pgrep -x systemd -P $(cat nspawn.pid)", check=False)
            self._init = found.stdout.strip()
            state = self._init and self.run("systemctl is-system-running", check=False).stdout
            return state.strip() in {"running", "degraded"}

        wait_until(has_booted, "the boot")

    def shut_down(self, *, is_killed=False):
        """End all processes, in systemd's order or all at once."""
        if is_killed:
            self._sandbox.run(f"kill -KILL {self._init}")
        else:
            self.run("systemctl reboot", check=False)  # The shutdown may end this command.
        self._nspawn.wait(PATIENCE_S)

    def run(self, script, **options):
        """Run ``script`` as root. The options are those of ``Sandbox.run``."""
        environment = "HOME=/root LANG=C.UTF-8 PATH=/usr/local/bin:/usr/bin:/usr/sbin"
        enter = f"nsenter --target {self._init} --all env -i {environment}"
        return self._sandbox.run(f"{enter} bash -e -o pipefail -c {shlex.quote(script)}", **options)

    def file(self, path):
        """Return where the tests find the system's file ``path``."""
        return self._root / Path(path).relative_to("/")

    def write(self, path, text):
        """Write a file. One that exists keeps its owner and its mode."""
        self.file(path).write_text(text)

    def set(self, name, value):
        """Change the setting with the dotted ``name`` in service.json."""
        table = settings = json.loads(self.file(SERVICE_JSON).read_text())
        *sections, key = name.split(".")
        for section in sections:
            table = table.setdefault(section, {})
        table[key] = value
        self.write(SERVICE_JSON, json.dumps(settings))

    def unit(self, name):
        """Return a property of the peer's unit."""
        return self.run(f"systemctl show --value --property {name} raft-node").stdout.strip()

    def journal(self):
        """Return the priority and the text of each line of the unit's latest start."""
        selection = f"_SYSTEMD_INVOCATION_ID={self.unit('InvocationID')}"
        lines = self.run(f"journalctl --sync; journalctl --all -o json {selection}").stdout
        entries = map(json.loads, lines.splitlines())
        return [(int(entry["PRIORITY"]), entry["MESSAGE"]) for entry in entries]

    def has_logged(self, priority, text):
        """Tell whether the journal has ``text`` with that priority."""
        return any(priority == level and text in line for level, line in self.journal())

    def http_status(self, url):
        """Return the status of a GET, or 0 if nothing answers."""
        return int(self.run(f"curl -so /dev/null -w '%{{http_code}}' {url}", check=False).stdout)

    def wait_until_ready(self):
        """Wait until the peer can serve reads and writes."""
        url = "http://127.0.0.1:9094/health/ready"
        wait_until(lambda: self.http_status(url) in {200, 204}, "a ready peer")
