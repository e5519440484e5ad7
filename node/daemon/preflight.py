"""Runs the checks of a daemon's start without starting it, and goes on after each fault.

Nothing in the peer's folder is changed. A problem in the peer's files is an error. A problem in its
environment is a warning, because it may be gone when the daemon starts. For example, systemd may create
the folder of a socket.
"""

import os
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from typing import Final

import trio

from node.config import Folder, NodeConfig
from node.config.findings import ConfigErrors
from node.config.overrides import check_secret_change, override_warnings
from node.config.settings import APIConfig, IPFSConfig
from node.daemon.late_addresses import without_missing_addresses
from node.errors import ConfigError, FolderError, IPFSError, NodeError
from node.http.server.server import APIServer
from node.http.services import SERVICES
from node.ipfs.commands import short_question
from node.ipfs.daemon import IPFSDaemon
from node.swarm.addresses import Peerstore

_TCP_PORT: Final = re.compile(r"^(/(?!unix/).*?/tcp/)[0-9]{1,5}\b")


def check_start(
    folder: Folder, environ: Mapping[str, str], read_config: Callable[..., NodeConfig]
) -> tuple[NodeConfig, list[str]]:
    """Like :func:`check_files`, but also skip the addresses of the swarm that this machine lacks now."""
    config, warnings = check_files(folder, environ, read_config)
    usable, missing = trio.run(without_missing_addresses, config)
    is_stuck = len(missing) == len(config.cluster.listen_multiaddrs)
    effect = "would not start now: cannot listen" if is_stuck else "would not listen yet"
    return usable, [*(f"the daemon {effect} on {each}" for each in missing), *warnings]


def check_files(
    folder: Folder, environ: Mapping[str, str], read_config: Callable[..., NodeConfig]
) -> tuple[NodeConfig, list[str]]:
    """Return the settings of the peer in ``folder``, and the warnings about its start.

    ``read_config`` takes the argument ``refusals`` of ``load_config``.

    Raises:
        ConfigError: the daemon would not start. The message has all reasons.

    """
    refusals: list[ConfigError] = []
    config = read_config(refusals=refusals)
    warnings = [*override_warnings(config)]
    ignored = [*config.without_effect]
    try:
        check_secret_change(config)
    except ConfigError as error:
        refusals.append(error)
    try:
        folder.load_identity(environ)
    except ConfigError as error:
        refusals.append(error)
    except FolderError as error:
        refusals.append(ConfigError("identity", "", str(error)))
    try:
        ignored += Peerstore.read(config.cluster.peerstore).skipped
    except ConfigError as error:
        refusals.append(error)
    for service in SERVICES:
        for fault in _faults_of_server(service.config_in(config)):
            if isinstance(fault, ConfigError):
                refusals.append(fault)
            else:
                warnings.append(f"the daemon would not start now: {fault}")
    if refusals:
        raise ConfigErrors(refusals)
    if ignored:
        warnings.append(f"no effect on this peer: {', '.join(ignored)}")
    return config, warnings


def _faults_of_server(config: APIConfig) -> Iterator[NodeError]:
    """Yield the errors from loading the certificate and binding each address. TCP binds use a free port."""
    if (file := config.log_file) and config.is_enabled:
        place = file if os.path.lexists(file) else file.parent
        if not os.access(place, os.W_OK):
            yield NodeError(f"{config.section} cannot write its log file {file}")
    try:
        APIServer.bind(replace(config, listen_multiaddrs=()))
    except ConfigError as error:
        yield error
        config = replace(config, ssl_cert_file=None)
    for address in config.listen_multiaddrs:
        free = _TCP_PORT.sub(r"\g<1>0", address)
        try:
            APIServer.bind(replace(config, listen_multiaddrs=(free,))).close()
        except ConfigError as error:  # The operator does not know the address with the free port.
            key, problem = (text.replace(free, address) for text in (error.key, error.problem))
            yield ConfigError(error.source, key, problem)
        except NodeError as error:
            yield NodeError(str(error).replace(free, address))


def why_no_ipfs(config: IPFSConfig) -> str:
    """Ask the IPFS daemon for its ID. Return the error, or "" if it answers or the peer has none."""

    async def ask() -> None:
        async with IPFSDaemon.open(config) as ipfs:
            with short_question():
                await ipfs.identity()

    try:
        if config.node_multiaddr and not config.managed:  # A managed Kubo runs only with its peer.
            trio.run(ask)
    except IPFSError as error:
        return str(error)
    return ""
