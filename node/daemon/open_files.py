"""Divides the open files that this process may have between connections and data.

Each connection is an open file. If clients could use all of them, the log could not open its files,
and the daemon would end as if its disk had failed.
"""

import resource
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from node import limits
from node.errors import ExitCode, NodeError
from raft_over_libp2p.host import limits as swarm_limits

_NOFILE: Final = resource.RLIMIT_NOFILE


@dataclass(frozen=True, slots=True)
class ConnectionLimits:
    """The maximum numbers of connections."""

    swarm: int
    api: int
    """The limit for each HTTP API separately."""


def allow_connections(*, has_proxy: bool = False) -> ConnectionLimits:
    """Raise the soft limit of open files to the hard limit, as Go does, and divide it.

    Raises:
        NodeError: the limit is below ``MIN_OPEN_FILES``; says how to raise it.

    """
    shares = 4 if has_proxy else 2  # A client of the proxy needs a connection to Kubo, too.
    most = (
        limits.RESERVED_FILES + swarm_limits.MAX_CONNECTIONS + shares * limits.MAX_REST_CONNECTIONS
    )
    soft, hard = resource.getrlimit(_NOFILE)
    for wanted in (hard, max(soft, most)):  # macOS rejects its own hard limit.
        with suppress(ValueError, OSError):
            resource.setrlimit(_NOFILE, (wanted, hard))
            soft = wanted
            break
    files = most if soft == resource.RLIM_INFINITY else min(soft, most)
    if files < limits.MIN_OPEN_FILES:
        raise NodeError(
            f"this process may open only {files} files, and a peer needs {limits.MIN_OPEN_FILES}. "
            "Raise the limit with `ulimit -n`, or with LimitNOFILE= in a systemd unit.",
            ExitCode.USAGE,
        )
    swarm = min((files - limits.RESERVED_FILES) // 2, swarm_limits.MAX_CONNECTIONS)
    return ConnectionLimits(swarm=swarm, api=(files - limits.RESERVED_FILES - swarm) // shares)
