"""Adapts a peer's files where the two programs would read them differently."""

import os
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import Final, TypeAlias

from node.config import ServiceJSON
from node.config.document import decode_text, parse_document
from node.config.findings import Findings
from node.config.schema import COMPONENTS
from node.config.sections.api import PINSVCAPI, RESTAPI
from node.config.sections.consensus import RAFT, RAFT_NODE
from node.config.sections.content import DISK, IPFSHTTP
from node.config.sections.proxy import IPFSPROXY
from node.config.users import API_USERS, Role, User, users_of
from node.errors import ConfigError
from node.kubo.handover import Handover
from node.limits import MAX_CONFIG_FILE_BYTES
from node.migration.peer_folder import PeerFolder, text_of
from raft_over_libp2p.storage.filesystem import FileSystem, read_file, replace_file

Adapt: TypeAlias = Callable[[Mapping[str, bytes]], tuple[dict[str, bytes], list[str]]]
"""A function that converts ``PeerFolder.files`` for the other program. It also returns a note per change."""

_SERVICE: Final = "service.json"
_NODE: Final = "node_multiaddress"
_NEEDED_SECTIONS: Final = ("cluster", RAFT.name)
_NEEDED_KEYS: Final = (
    "cluster.listen_multiaddress", f"{IPFSHTTP.name}.{_NODE}", "monitor.pubsubmon.check_interval",
    "informer.disk.metric_ttl", "informer.disk.metric_type", "informer.pinqueue.metric_ttl",
    "observations.metrics.prometheus_endpoint",
)  # fmt: skip
"""Go has no default for these keys if their section exists."""
_NEEDED_IN: Final = {
    "cluster.connection_manager": ("high_water", "low_water", "grace_period"),
    "cluster.pubsub": ("d_factor", "history_gossip", "history_length"),
}
"""Go has no default for these keys if their object exists."""
_LISTEN_KEYS: Final = (
    (RESTAPI, "http_listen_multiaddress"),
    (PINSVCAPI, "http_listen_multiaddress"),
    (IPFSPROXY, "listen_multiaddress"),
)


def files_for_go(
    files: Mapping[str, bytes], *, kubo: Handover | None = None, data_folder: str = ""
) -> tuple[dict[str, bytes], list[str]]:
    """Adapt the files of a peer of this program. ``data_folder`` is the absolute path of its Raft data."""
    change = partial(_change_for_go, kubo=kubo, data_folder=data_folder)
    adapted, notes = _with_settings(files, change)
    for name, content in adapted.items():
        if content.startswith((b"\xef\xbb\xbf", b"\xff\xfe", b"\xfe\xff")) or b"\0" in content:
            adapted[name] = decode_text(content).encode()
            notes.append(f"{name} is rewritten in UTF-8 without a BOM, which is all that Go reads.")
    return adapted, notes


def files_from_go(files: Mapping[str, bytes]) -> tuple[dict[str, bytes], list[str]]:
    """Adapt the files of a Go peer. Go can still start with the result."""
    return _with_settings(files, change_from_go)


def adapt_in_place(fs: FileSystem, peer: PeerFolder, adapt: Adapt) -> None:
    """Replace those files of ``peer`` that ``adapt`` changes.

    A symbolic link is read through. If its content changes, a file replaces the link, because the
    linked file may be shared or read-only.
    """
    paths = {name: path for name in peer.files if fs.exists(path := f"{peer.base}/{name}")}
    old = {
        name: read_file(fs, os.path.realpath(path), MAX_CONFIG_FILE_BYTES)
        for name, path in paths.items()
    }
    for name, content in adapt(old)[0].items():
        if content != old[name]:
            replace_file(fs, paths[name], content)


def _with_settings(
    files: Mapping[str, bytes], change: Callable[[ServiceJSON], Iterator[str]]
) -> tuple[dict[str, bytes], list[str]]:
    path = Path(_SERVICE)
    service = ServiceJSON(path, parse_document(files[_SERVICE], path, Findings()))
    notes = list(change(service))
    return {**files, _SERVICE: text_of(service.document) if notes else files[_SERVICE]}, notes


def _change_for_go(
    service: ServiceJSON, *, kubo: Handover | None, data_folder: str
) -> Iterator[str]:
    yield from add_defaults_for_go(service)
    if kubo:
        service.set(IPFSHTTP.path, _NODE, kubo.api_multiaddr)
        yield (
            f"ipfs-cluster-service runs no Kubo, so you must run it. That Kubo syncs each block itself, and "
            f"listens on {', '.join(kubo.listen_multiaddrs)}. Its API is {kubo.api_multiaddr}, "
            f"which all users of this machine can reach. The content stays in {kubo.repository}, so keep "
            "that folder. Go collects garbage only on `ipfs-cluster-ctl ipfs gc`."
        )
    if not Path(str(service.table(RAFT.path).get("data_folder") or "/")).is_absolute():
        service.set(RAFT.path, "data_folder", data_folder)
        yield "data_folder becomes absolute, because Go would look for it in its working directory."
    if service.fit_lease():
        yield "leader_lease_timeout is lowered, because Go refuses one above heartbeat_timeout."
    if service.table(IPFSHTTP.path).get("auth_secret"):
        yield (
            f"ipfs-cluster-service ignores {IPFSHTTP.name}.auth_secret. Remove API.Authorizations from "
            "Kubo's configuration before you start it."
        )
    given = service.table(RAFT_NODE.path).get("api_users")
    users = users_of(given) if isinstance(given, dict) else {}
    yield from _change_proxy_for_go(service, has_users=bool(users))
    yield from _move_admins(service, users)
    for api, key in _LISTEN_KEYS:
        table = service.table(api.path)
        if not table.get(key, True) and not table.get("basic_auth_credentials"):
            del service.table(("api",))[api.path[1]]
            yield (
                f"{api.name} has no address, so ipfs-cluster-service would serve it on the default "
                "port, without a password. The section is removed from service.json."
            )
    if users:
        yield from _close_apis_without_admin(service)


