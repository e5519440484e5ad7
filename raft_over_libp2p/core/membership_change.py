"""Apply a change of one member to a configuration (hashicorp/raft ``nextConfiguration``)."""

from dataclasses import dataclass, replace
from enum import Enum
from typing import Final

from raft_over_libp2p import limits
from raft_over_libp2p.errors import ChangeConflict, ProposalRefused
from raft_over_libp2p.types import Configuration, Server, ServerID, Suffrage


class ChangeKind(Enum):
    """The type of a change (hashicorp/raft ``ConfigurationChangeCommand``)."""

    ADD_VOTER = "add-voter"
    """Add a voter, or make a nonvoter a voter."""
    ADD_NONVOTER = "add-nonvoter"
    """Add a member that gets the log and does not vote. A voter stays a voter."""
    ADD_STAGING = "add-staging"
    """Add a member that becomes a voter when it has caught up. A voter stays a voter."""
    DEMOTE_VOTER = "demote-voter"
    """Make a voter a nonvoter."""
    REMOVE_SERVER = "remove-server"
    """Remove a member."""


@dataclass(frozen=True, slots=True)
class MembershipChange:
    """A change of one member. ``address`` is that of an added member."""

    kind: ChangeKind
    server_id: ServerID
    address: str = ""


_ADDED_AS: Final = {
    ChangeKind.ADD_VOTER: Suffrage.VOTER,
    ChangeKind.ADD_NONVOTER: Suffrage.NONVOTER,
    ChangeKind.ADD_STAGING: Suffrage.STAGING,
}


def next_configuration(current: Configuration, change: MembershipChange) -> Configuration:
    """Return the configuration after ``change``.

    As in hashicorp/raft, the order of the servers stays the same. Adding a voter again updates its
    address. Removing or demoting a server that is not a member changes nothing.

    Raises:
        ProposalRefused: see :func:`check_configuration`.

    """
    if change.kind is ChangeKind.REMOVE_SERVER:
        servers = [s for s in current.servers if s.id != change.server_id]
    else:
        servers = [_changed(s, change) if s.id == change.server_id else s for s in current.servers]
        if change.kind in _ADDED_AS and not current.has(change.server_id):
            suffrage = _ADDED_AS[change.kind]
            servers.append(Server(change.server_id, change.address, suffrage))
    configuration = Configuration(tuple(servers))
    check_configuration(configuration)
    return configuration


def _changed(server: Server, change: MembershipChange) -> Server:
    if change.kind is ChangeKind.DEMOTE_VOTER:
        return replace(server, suffrage=Suffrage.NONVOTER)
    is_kept = server.suffrage is Suffrage.VOTER or (
        server.suffrage is Suffrage.STAGING and change.kind is ChangeKind.ADD_NONVOTER
    )
    suffrage = server.suffrage if is_kept else _ADDED_AS[change.kind]
    return replace(server, address=change.address, suffrage=suffrage)


def check_configuration(configuration: Configuration) -> None:
    """Check ``configuration`` like hashicorp/raft's ``checkConfiguration``, and its size.

    Raises:
        ProposalRefused: there is no voter, there are too many members, an ID or an address is empty,
            or two members have the same. The text is that of hashicorp/raft.

    """
    ids: set[str] = set()
    addresses: set[str] = set()
    for server in configuration.servers:
        if not server.id:
            raise ProposalRefused(f"empty ID in configuration: {_text(configuration)}")
        if not server.address:
            raise ProposalRefused(f"empty address in configuration: {_server_text(server)}")
        if server.id in ids:
            raise ProposalRefused(f"found duplicate ID in configuration: {server.id}")
        ids.add(server.id)
        if server.address in addresses:
            raise ProposalRefused(f"found duplicate address in configuration: {server.address}")
        addresses.add(server.address)
    if not configuration.voters:
        raise ChangeConflict(f"need at least one voter in configuration: {_text(configuration)}")
    if len(configuration.servers) > limits.MAX_SERVERS:
        raise ProposalRefused(f"a configuration has at most {limits.MAX_SERVERS} servers")


def _server_text(server: Server) -> str:
    """Return ``server`` as Go prints it."""
    return f"{{{server.suffrage.name.title()} {server.id} {server.address}}}"


def _text(configuration: Configuration) -> str:
    return "{[" + " ".join(map(_server_text, configuration.servers)) + "]}"
