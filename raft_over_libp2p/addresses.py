"""Store the multiaddrs of a member in the address field of Raft's configuration.

So they reach every member with the log and the snapshots. The field contains the multiaddrs, each with
``/p2p/<ID>``, separated by spaces. Without multiaddrs it contains the ID. go-libp2p-raft ignores the
field, and dials by ID.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from contextlib import suppress
from typing import TYPE_CHECKING

from raft_over_libp2p import limits
from raft_over_libp2p.errors import LocalProtocolError
from raft_over_libp2p.peer_id import canonical_peer_id
from raft_over_libp2p.types import Configuration, Server, ServerID

if TYPE_CHECKING:
    from multiaddr import Multiaddr


def check_member_id(server_id: str) -> None:
    """Raise LocalProtocolError unless ``server_id`` is a peer ID in the form that servers use."""
    with suppress(ValueError):
        if canonical_peer_id(server_id) == server_id:
            return
    raise LocalProtocolError(
        f"nothing was changed: {server_id!r} is not a peer ID like 12D3Koo...; give it without an address"
    )


def address_field(server_id: ServerID, addresses: Iterable[str | Multiaddr]) -> str:
    """Return the address field of a member with these ``addresses``.

    Raises:
        LocalProtocolError: an address is malformed or names another peer, or there are too many.

    """
    suffix = f"/p2p/{server_id}"
    texts = [addresses] if isinstance(addresses, str) else map(str, addresses)
    field = " ".join(f"{_parse(text.removesuffix(suffix))}{suffix}" for text in texts)
    if len(field.encode()) > limits.MAX_SMALL_FIELD_BYTES:
        raise LocalProtocolError(
            f"the addresses of {server_id} exceed {limits.MAX_SMALL_FIELD_BYTES} bytes; give fewer"
        )
    return field or server_id


def addresses_of(configuration: Configuration, server_id: ServerID) -> list[Multiaddr]:
    """Return the valid multiaddrs of a member, without its ID."""
    addresses = []
    for text in configuration.address(server_id).split():
        with suppress(LocalProtocolError):
            addresses.append(_parse(text.removesuffix(f"/p2p/{server_id}")))
    return addresses


def founding_configuration(founders: Iterable[object]) -> Configuration:
    """Return the configuration of ``founders``: peer IDs, or multiaddrs that end in ``/p2p/<ID>``.

    The result does not depend on their order. A founder may occur once for each of its addresses.

    Raises:
        LocalProtocolError: a founder is malformed.

    """
    addresses: dict[ServerID, set[str]] = {}
    for founder in founders.split() if isinstance(founders, str) else map(str, founders):
        address, _, peer = founder.rpartition("/p2p/")
        try:
            addresses.setdefault(canonical_peer_id(peer), set()).add(address)
        except ValueError as error:
            raise LocalProtocolError(
                f"the founder {founder!r} has no valid peer ID; write it as "
                "/ip4/192.0.2.1/tcp/9000/p2p/12D3Koo..."
            ) from error
    return Configuration(
        tuple(
            Server(peer, address_field(peer, sorted(addresses[peer] - {""})))
            for peer in sorted(addresses)
        )
    )


def _parse(text: str) -> Multiaddr:
    from multiaddr import Multiaddr  # takes 0.1 s, which commands without a server do not need
    from multiaddr.exceptions import Error

    if re.fullmatch(r"(/[^/\s]+)+", text) and text.split("/")[-2] != "p2p":
        with suppress(Error, ValueError):
            return Multiaddr(text)
    raise LocalProtocolError(
        f"{text!r} is not an address of this peer; write it as /ip4/192.0.2.1/tcp/9000"
    )
