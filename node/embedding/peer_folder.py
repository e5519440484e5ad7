"""Creates or opens the folder of an embedded peer, with the arguments of ``ClusterPeer.open``.

A new folder saves the arguments in service.json. For an existing folder they apply to this run only, so
that a program never rewrites what an operator has set. Only a peer that has never been a member may
still get another secret, and another Kubo than the default.
"""

import ipaddress
import json
import logging
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from typing import Any, Final
from urllib.parse import urlsplit

from keys.cluster_secret import ClusterSecret
from keys.errors import InvalidClusterSecret
from node.config import Folder, NodeConfig, ServiceJSON, load_config
from node.config.file_status import exists
from node.config.folder_access import explain
from node.config.founders import FOUNDERS
from node.config.schema import JSONValue
from node.config.sections.content import MANAGED
from node.config.sections.proxy import PROXY_LISTEN
from node.config.settings import IPFS_NETWORK, NON_VOTER, APIConfig
from node.embedding.stored_peer import StoredPeer, check_not_running
from node.errors import ConfigError, FolderError
from node.kubo.repository import set_up
from node.maintenance.folder_setup import NewPeer, create_folder, is_fresh, is_unused
from node.maintenance.own_files import warn_if_taken_by_root

logger = logging.getLogger(__name__)

