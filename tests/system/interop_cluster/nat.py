"""Clusters with members behind NAT routers. Each router is a network namespace with nftables rules.

The public members share one namespace, which has no route out. A member behind NAT has a namespace of
its own, together with its IPFS daemon. All HTTP APIs also answer on 127.0.0.1 of the public namespace.
"""

import shutil
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final

from tests.support.processes.cluster import ADDRESS, Cluster, made_cluster
from tests.support.processes.daemons import Daemon
from tests.support.processes.go_build import build_cluster_daemon, build_ipfs
from tests.support.processes.kubo import Kubo
from tests.support.processes.namespaces import Namespace, missing_for_namespaces, open_namespace
from tests.system.chaos.network import connected
from tests.system.chaos.router import Condition

_MASQUERADES: Final = {"cone": "masquerade", "symmetric": "masquerade fully-random"}
"""A cone NAT keeps the source port of a connection. A symmetric NAT chooses a random port."""

_ROUTER: Final = """
ip addr add 10.78.{n}.2/24 dev wan; ip link set wan up; ip route add default via 10.78.{n}.1
ip link add name lan type veth peer name eth netns {home}
ip addr add 192.168.{n}.1/24 dev lan; ip link set lan up
echo 1 > /proc/sys/net/ipv4/ip_forward
nft 'table ip router {{
  chain out {{ type nat hook postrouting priority 100; oifname "wan" {masquerade}; }}
  chain own {{ type filter hook input priority 0; iifname "wan" ct state new drop; }}
  chain through {{ type filter hook forward priority 0; iifname "wan" ct state new drop; }}
}}'
"""
_HOME: Final = """
ip addr add 192.168.{n}.2/24 dev eth; ip link set eth up; ip route add default via 192.168.{n}.1
ip addr add 10.79.{n}.2/24 dev api; ip link set api up
echo 1 > /proc/sys/net/ipv4/conf/api/route_localnet
nft 'table ip api {{
  chain in {{ type nat hook prerouting priority -100; iifname "api" dnat to 127.0.0.1; }}
}}'
"""
_PUBLIC: Final = """
ip link add name wan{n} type veth peer name wan netns {router}
ip addr add 10.78.{n}.1/24 dev wan{n}; ip link set wan{n} up
ip link add name api{n} type veth peer name api netns {home}
ip addr add 10.79.{n}.1/24 dev api{n}; ip link set api{n} up
echo 1 > /proc/sys/net/ipv4/conf/api{n}/route_localnet
"""
_SLOW_WAN: Final = """
ip link del wan; ip link set chaos down; ip link set chaos name wan
ip addr add 10.78.{n}.2/32 dev wan; ip link set wan up; ip route add default dev wan
"""
_INTERNET: Final = """
echo 1 > /proc/sys/net/ipv4/ip_forward; ip route add blackhole 192.168.0.0/16
nft 'table ip api {
  chain to { type nat hook output priority -100; }
  chain from { type nat hook postrouting priority 100; oifname "api*" masquerade; }
  chain through { type filter hook forward priority 0; oifname "api*" drop; }
}'
"""


def missing_for_nat() -> str | None:
    """Return what this machine lacks for a cluster behind NAT, or None."""
    return missing_for_namespaces() or (None if shutil.which("nft") else "nft is not installed")


def make_public(namespace: Namespace) -> None:
    """Prepare ``namespace`` for the routers that connect to it."""
    _configure(namespace, _INTERNET)


class Nat:
    """A router, and the namespace ``home`` behind it."""

    def __init__(self, public: Namespace, number: int, kind: str, stack: ExitStack) -> None:
        self._public, self._number = public, number
        self.address = f"192.168.{number}.2"
        self._router, self.home = (
            stack.enter_context(closing(open_namespace(self.address))) for _ in range(2)
        )
        names = {"n": number, "router": self._router.path, "home": self.home.path}
        _configure(public, _PUBLIC.format(**names))
        for namespace, script in ((self._router, _ROUTER), (self.home, _HOME)):
            _configure(namespace, "ip addr flush dev chaos")
            _configure(namespace, script.format(**names, masquerade=_MASQUERADES[kind]))

    def expose_api(self, port: int) -> None:
        """Forward ``port`` of the public namespace's loopback to the loopback of ``home``."""
        rule = f"ip daddr 127.0.0.1 tcp dport {port} dnat to 10.79.{self._number}.2"
        _configure(self._public, f"nft add rule ip api to {rule}")

    def throttle(self, token_bucket: str) -> None:
        """Limit both directions of the router, with the parameters of tc-tbf(8)."""
        for device in ("lan", "wan"):
            _configure(self._router, f"tc qdisc add dev {device} root tbf {token_bucket}")

    def use_congestion_control(self, name: str) -> None:
        """Choose TCP's algorithm for both ends of later connections through this router."""
        n = self._number
        _configure(self.home, f"ip route change default via 192.168.{n}.1 congctl {name}")
        _configure(self._public, f"ip route add 10.78.{n}.2 dev wan{n} congctl {name}")

    def use_tun(self) -> Namespace:
        """Send all packets for other networks to a TUN device, and return its namespace."""
        address = f"10.78.{self._number}.2"
        _configure(self._router, _SLOW_WAN.format(n=self._number))
        _configure(self._public, f"ip route add {address} dev chaos")
        return replace(self._router, address=address)

    def let_through(self, port: int) -> None:
        _configure(self._public, f"ip route replace {self.address} via 10.78.{self._number}.2")
        _configure(self._router, f"nft insert rule ip router through tcp dport {port} accept")


