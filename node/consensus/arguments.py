"""Converts the arguments of ``Consensus`` from the values that a py-libp2p program has.

Each function raises ``TypeError`` or ``ValueError``, so call it before anything is stored.
"""

import os
from collections.abc import Iterable
from collections.abc import Set as AbstractSet
from pathlib import Path

from multiaddr import Multiaddr

from keys.peer_id import PeerID, PeerLike
from pinstate.multiaddr_check import parse_multiaddr
from pinstate.pin import Pin, check_field_types
from raft_over_libp2p.storage.cluster_store import MemberFile


def peer_multiaddr(peer: PeerLike) -> str:
    """Return the text of a multiaddr that ends in ``/p2p/<ID>``. For an ID, that is the whole text."""
    if isinstance(peer, Multiaddr | str) and str(peer).startswith("/"):
        text = str(parse_multiaddr(str(peer)))
        return f"{text.rpartition('/p2p/')[0]}/p2p/{PeerID.of(text)}"
    return f"/p2p/{PeerID.of(peer)}"


def founder_multiaddrs(cluster_peers: Iterable[PeerLike]) -> list[str]:
    """Return :func:`peer_multiaddr` of each first voter, in an order that is the same on all of them."""
    if isinstance(cluster_peers, str | bytes | Multiaddr) or not isinstance(
        cluster_peers, Iterable
    ):
        raise TypeError(f"cluster_peers must be a list or None, not {type(cluster_peers).__name__}")
    lines = [peer_multiaddr(peer) for peer in cluster_peers]
    return sorted(lines, key=PeerID.of) if isinstance(cluster_peers, AbstractSet) else lines


def checked[T](argument: str, value: T, kind: type[T]) -> T:
    """Return ``value`` if it is a ``kind``."""
    if not isinstance(value, kind):
        raise TypeError(f"{argument} must be a {kind.__name__}, not {type(value).__name__}")
    return value


def checked_pin(pin: Pin) -> Pin:
    """Return ``pin`` if it is a pin whose fields have the right types."""
    if not isinstance(pin, Pin):
        raise TypeError(f"a Pin is expected, not {type(pin).__name__}; create it with Pin.of(cid)")
    check_field_types(pin)
    return pin


def default_member_file(data_folder: Path) -> MemberFile:
    """Return the member file beside ``data_folder``. Its advice names the calls of ``Consensus``."""
    return MemberFile(
        f"{os.path.abspath(data_folder)}.member",  # noqa: PTH100 - as DataFolder, which follows no links
        advice="To continue, call log_rm_peer for this peer on a member, open this peer with "
        "cluster_peers=None, and call log_add_peer on a member.",
    )