_SOURCE: Final = "ClusterPeer.open"
_DEFAULT_PORTS: Final = {"http": 80, "https": 443}
_IPFS: Final = "ipfs_connector.ipfshttp.node_multiaddress"
_IPFS_AUTH: Final = "ipfs_connector.ipfshttp.auth_secret"
_API: Final = "api.restapi.http_listen_multiaddress"
_PINNING_API: Final = "api.pinsvcapi.http_listen_multiaddress"
_JOIN: Final = "consensus.raft_node.join_multiaddresses"
_ARGUMENTS: Final = {
    "cluster.peername": "name",
    "cluster.listen_multiaddress": "listen",
    "cluster.secret": "secret",
    _IPFS: "ipfs",
    _IPFS_AUTH: "ipfs_auth",
    _API: "api",
    _PINNING_API: "pinning_api",
    PROXY_LISTEN: "proxy",
    _JOIN: "join",
    FOUNDERS: "founders",
    NON_VOTER: "non_voter",
}
"""The settings that have an argument of their own."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PeerArguments:
    """The arguments of ``ClusterPeer.open`` that concern the folder."""

    listen: str | Sequence[str]
    join: str | Sequence[str]
    founders: Sequence[str] = ()
    non_voter: bool = False
    secret: ClusterSecret | str | None = field(repr=False)
    ipfs: str | None
    ipfs_auth: str | None = field(default=None, repr=False)
    name: str | None
    api: str | None
    pinning_api: str | None
    proxy: str | None = None
    settings: Mapping[str, Any] = field(repr=False)
    has_store: bool


def open_folder(folder: Folder, arguments: PeerArguments) -> StoredPeer:
    """Return the peer in ``folder``, which is created if it has none.

    Raises:
        ConfigError, FolderError: an argument or the folder cannot be used.

    """
    try:
        return _open(folder, arguments)
    except OSError as error:
        raise FolderError(explain(error)) from error


def _open(folder: Folder, arguments: PeerArguments) -> StoredPeer:
    settings, secret_hex = _settings_of(arguments), _secret_hex(arguments.secret)
    with _as_argument_error(settings):
        if is_unused(folder):
            _create(folder, settings, secret_hex, has_store=arguments.has_store)
        folder.check_initialised()
        _replace_default_kubo(folder, settings)
        config = load_config(folder, {}, settings=settings)
        warn_if_taken_by_root(config)
        if secret_hex and secret_hex != config.cluster.secret_hex.lower():
            _replace_secret(config, secret_hex)
            config = load_config(folder, {}, settings=settings)
    if config.ipfs.managed:
        set_up(config.ipfs.managed, logger.warning)
    api = config.api if _API in settings else _switched_off(config.api)
    pinning = config.pinning_service
    pinning = pinning if _PINNING_API in settings else _switched_off(pinning)
    proxy = config.proxy if PROXY_LISTEN in settings else _switched_off(config.proxy)
    return StoredPeer.read(replace(config, api=api, pinning_service=pinning, proxy=proxy), {})


def _settings_of(arguments: PeerArguments) -> dict[str, JSONValue]:
    settings = {name: _json_value(name, value) for name, value in arguments.settings.items()}
    given: dict[str, JSONValue] = {
        "cluster.peername": arguments.name,
        "cluster.listen_multiaddress": _texts(arguments.listen),
        _IPFS: None if arguments.ipfs is None else _ipfs_multiaddr(str(arguments.ipfs)),
        _IPFS_AUTH: arguments.ipfs_auth,
        _API: _texts(arguments.api),
        _PINNING_API: _texts(arguments.pinning_api),
        PROXY_LISTEN: _texts(arguments.proxy),
        _JOIN: _texts(arguments.join),
        FOUNDERS: _texts(arguments.founders),
        NON_VOTER: arguments.non_voter or None,
    }
    if arguments.founders and not arguments.join:
        given[_JOIN] = []
    if arguments.join or arguments.founders:
        given |= {"consensus.raft_node.bootstrap": False, "consensus.raft.init_peerset": []}
    return settings | {name: value for name, value in given.items() if value is not None}


def _json_value(name: str, value: object) -> JSONValue:
    if name in _ARGUMENTS:
        raise ConfigError(_SOURCE, name, f"use the argument {_ARGUMENTS[name]}=")
    try:
        copy: JSONValue = json.loads(json.dumps(value))
    except (TypeError, ValueError) as error:
        raise ConfigError(_SOURCE, name, f"must be a value as in service.json: {error}") from error
    return copy


def _texts(addresses: str | Sequence[str] | None) -> list[JSONValue] | None:
    if not addresses:
        return None
    is_list = isinstance(addresses, Sequence) and not isinstance(addresses, str)
    return list(map(str, addresses if is_list else [addresses]))


def _ipfs_multiaddr(address: str) -> str:
    """Return ``address`` as a multiaddr if it is a plain URL, and "" for "none"."""
    with suppress(ValueError):  # The check of the setting reports it.
        url = urlsplit(address)
        if (
            url.scheme in _DEFAULT_PORTS
            and url.hostname
            and url.path in {"", "/"}
            and not url.username
        ):
            kind = "dns"
            with suppress(ValueError):
                kind = f"ip{ipaddress.ip_address(url.hostname).version}"
            suffix = "/https" if url.scheme == "https" else ""
            return f"/{kind}/{url.hostname}/tcp/{url.port or _DEFAULT_PORTS[url.scheme]}{suffix}"
    return "" if address == "none" else address


def _secret_hex(secret: ClusterSecret | str | None) -> str:
    try:
        parsed = ClusterSecret.from_hex(secret) if isinstance(secret, str) else secret
    except InvalidClusterSecret as error:
        raise ConfigError(_SOURCE, "secret", str(error)) from error
    return parsed.reveal_hex() if parsed else ""


def _create(
    folder: Folder, settings: Mapping[str, JSONValue], secret_hex: str, *, has_store: bool
) -> None:
    if (_JOIN in settings or FOUNDERS in settings) and not secret_hex:
        raise ConfigError(_SOURCE, "secret", "a new peer needs the secret of the cluster to join")
    # A store takes the place of Kubo, so the peer starts none.
    ipfs = "" if has_store else None
    create_folder(
        folder, NewPeer(secret_hex=secret_hex or None, ipfs_multiaddr=ipfs, settings=settings)
    )


def _was_member(config: NodeConfig) -> bool:
    check_not_running(config)
    has_log = exists(config.data_folder) and not is_fresh(config.folder, config.data_folder, {})
    return has_log or exists(config.folder.member_file)


def _replace_default_kubo(folder: Folder, settings: Mapping[str, JSONValue]) -> None:
    """Save the choice of a Kubo for a peer that could not join with the default one."""
    chosen = {
        name: settings[name] for name in (_IPFS, _IPFS_AUTH, IPFS_NETWORK) if name in settings
    }
    if not chosen or exists(folder.member_file):
        return
    config = load_config(folder, {}, refusals=[])
    if config.ipfs.managed and not config.ipfs.managed.is_chosen and not _was_member(config):
        load_config(folder, {}, settings=settings)  # A malformed argument must change nothing.
        service = ServiceJSON.read(folder.service_json)
        service.update(
            {IPFS_NETWORK: "private"} | chosen if chosen.get(_IPFS) == MANAGED else chosen
        )
        service.write()


def _replace_secret(config: NodeConfig, secret_hex: str) -> None:
    """Correct the secret of a peer that could not join with the old one."""
    folder = config.folder
    if _was_member(config):
        raise FolderError(
            f"the peer in {folder.path} belongs to a cluster with another secret. Nothing was changed. "
            "Leave out secret=, or use another folder."
        )
    service = ServiceJSON.read(folder.service_json)
    service.set(("cluster",), "secret", secret_hex)
    service.write()


def _switched_off(api: APIConfig) -> APIConfig:
    return replace(api, is_enabled=False, listen_multiaddrs=(), ssl_cert_file=None)


@contextmanager
def _as_argument_error(settings: Mapping[str, JSONValue]) -> Iterator[None]:
    """Name the argument instead of service.json if the caller gave a malformed value."""
    try:
        yield
    except ConfigError as error:
        if error.key not in settings and error.source != "init":
            raise
        raise ConfigError(_SOURCE, _ARGUMENTS.get(error.key, error.key), error.problem) from error
