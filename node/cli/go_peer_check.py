"""Runs the daemon's checks on the folder of a Go peer, before a command converts it."""

import os
from collections.abc import Mapping
from functools import partial

from node.config import Folder, load_config
from node.config.schema import JSONValue
from node.daemon.preflight import check_start, why_no_ipfs
from node.errors import ConfigError, FolderError
from node.migration.peer_folder import check_has_identity


def check_go_peer(folder: Folder, settings: Mapping[str, JSONValue]) -> tuple[list[str], str]:
    """Check ``folder`` with ``settings``. Return the warnings, and a note on what happens to the content."""
    check_has_identity(folder)
    read_config = partial(load_config, folder, os.environ, settings=settings)
    try:
        config, warnings = check_start(folder, os.environ, read_config)
    except ConfigError as error:
        raise FolderError(
            f"the daemon would not start in {folder.path}. Nothing was changed.\n{error}"
        ) from error
    if config.values["cluster.enable_relay_hop"]:
        warnings.append(
            "This program punches no holes in NATs. Members behind NAT reach each other through this "
            "peer instead, so their traffic passes through it, and stops while it is down."
        )
    if problem := why_no_ipfs(config.ipfs):
        warnings.append(f"This peer stores no content until its IPFS daemon answers: {problem}")
        return (
            warnings,
            f"not checked: the IPFS daemon at {config.ipfs.node_multiaddr} did not answer",
        )
    return warnings, f"{config.ipfs.summary}, as before"
