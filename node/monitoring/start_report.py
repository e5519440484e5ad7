"""Tells the operator of a starting daemon its addresses and members, and how other peers join."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import TypeAlias

from node.config import NodeConfig
from node.config.overrides import override_warnings
from node.config.sections.content import IPFS_API
from node.consensus import Consensus
from node.monitoring.events import Events
from node.swarm.addresses import SwarmAddresses
from node.swarm.own_addresses import is_loopback

Report: TypeAlias = Callable[[str, str], None]
"""Reports one fact: its name and its value."""


def report_start(
    consensus: Consensus,
    addresses: SwarmAddresses,
    config: NodeConfig,
    report: Report,
    events: Events,
    *,
    urls: Mapping[str, Sequence[str]],
    secret_location: str | None,
) -> None:
    """Report this peer's addresses, its members, and settings without effect.

    ``urls`` has the addresses of each HTTP server by its label.
    ``secret_location`` says where the cluster secret is; None if the cluster has none.
    """
    own = consensus.peer_id
    report("peer ID", f"{own}  {config.cluster.peername}")
    report("folder", str(config.folder.path))
    for line in addresses.own_lines():
        report("listening", line)
    if not config.api.is_enabled:
        report("API", "off: service.json has no api.restapi")
    for label, listening in urls.items():
        for url in listening:
            report(label, url)
    report("content", config.ipfs.summary)
    for entry in config.founders:
        report("founder", entry)
    known = addresses.lines()
    members = consensus.peers()
    for member in members:
        found = [line for line in known if line.endswith(f"/p2p/{member}")]
        where = "this peer" if member == own else ", ".join(found) or "no known address"
        report("member", f"{member}  {where}")
    for warning in _warnings(config):
        events.add("warning", "config", warning)
    if secret_location is not None and own in members:
        _report_how_to_join(addresses, config, report, secret_location)


def _warnings(config: NodeConfig) -> Iterator[str]:
    if config.without_effect:
        yield f"no effect on this peer: {', '.join(config.without_effect)}"
    yield from override_warnings(config)
    api, pinning = config.api, config.pinning_service
    if api.is_open and api.is_enabled and not api.users:
        yield "the HTTP API has no password: whoever can connect to it may change the cluster"
    if pinning.is_open and pinning.listen_multiaddrs and not pinning.users:
        yield "the pinning service has no password: whoever can connect to it may change pins"
    yield from _proxy_warnings(config)
    if warning := config.password_warning():
        yield warning


def _proxy_warnings(config: NodeConfig) -> Iterator[str]:
    proxy, target = config.proxy, config.proxy_target.node_multiaddr
    if proxy.is_open and proxy.listen_multiaddrs and not proxy.users:
        yield (
            "the IPFS proxy has no password: whoever can connect to it may change pins, and controls "
            "the IPFS daemon"
        )
    if proxy.listen_multiaddrs and not target.startswith(config.ipfs.node_multiaddr):
        yield (
            f"the IPFS proxy passes commands such as cat to {target}, but this peer stores content "
            f"at {config.ipfs.node_multiaddr}. If that is a mistake, remove api.ipfsproxy.node_multiaddress"
        )


def _report_how_to_join(
    addresses: SwarmAddresses, config: NodeConfig, report: Report, secret_location: str
) -> None:
    """Report the command that makes another machine a member, without the secret itself."""
    best = next(iter(addresses.own_lines()))
    machine = (
        "this machine: no other one can connect to this address"
        if is_loopback(best)
        else "another machine"
    )
    flags = ""
    if kubo := config.ipfs.managed:
        flags = "" if kubo.is_private else "--ipfs-network public "
    elif (
        config.ipfs.node_multiaddr
    ):  # The default, a private Kubo, could fetch nothing from this peer's.
        flags = f"--ipfs {IPFS_API} "
    report("to join", f"raft-node init {flags}--join {best}")
    report("", f"run this on {machine}. It asks for the cluster secret, which is {secret_location}")
