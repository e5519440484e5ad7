"""Waits for the addresses that a machine gets after its daemon has started, as from DHCP or a VPN.

1. The start waits for each address of an HTTP server, and for one address of the swarm. It waits for at
   most ``WAIT_S``, and then fails with exit code 1, after which a supervisor tries again.
2. The other addresses of the swarm do not delay the start, as in Go. The peer listens on each one as
   soon as the machine has it.
3. A probe binds a free port. So a port in use, or any other fault, never causes a wait.
"""

import errno
import logging
import socket
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final

import trio

from node.config import NodeConfig
from node.config.endpoint import TCPEndpoint, parse_endpoint
from node.daemon.systemd import report_status
from node.errors import NodeError
from node.http.services import SERVICES
from raft_over_libp2p.host.endpoint import endpoint_of
from raft_over_libp2p.host.errors import ListenFailed
from raft_over_libp2p.host.resolver import Resolver

logger = logging.getLogger(__name__)

WAIT_S: Final = 60.0
_START_PAUSE_S: Final = 0.5
_RUNNING_PAUSE_S: Final = 5.0
_SWARM_SETTING: Final = "cluster.listen_multiaddress"


@dataclass(frozen=True, slots=True)
class MissingAddress:
    """An address in the settings that this machine does not have now."""

    multiaddr: str
    setting: str
    reason: str

    def __str__(self) -> str:
        return f"{self.multiaddr} in {self.setting} ({self.reason})"


async def wait_for_addresses(config: NodeConfig, environ: Mapping[str, str]) -> bool:
    """Wait until the machine has the addresses that the start needs. Return whether one was missing.

    Raises:
        NodeError: an address is still missing after ``WAIT_S``.

    """
    if not (missing := await _needed_for_start(config)):
        return False
    waiting = f"waiting up to {WAIT_S:g} s to listen on {_listed(missing)}"
    logger.warning("%s", waiting)
    report_status(environ, waiting)
    with trio.move_on_after(WAIT_S):
        while missing:
            await trio.sleep(_START_PAUSE_S)
            missing = await _needed_for_start(config)
    if missing:
        raise NodeError(
            f"cannot listen on {_listed(missing)} after {WAIT_S:g} s. Bring up the network interface, "
            "or choose another address."
        )
    report_status(environ, "")
    return True


async def without_missing_addresses(config: NodeConfig) -> tuple[NodeConfig, list[MissingAddress]]:
    """Return ``config`` without the listen addresses that this machine lacks, and those addresses.

    If the machine lacks all listen addresses of the swarm, ``config`` keeps them.
    """
    given = config.cluster.listen_multiaddrs
    missing = await _missing_of_swarm(given)
    names = {each.multiaddr for each in missing}
    usable = tuple(address for address in given if address not in names)
    cluster = replace(config.cluster, listen_multiaddrs=usable or given)
    return replace(config, cluster=cluster), missing


async def listen_when_present(
    missing: Sequence[MissingAddress], listen: Callable[[Sequence[str]], Awaitable[None]]
) -> None:
    """Call ``listen`` with each of the swarm's ``missing`` addresses once the machine has it."""
    waiting = [each.multiaddr for each in missing]
    if waiting:
        logger.warning("not listening yet on %s; this peer keeps trying", _listed(missing))
    while waiting:
        await trio.sleep(_RUNNING_PAUSE_S)
        tried, waiting = waiting, [each.multiaddr for each in await _missing_of_swarm(waiting)]
        for address in (each for each in tried if each not in waiting):
            try:
                await listen([address])
            except ListenFailed as error:
                logger.warning("%s. Restart the daemon to try again", error)
            else:
                logger.info("listening on %s now", address)


async def _needed_for_start(config: NodeConfig) -> list[MissingAddress]:
    of_swarm = await _missing_of_swarm(config.cluster.listen_multiaddrs)
    missing = of_swarm if len(of_swarm) == len(config.cluster.listen_multiaddrs) else []
    for api in (service.config_in(config) for service in SERVICES):
        for address in api.listen_multiaddrs:
            endpoint = parse_endpoint(address)
            if isinstance(endpoint, TCPEndpoint):
                family = socket.AF_INET6 if endpoint.is_ipv6 else socket.AF_INET
                if reason := await _why_missing(endpoint.host, family):
                    setting = f"{api.section}.{api.listen_key}"
                    missing.append(MissingAddress(address, setting, reason))
    return missing


async def _missing_of_swarm(multiaddrs: Sequence[str]) -> list[MissingAddress]:
    return [
        MissingAddress(address, _SWARM_SETTING, reason)
        for address in multiaddrs
        if (endpoint := endpoint_of(address))
        and (reason := await _why_missing(endpoint.host, socket.AF_UNSPEC))
    ]


async def _why_missing(host: str, family: socket.AddressFamily) -> str:
    """Return why this machine cannot listen on ``host`` yet, or "" if it can.

    A name may have several addresses. An HTTP server binds the first one of its ``family``. The swarm
    (``AF_UNSPEC``) binds all of them, except those of a family that the kernel does not support.
    """
    try:
        found = await Resolver().addresses(host, family)
    except OSError:
        return "the name cannot be resolved"
    needed = found if family == socket.AF_UNSPEC else found[:1]
    faults = {address: _errno_of_bind(address) for address in needed}
    is_unsupported = set(faults.values()) == {errno.EAFNOSUPPORT}
    for address, fault in faults.items():
        # EAI_NONAME means that the interface in the address's zone does not exist.
        if is_unsupported or fault in {errno.EADDRNOTAVAIL, socket.EAI_NONAME}:
            return f"this machine has no address {address}"
    return ""


def _errno_of_bind(address: str) -> int | None:
    try:
        # A tuple of host and port would lose the zone of an IPv6 address.
        family, *_, target = socket.getaddrinfo(address, 0, flags=socket.AI_NUMERICHOST)[0]
        with socket.socket(family) as probe:
            probe.bind(target)
    except OSError as error:
        return error.errno
    return None


def _listed(missing: Sequence[MissingAddress]) -> str:
    return ", ".join(map(str, missing))
