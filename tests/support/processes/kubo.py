"""Runs Kubo, the IPFS daemon, in a private network."""

import json
import os
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final, Self

import httpx

from tests.support.processes.daemons import free_ports
from tests.support.processes.launcher import Process, launch
from tests.support.processes.namespaces import Namespace
from tests.support.waiting import until

_START_S: Final = 30
_STOP_S: Final = 10
_SWARM_KEY: Final = f"/key/swarm/psk/1.0.0/\n/base16/\n{'09' * 32}\n"
_TRANSPORTS: Final = dict.fromkeys(("QUIC", "Relay", "WebTransport", "WebRTCDirect"), False)
"""Kubo does not support these transports with a swarm key."""


class Kubo:
    """A daemon with its repository in ``folder``. It discovers no peers: use :meth:`connect`."""

    def __init__(
        self,
        binary: Path,
        folder: Path,
        *,
        address: str = "127.0.0.1",
        namespace: Namespace | None = None,
        launcher: Sequence[str] = (),
        has_swarm_key: bool = True,
        has_pebble: bool = False,
    ) -> None:
        """Other IPFS daemons connect to ``address``. ``launcher`` is a prefix of the daemon's command."""
        self.folder = folder
        self.namespace = namespace
        self.has_pebble = has_pebble
        """Whether the datastore is pebble. The default, flatfs, has a file for each block."""
        self._binary = binary
        self._launcher = launcher
        self._has_swarm_key = has_swarm_key
        self._environment = os.environ | {
            "IPFS_PATH": str(folder),
            "LIBP2P_FORCE_PNET": "1" if has_swarm_key else "",
            "IPFS_TELEMETRY": "off",
        }
        self.process: Process | None = None
        """None before :meth:`start` and after :meth:`stop`."""
        self._api_port, swarm_port = free_ports(2)
        self._listen = f"/ip4/{address}/tcp/{swarm_port}"
        self.api_multiaddr = f"/ip4/127.0.0.1/tcp/{self._api_port}"
        self.peer_id = ""
        self.init()

    def init(self) -> None:
        """Create an empty repository with a new peer ID."""
        self.run("init", "--empty-repo", *(["--profile=pebbleds"] if self.has_pebble else []))
        if self._has_swarm_key:
            (self.folder / "swarm.key").write_text(_SWARM_KEY)
        file = self.folder / "config"
        config = json.loads(file.read_text())
        config |= {
            "Bootstrap": [],
            "Routing": {"Type": "none"},
            "AutoConf": {"Enabled": False},
            "AutoTLS": {"Enabled": False},
            "Provide": {"Enabled": False},
            "Discovery": {"MDNS": {"Enabled": False}},
        }
        config["Addresses"] |= {
            "API": self.api_multiaddr,
            "Gateway": [],
            "Swarm": [self._listen],
        }
        config["Swarm"] |= {
            "DisableNatPortMap": True,
            "RelayClient": {"Enabled": False},
            "Transports": {"Network": _TRANSPORTS},
        }
        file.write_text(json.dumps(config))
        self.peer_id = config["Identity"]["PeerID"]

    @property
    def swarm_multiaddr(self) -> str:
        return f"{self._listen}/p2p/{self.peer_id}"

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    def start(self) -> None:
        """Start the daemon, and wait until its API responds."""
        log, command = self.folder / "daemon.log", [*self._launcher, self._binary, "daemon"]
        with log.open("ab") as file:
            self.process = launch(
                command, file, environment=self._environment, namespace=self.namespace
            )

        def answers() -> bool:
            assert self.process.poll() is None, log.read_text()
            return self._answers()

        until(answers, within_s=_START_S, every_s=0.02, explain=log.read_text)

    def stop(self) -> None:
        """Stop the daemon if it runs."""
        if self.process is not None:
            self.process.terminate()
            try:
                self.process.wait(_STOP_S)
            except subprocess.TimeoutExpired:
                self.process.kill()
                self.process.wait()
            self.process = None

    def kill(self) -> None:
        """End the daemon with SIGKILL if it runs."""
        if self.process is not None:
            self.process.kill()
        self.stop()

    def run(self, *arguments: str, stdin: bytes = b"") -> str:
        """Run ``ipfs`` with ``arguments``, and return its output."""
        done = subprocess.run(
            [str(self._binary), *arguments],
            env=self._environment,
            input=stdin,
            capture_output=True,
            timeout=_START_S,
        )
        assert done.returncode == 0, done.stderr.decode()
        return done.stdout.decode().strip()

    def post(self, command: str, **query: str) -> Any:
        """Run a command through the HTTP API, and return the decoded response."""
        return self._request(command, query).json()

    def add(self, text: str, **options: str) -> str:
        """Store ``text`` without pinning it, and return its CID."""
        answer = self._request("add", {"pin": "false"} | options, {"file": text.encode()})
        return str(answer.json()["Hash"])

    def read(self, cid: str) -> str | None:
        """Return the file ``cid`` from this daemon's own blocks, or None without its root."""
        answer = self._request("cat", {"arg": cid, "offline": "true"})
        return answer.text if answer.is_success else None

    def collect_garbage(self) -> None:
        """Remove all blocks that no pin needs."""
        self._request("repo/gc", {}).raise_for_status()

    def connect(self, other: Kubo) -> None:
        """Connect to ``other``, so that both daemons can exchange content."""
        self._request("swarm/connect", {"arg": other.swarm_multiaddr}).raise_for_status()

    def _request(
        self, command: str, query: dict[str, str], files: dict[str, bytes] | None = None
    ) -> httpx.Response:
        return httpx.post(
            f"http://127.0.0.1:{self._api_port}/api/v0/{command}",
            params=query,
            files=files,
            timeout=_START_S,
            trust_env=False,
            verify=False,  # noqa: S501 - loading the certificates takes 40 ms, and this is HTTP
        )

    def _answers(self) -> bool:
        try:
            return "ID" in self.post("id")
        except httpx.TransportError:
            return False
