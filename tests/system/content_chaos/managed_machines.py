"""The machines of a managed run. Each peer is made by ``init --ipfs managed``, and runs its own Kubo."""

import json
import os
import select
import signal
import socket
import struct
import weakref
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from keys.cluster_secret import ClusterSecret
from tests.support.processes.cluster import ADDRESS, PATIENCE_S, Cluster
from tests.support.processes.daemons import Daemon, free_ports
from tests.support.processes.go_build import build_ipfs
from tests.support.processes.launcher import run
from tests.support.processes.pidfds import pidfd_open, pidfd_send_signal
from tests.system.content_chaos.journal import Journal
from tests.system.content_chaos.machines import RAFT_TIMERS, Failed, Machine, Machines
from tests.system.content_chaos.plan import Plan
from tests.system.content_chaos.sites import Site
from tests.system.content_chaos.small_disk import SmallDisk, open_small_disk


class _Listener:
    """The process that listens on a Unix socket. It is no child of this process."""

    def __init__(self, path: Path) -> None:
        with socket.socket(socket.AF_UNIX) as api:
            api.connect(str(path))
            credentials = api.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12)
        self.pid = struct.unpack("iII", credentials)[0]
        self._pidfd = pidfd_open(self.pid)
        weakref.finalize(self, os.close, self._pidfd)

    def poll(self) -> str | None:
        """Return None while the process runs. Only its parent learns the exit code."""
        return "unknown" if select.select([self._pidfd], [], [], 0)[0] else None

    def kill(self) -> None:
        with suppress(ProcessLookupError):
            pidfd_send_signal(self._pidfd, signal.SIGKILL)
        select.select([self._pidfd], [], [], PATIENCE_S)


@dataclass(slots=True)
class _ManagedKubo:
    """What the run reads of a ``Kubo``."""

    folder: Path
    process: _Listener | None = None
    has_pebble: bool = False


@dataclass(eq=False, kw_only=True)
class ManagedMachine(Machine):
    """Only the peer starts this machine's Kubo. :meth:`probe` notices the new process."""

    disk: SmallDisk
    _has_limit: bool = False

    @property
    def _kubo_url(self) -> str:
        return "http://127.0.0.1"

    @property
    def _kubo_socket(self) -> Path:
        return self.daemon.folder / "kubo" / "api.sock"

    def kill(self, *, peer: bool, kubo: bool) -> None:
        """If only the peer is killed, its Kubo ends by itself some seconds later."""
        self.is_kubo_up = False
        with suppress(OSError):
            self.kubo.process = _Listener(self._kubo_socket)
        super().kill(peer=peer, kubo=False)
        if kubo and self.kubo.process:
            self.kubo.process.kill()

    def freeze(self) -> None:
        self.daemon.process.send_signal(signal.SIGSTOP)  # Kubo would end with a killed peer.

    def start_kubo(self) -> None:
        self.is_kubo_up = False

    def probe(self) -> None:
        super().probe()
        # A peer serves only after the Kubo of its killed predecessor has ended.
        if self.is_serving and not self.is_kubo_up:
            with suppress(OSError, Failed):
                self.kubo.process = _Listener(self._kubo_socket)
                self.ask_kubo("id", timeout_s=1)
                if self.site.limit_bytes and not self._has_limit:
                    limit = ["Datastore.StorageMax", f"{self.site.limit_bytes}B"]
                    self.ask_kubo("config", arg=limit)
                self.is_kubo_up = self._has_limit = True

    def wipe(self) -> None:
        """Delete the repository. The peer is killed first, because it would start Kubo meanwhile."""
        self.kill(peer=True, kubo=True)
        self.disk.lose_repository()
        self._has_limit = False

    def restore_space(self) -> None:
        self.disk.release()


class ManagedMachines(Machines):
    def __init__(self, plan: Plan, journal: Journal, stack: ExitStack) -> None:
        super().__init__(plan.folder, [], stack)
        self.disks: list[SmallDisk] = []
        """Includes the disks of lost machines."""
        self._plan = plan
        self._journal = journal
        self._secret = ClusterSecret.generate().reveal_hex()

    def replace(self, removed: Machine) -> Machine:
        new = self.start_at(removed.site)
        self.all = [new if machine is removed else machine for machine in self.all]
        return new

    def start_at(self, site: Site) -> ManagedMachine:
        """Make and start a peer as the project's README does. It joins the living machines, if any."""
        folder, program = self._folder / f"node-{len(self.disks) + 1}", self._plan.program
        disk = self._stack.enter_context(open_small_disk(folder, site.disk_mib, self._journal))
        self.disks.append(disk)
        port, api_port = free_ports(2)
        listen = f"/ip4/{ADDRESS}/tcp/{port}"
        options = ["--ipfs", "managed", "--peername", folder.name, "--listen", listen]
        options += ["--api-listen", f"/ip4/127.0.0.1/tcp/{api_port}"]
        if members := self.living():
            options += ["--join", ",".join(member.daemon.multiaddr for member in members)]
        path = {"PATH": f"{build_ipfs().parent}{os.pathsep}{os.environ['PATH']}"}
        environment = os.environ | path | {"CLUSTER_SECRET": self._secret}
        done = run([*program, "-c", folder, "init", *options], environment=environment)
        assert 0 == done.returncode, done.stderr
        peer_id = json.loads((folder / "identity.json").read_text())["id"]
        daemon = Daemon(
            folder,
            f"http://127.0.0.1:{api_port}",
            peer_id,
            f"{listen}/p2p/{peer_id}",
            program=program,
            environment=path | RAFT_TIMERS | self._plan.environment,
            kubo=_ManagedKubo(disk.repository),
            namespace=site.home,
        )
        daemon.start()
        machine = ManagedMachine(daemon, site, is_serving=False, is_kubo_up=False, disk=disk)
        self._stack.callback(machine.kill, peer=True, kubo=True)
        return machine


@contextmanager
def open_managed_machines(
    plan: Plan, sites: Sequence[Site], journal: Journal
) -> Iterator[ManagedMachines]:
    """Start a machine at each of ``sites``. All processes end with the block."""
    with ExitStack() as stack:
        machines, cluster = ManagedMachines(plan, journal, stack), Cluster()
        for site in sites:
            new = machines.start_at(site)
            cluster.wait_until(lambda new=new: new.probe() or new.is_up, f"{new} is a voter")
            cluster.members.append(new.daemon)
            machines.all = [*machines.all, new]
        cluster.wait_until_ready()
        yield machines
