"""Finds peers on the local network by multicast DNS, as IPFS Cluster does by default.

This is the only way to find members again after all of them got new addresses. Each peer announces a
service with a random name. Its TXT record contains the strings ``dnsaddr=<multiaddr with peer ID>``.
"""

import logging
import secrets
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from queue import Empty, Full, Queue
from typing import Final, TypeAlias

import trio
from zeroconf import Error as ZeroconfError
from zeroconf import ServiceBrowser, ServiceInfo, ServiceStateChange, Zeroconf

from node.swarm import limits
from raft_over_libp2p.host.limits import MAX_ADDRESSES_PER_PEER
from raft_over_libp2p.threads import run_in_thread

SERVICE: Final = "_ipfs-cluster-discovery._udp.local."
_PREFIX: Final = b"dnsaddr="
_MAX_STRING_BYTES: Final = 255
_PORT: Final = 4001
"""Part of each record, as in go-libp2p. Peers use only the ports in the multiaddrs."""

Found: TypeAlias = Callable[[Sequence[str]], None]
"""Takes what one peer announces: multiaddrs with its ID. Nobody has checked them."""

logger = logging.getLogger(__name__)


async def discover(own: Sequence[str], listening: Sequence[str], found: Found) -> None:
    """Announce the multiaddrs ``own``, and call ``found`` for each announcement, also for this one.

    It uses the network interfaces with the IP addresses in the multiaddrs ``listening``. It runs
    until it is cancelled, or returns if mDNS does not work on this machine. Without ``own``, it only asks.
    """
    hosts = list(dict.fromkeys(line.split("/")[2] for line in listening if line.startswith("/ip")))
    try:
        await run_in_thread(_run, own, hosts, found)
    except (OSError, RuntimeError, ZeroconfError) as error:
        logger.warning("cannot find peers on the local network: %r", error)


def _run(own: Sequence[str], hosts: list[str], found: Found) -> None:
    """Run zeroconf, which has threads of its own, until trio cancels this thread."""
    changed: Queue[str] = Queue(limits.MAX_MDNS_QUEUE)

    def take(*, name: str, state_change: ServiceStateChange, **_: object) -> None:
        if state_change is not ServiceStateChange.Removed:
            with suppress(Full):
                changed.put_nowait(name)

    name = secrets.token_hex(20)
    service = ServiceInfo(
        SERVICE,
        f"{name}.{SERVICE}",
        _PORT,
        properties=encode_txt(own),
        server=f"{name}.local.",
        parsed_addresses=hosts,
    )
    with Zeroconf(interfaces=hosts) as zeroconf, ServiceBrowser(zeroconf, SERVICE, [take]):
        if own:
            # The name of the service is longer than the 15 bytes that strict names may have.
            zeroconf.register_service(service, strict=False, cooperating_responders=True)
        while True:
            trio.from_thread.check_cancelled()
            with suppress(Empty):
                other = ServiceInfo(SERVICE, changed.get_nowait())
                other.load_from_cache(zeroconf)
                trio.from_thread.run_sync(found, decode_txt(other.text or b""))
            time.sleep(limits.MDNS_READ_EVERY_S)


def encode_txt(multiaddrs: Sequence[str]) -> bytes:
    """Return the TXT record that announces ``multiaddrs``. Those that are too long are left out."""
    strings = [_PREFIX + line.encode() for line in multiaddrs[:MAX_ADDRESSES_PER_PEER]]
    return b"".join(bytes([len(s)]) + s for s in strings if len(s) <= _MAX_STRING_BYTES)


def decode_txt(record: bytes) -> list[str]:
    """Return the multiaddrs in a TXT record. Other strings in it are ignored."""
    found: list[str] = []
    while record and len(found) < MAX_ADDRESSES_PER_PEER:
        string, record = record[1 : 1 + record[0]], record[1 + record[0] :]
        if string.startswith(_PREFIX):
            found.append(string.removeprefix(_PREFIX).decode("utf-8", "replace"))
    return found