@dataclass(frozen=True, slots=True)
class NatCluster(Cluster):
    """A cluster whose first member is public, and has founded it."""

    nats: dict[str, Nat] = field(default_factory=dict)
    """By the name of the member."""

    def join(self, *members: Daemon) -> None:
        """Start ``members`` one after another. Each asks the first member to add it."""
        founder = self.members[0]
        for member in members:
            member.set_join(founder)
            member.start()
            self.wait_until(lambda m=member: answers(founder, m), f"{member.name} has joined")

    def let_through(self, member: Daemon) -> None:
        """Let everybody dial the peer of ``member``. Its IPFS daemon stays behind the NAT."""
        self.nats[member.name].let_through(port_of(member.multiaddr))


def answers(asker: Daemon, other: Daemon) -> bool:
    """Tell whether ``other`` answers a call of ``asker``."""
    return any(p["id"] == other.peer_id and not p.get("error") for p in asker.get("/peers"))


def relays(member: Daemon) -> dict[frozenset[str], str]:
    """Return the relay of each relayed pair in the overview of ``member``, all as peer IDs."""
    return {
        frozenset(pair["members"]): pair["relay"]
        for overview in member.get("/raft/overview")
        for pair in overview.get("relayed", ())
    }


def pair_of(one: Daemon, two: Daemon) -> frozenset[str]:
    return frozenset((one.peer_id, two.peer_id))


@contextmanager
def open_nat_cluster(
    folder: Path,
    places: str,
    *,
    environment: Mapping[str, str] | None = None,
    delay_s: float = 0,
    may_fork: bool = True,
) -> Iterator[NatCluster]:
    """Make members such as "python go:cone python:symmetric", and start only the first.

    The calling thread is in the public namespace during the block. Each packet from or to a NAT
    router takes ``delay_s``.
    """
    languages, _, kinds = zip(*(place.partition(":") for place in places.split()), strict=True)
    binary = build_ipfs()  # A build may need the network.
    if "go" in languages:
        build_cluster_daemon()
    with ExitStack() as stack:
        public = stack.enter_context(closing(open_namespace(ADDRESS)))
        make_public(public)
        stack.enter_context(public.entered())
        nats = [Nat(public, n, kind, stack) if kind else None for n, kind in enumerate(kinds)]
        if delay_s:
            ends = [public, *(nat.use_tun() for nat in nats if nat)]
            network = stack.enter_context(connected(ends, seed=0))
            network.disturb("distance", Condition(delay_s=delay_s))
        kubos = []
        for number, nat in enumerate(nats):
            home = nat.home if nat else public
            kubo = Kubo(binary, folder / f"ipfs-{number}", address=home.address, namespace=home)
            if nat:
                nat.expose_api(port_of(kubo.api_multiaddr))
            kubos.append(stack.enter_context(kubo))
        made = stack.enter_context(made_cluster(folder, kubos, languages, environment, founders=1))
        cluster = NatCluster(made.members)
        for member, nat in zip(cluster.members, nats, strict=True):
            member.may_fork = may_fork
            if nat:
                move_behind(nat, member)
                cluster.nats[member.name] = nat
        cluster.members[0].start()
        cluster.wait_until_ready(cluster.members[0])
        yield cluster


def move_behind(nat: Nat, daemon: Daemon) -> None:
    """Give ``daemon`` the address of ``nat.home``, where its Kubo runs."""
    daemon.multiaddr = daemon.multiaddr.replace(ADDRESS, nat.address)
    with daemon.settings() as service:
        service["cluster"]["listen_multiaddress"] = [daemon.multiaddr.partition("/p2p/")[0]]
    nat.expose_api(int(daemon.url.rpartition(":")[2]))


def port_of(multiaddr: str) -> int:
    return int(multiaddr.split("/")[4])


def _configure(namespace: Namespace, script: str) -> None:
    """Run a shell script in ``namespace``. Settings under /proc/sys/net apply only to that namespace."""
    done = subprocess.run([*namespace.command, "sh", "-ec", script], capture_output=True, text=True)
    assert 0 == done.returncode, done.stderr
