"""What the list of founders that a program passes means for a server, beyond the founding itself."""

from collections.abc import Collection
from dataclasses import replace

from raft_over_libp2p.config import RaftConfig
from raft_over_libp2p.errors import LocalProtocolError
from raft_over_libp2p.gate.identity import was_always_alone
from raft_over_libp2p.raft.driver import Driver


def guard_against_strangers(
    config: RaftConfig, founders: Collection[str], *, has_secret: bool
) -> RaftConfig:
    """Return ``config``, changed if necessary so that no stranger can lead the server.

    Anyone can connect to a host without a secret, and could claim to be the leader. So such a server
    follows only its members, and ``trusted_peers`` or else ``founders``.
    """
    if has_secret or config.trusted_peers is not None:
        return config
    return replace(config, trusted_peers=frozenset(founders))


def has_founded_alone(driver: Driver) -> bool:
    """Return whether the server has founded a cluster of one, and has never added a member.

    A restored or recovered server is no founder. Its old arguments may name the members that it had.
    """
    return driver.standing.record.is_founder and was_always_alone(driver.core_status())


def check_not_alone(driver: Driver, founders: Collection[str], add_call: str) -> None:
    """Raise ``LocalProtocolError`` if a server that has founded a cluster of one is given other founders.

    ``add_call`` is the method with which the program adds a member.
    """
    others = [each for each in founders if each != driver.folder.server_id]
    if others and has_founded_alone(driver):
        raise LocalProtocolError(
            f"{driver.folder.path} contains a cluster of one, which would take writes that "
            f"{', '.join(others)} never get. To keep it, name no other founders, and add them with "
            f"{add_call}. To give it up, delete the folder and the .member file beside it"
        )