def add_defaults_for_go(service: ServiceJSON) -> list[str]:
    """Write each default that this program uses, and that Go lacks. Return a note for each kind of change."""
    notes, added = [], []
    if not service.has_informer():
        service.add_section(DISK)
        notes.append(
            "service.json has no informer, and ipfs-cluster-service does not start without one. The "
            "default informers are added."
        )
    for component in COMPONENTS:
        if component.name in _NEEDED_SECTIONS and not service.has(component.path):
            service.add_section(component)
            added.append(component.name)
        table = service.table(component.path)
        for setting in component.settings if service.has(component.path) else ():
            name, value = f"{component.name}.{setting.key}", table.get(setting.key)
            # An empty address means that the peer has no IPFS daemon.
            if name in _NEEDED_KEYS and (value is None or (value == "" and setting.key != _NODE)):
                table[setting.key] = setting.default
                added.append(name)
            for key in _NEEDED_IN.get(name, ()):
                if (
                    isinstance(value, dict)
                    and isinstance(setting.default, dict)
                    and not value.get(key)
                ):
                    value[key] = setting.default[key]
                    added.append(f"{name}.{key}")
    if added:
        notes.append(f"Go needs these settings, so their defaults are added: {', '.join(added)}.")
    return notes


def _move_admins(service: ServiceJSON, users: Mapping[str, User]) -> Iterator[str]:
    """Give Go the admins. The other users stay in ``api_users``, which Go keeps and ignores."""
    admins = {name: user.password for name, user in users.items() if user.role is Role.ADMIN}
    apis = [api for api in (RESTAPI, PINSVCAPI) if service.has(api.path)]
    if admins and apis:
        for api in apis:
            known = service.table((*api.path, "basic_auth_credentials"))
            service.set(api.path, "basic_auth_credentials", {**known, **admins})
        entries = service.table((*RAFT_NODE.path, "api_users"))
        others = {name: entry for name, entry in entries.items() if name not in admins}
        service.set(RAFT_NODE.path, "api_users", others or None)
        yield f"The admins of {API_USERS} move to basic_auth_credentials: {', '.join(admins)}."
    if limited := [name for name in users if name not in admins]:
        yield f"Go knows no roles, so these users cannot use this peer: {', '.join(limited)}."


def _close_apis_without_admin(service: ServiceJSON) -> Iterator[str]:
    """Keep Go from serving an API to everybody that only ``api_users`` protects."""
    rest, pinning = (
        service.has(api.path) and not service.table(api.path).get("basic_auth_credentials")
        for api in (RESTAPI, PINSVCAPI)
    )
    if rest:
        raise ConfigError(
            service.path,
            API_USERS,
            "has no admin, so Go would serve api.restapi without a password. Nothing was changed. Add a "
            "user with the role admin, or set api.restapi.basic_auth_credentials",
        )
    if pinning:
        del service.table(("api",))["pinsvcapi"]
        yield (
            "api.pinsvcapi has no admin, so ipfs-cluster-service would serve it without a password. The "
            "section is removed from service.json."
        )


def check_variables_for_go(environ: Mapping[str, str]) -> None:
    """Raise ConfigError if a variable that Go ignores protects an API."""
    for name in ("CLUSTER_RAFTNODE_APIUSERS", "CLUSTER_IPFSPROXY_BASICAUTHCREDENTIALS"):
        if environ.get(name):
            raise ConfigError(
                "environment",
                name,
                "Go ignores this variable, and would ask for no password. Nothing was changed. Write "
                "the users into service.json, and unset the variable",
            )


def _change_proxy_for_go(service: ServiceJSON, *, has_users: bool) -> Iterator[str]:
    table, address = service.table(IPFSPROXY.path), service.table(IPFSHTTP.path).get(_NODE)
    is_guarded = has_users or table.get("basic_auth_credentials") or table.get("ssl_cert_file")
    if is_guarded and service.has(IPFSPROXY.path):
        del service.table(("api",))["ipfsproxy"]
        yield (
            "ipfs-cluster-service would serve api.ipfsproxy without a password and without HTTPS. The "
            "section is removed from service.json."
        )
    elif service.has(IPFSPROXY.path) and address and not table.get(_NODE):
        table[_NODE] = address
        yield "api.ipfsproxy gets the address of the IPFS daemon, because Go's proxy needs its own."


def change_from_go(service: ServiceJSON) -> Iterator[str]:
    """Change what this program would read differently from Go, and yield a note for each change."""
    for api, key in _LISTEN_KEYS:
        if not service.table(api.path).get(key, True):
            del service.table(api.path)[key]
            yield (
                f"{api.name}.{key} is empty, which means the default port in Go and no port here. "
                "The key is removed from service.json, so that the API keeps its port."
            )
