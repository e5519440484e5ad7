"""Fuzz targets of what starts a daemon: log levels, and the identity in the environment."""

from __future__ import annotations

import json
import logging

from keys.identity import Identity
from node.config.identity_variables import identity_of_environment
from node.errors import ConfigError
from node.monitoring.log_levels import LogLevels
from tests.fuzz.target import Target

_STORED = Identity(bytes(32))


def log_levels(data: bytes) -> None:
    """Every accepted level is one of Python's."""
    levels = LogLevels.parse(data.decode(errors="surrogateescape"))
    for level in (levels.overall or "info", *levels.by_logger.values()):
        assert level.upper() in logging.getLevelNamesMapping()


def identity_variables(data: bytes) -> None:
    """An accepted identity has the given ID."""
    peer_id, _, key = data.decode(errors="surrogateescape").partition("=")
    environ = {"CLUSTER_ID": peer_id, "CLUSTER_PRIVATEKEY": key}
    if identity := identity_of_environment(environ, lambda: _STORED):
        assert str(identity.peer_id) == ("".join(peer_id.split()) or str(_STORED.peer_id))


def _identities() -> list[bytes]:
    key = json.loads(_STORED.to_json())["private_key"]
    return [f"{_STORED.peer_id}={key}".encode(), f"={key}\n".encode(), b"="]


TARGETS = (
    Target("log-levels", log_levels, lambda: [b"WARN", b"error,raft:debug,x:info"], (ValueError,)),
    Target("identity-variables", identity_variables, _identities, (ConfigError,)),
)
