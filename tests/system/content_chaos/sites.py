"""Where the machines stand: their network, their group, their kind of datastore and their space."""

from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from tests.support.processes.cluster import ADDRESS
from tests.support.processes.daemons import Daemon
from tests.support.processes.go_build import build_ipfs
from tests.support.processes.kubo import Kubo
from tests.support.processes.namespaces import Namespace, keep_mounts_private, open_namespace
from tests.system.content_chaos.disks import mount_blocks, unmount_blocks, write_limit
from tests.system.interop_cluster.nat import Nat, make_public, move_behind, port_of

OFFICE: Final = "office"
OFFSITE: Final = "offsite"
_SLOW_LINK: Final = "rate 6mbit burst 32kb latency 50ms"
_SMALL_DISKS: Final = ((191, 0), (300, 90_000_000), (220, 0), (260, 0), (350, 0))
"""The MiB and the limit of each managed member. On such disks, the floor comes before the default limit."""


@dataclass(frozen=True, slots=True)
class Site:
    """The place of one machine, and of each machine that replaces it."""

    public: Namespace
    router: Nat | None = None
    """The office can dial both daemons through it. The clients' requests do not pass it."""
    has_pebble: bool = False
    limit_bytes: int = 10**10
    """Kubo's ``StorageMax``. With 0, a managed Kubo keeps the limit that its peer has chosen."""
    has_own_disk: bool = False
    """Whether the block files are on a file system that a fault can fill."""
    disk_mib: int = 0
    """The size of the one disk of a managed member."""

    @property
    def group(self) -> str:
        return OFFSITE if self.router else OFFICE

    @property
    def home(self) -> Namespace:
        return self.router.home if self.router else self.public

    def start_kubo(self, folder: Path, stack: ExitStack) -> Kubo:
        """Run a new Kubo until ``stack`` closes."""
        kubo = Kubo(
            build_ipfs(),
            folder,
            address=self.home.address,
            namespace=self.home,
            has_pebble=self.has_pebble,
        )
        if self.router:
            self.router.expose_api(port_of(kubo.api_multiaddr))
            self.router.let_through(port_of(kubo.swarm_multiaddr))
        stack.callback(unmount_blocks, folder)
        stack.callback(kubo.stop)
        self.prepare(folder)
        kubo.start()
        return kubo

    def prepare(self, repository: Path) -> None:
        """Give a new repository its limit and its disk."""
        write_limit(repository, self.limit_bytes)
        if self.has_own_disk:
            mount_blocks(repository)

    def place(self, member: Daemon) -> None:
        """Configure a peer that has not started yet."""
        member.environment["CLUSTER_TAGS_TAGS"] = f"group:{self.group}"
        if self.router:
            move_behind(self.router, member)
            self.router.let_through(port_of(member.multiaddr))


@contextmanager
def open_sites(*, is_hard: bool, is_managed: bool) -> Iterator[list[Site]]:
    """Yield five sites. The calling thread is in the network of the office during the block."""
    with closing(open_namespace(ADDRESS)) as public, public.entered(), ExitStack() as stack:
        if is_managed:
            keep_mounts_private()
            yield [Site(public, disk_mib=mib, limit_bytes=limit) for mib, limit in _SMALL_DISKS]
            return
        if not is_hard:
            yield [Site(public)] * 5
            return
        keep_mounts_private()
        make_public(public)
        router = Nat(public, 0, "cone", stack)
        router.throttle(_SLOW_LINK)
        yield [
            Site(public, limit_bytes=200_000_000),
            Site(public, limit_bytes=100_000_000, has_own_disk=True),
            Site(public, limit_bytes=300_000_000, has_pebble=True),
            Site(public, router, limit_bytes=100_000_000),
            Site(public, router, limit_bytes=200_000_000, has_own_disk=True),
        ]
