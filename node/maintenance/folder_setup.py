"""Creates the folder of a new peer, completely or not at all.

service.json is written last. After a crash before that, the folder has no peer, and can be created again.

IPFS Cluster once kept the identity in service.json. ``extract_old_identity`` completes such a folder.
"""

import json
import logging
import os
import re
import secrets
import shutil
import tempfile
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final

from keys.cluster_secret import ClusterSecret
from keys.errors import InvalidIdentity
from keys.identity import Identity
from node.accounts import can_tell_accounts
from node.config import NodeConfig, load_config
from node.config.file_status import exists, is_symlink
from node.config.folder import Folder
from node.config.folder_access import explain
from node.config.identity_variables import IDENTITY_VARIABLES, identity_of_environment
from node.config.schema import COMPONENTS, JSONValue
from node.config.sections.content import IPFSHTTP, MANAGED
from node.config.sections.proxy import IPFSPROXY, PROXY_LISTEN
from node.config.service_json import ServiceJSON
from node.config.settings import IPFS_NETWORK
from node.config.users import API_USERS
from node.config.values import from_environment, is_unset
from node.errors import ConfigError, FolderError, NodeError
from node.kubo.repository import set_up
from node.manual_pages import page_path
from node.swarm.addresses import Peerstore
from pinstate.multiaddr_check import parse_multiaddr
from raft_over_libp2p.errors import StorageError
from raft_over_libp2p.host.endpoint import why_cannot_dial, why_cannot_listen
from raft_over_libp2p.storage.filesystem import RealFileSystem

logger = logging.getLogger(__name__)

NO_SECRET_WARNING: Final = (
    "no cluster secret: whoever can connect to this peer's libp2p port can become a member, and can "  # noqa: S105
    "then read, add and remove all pins. Set cluster.secret, or close that port to other machines with "
    "a firewall"
)
_KUBO_VARIABLE: Final = "CLUSTER_IPFSHTTP_NODEMULTIADDRESS"
_AUTH_VARIABLE: Final = "CLUSTER_IPFSHTTP_AUTHSECRET"
_NETWORK_VARIABLE: Final = "CLUSTER_RAFTNODE_IPFSNETWORK"
_TEMPORARY_PREFIX: Final = ".init-"
_TEMPORARY_FILE: Final = re.compile(r"identity\.json|service\.json|\.service\.json\.\d+\.tmp")


@dataclass(frozen=True, slots=True, kw_only=True)
class NewPeer:
    """The settings of a new peer. An empty value or None means the default, unless a field says otherwise."""

    peers: tuple[str, ...] = ()
    """Full multiaddrs of the other first voters of a new cluster."""
    join: tuple[str, ...] = ()
    """Full multiaddrs of members of a running cluster that the peer is to join."""
    founders: tuple[str, ...] = ()
    """The addresses at which the peer founds or finds its cluster. They need no peer IDs."""
    is_waiting: bool = False
    """Start no cluster, and wait until a member adds the peer. Implied by ``join``."""
    secret_hex: str | None = field(default=None, repr=False)
    """Empty for a cluster without a secret."""
    peername: str = ""
    listen_multiaddrs: tuple[str, ...] = ()
    api_listen_multiaddrs: tuple[str, ...] = ()
    pinning_listen_multiaddrs: tuple[str, ...] | None = None
    """Of the pinning service API; () to serve none."""
    ipfs_multiaddr: str | None = None
    """The HTTP API of this peer's IPFS daemon, or ``managed``; "" if it has none."""
    is_like_go: bool = False
    """Whether a script for ``ipfs-cluster-service`` creates the peer. Its default Kubo is then Go's."""
    ipfs_network: str | None = None
    """``private`` or ``public``, for a managed Kubo."""
    settings: Mapping[str, JSONValue] = field(default_factory=dict)
    """Other values of service.json, by their full names."""
    environ: Mapping[str, str] = field(default_factory=dict, repr=False)
    """The environment variables to save in service.json. The other fields take precedence."""
    identity: Identity | None = None
    is_rewritten: bool = False
    """Replace an existing service.json and peerstore; keep the identity, the secret and API passwords."""


@dataclass(frozen=True, slots=True)
class CreatedPeer:
    """The new peer, and the first voters of its cluster."""

    peer_id: str
    members: list[str]
    """The peer IDs of the first voters, this one first; empty if the peer joins a cluster."""
    unsaved_variables: tuple[str, ...] = ()
    has_new_password: bool = False


def create_folder(
    folder: Folder, peer: NewPeer, *, tell: Callable[[str], None] = logger.warning
) -> CreatedPeer:
    """Create ``folder`` (0700) with identity.json, service.json and peerstore (0600).

    If this fails, nothing was changed. ``tell`` announces the download of a managed Kubo.

    Raises:
        NodeError: a managed Kubo cannot be installed.
        FolderError: the folder belongs to a peer already, or cannot be created.
        ConfigError: an address or the secret is malformed.

    """
    check_unused(folder, peer)
    earlier = _earlier_settings(folder)
    peer = _with_kubo(folder, peer, earlier)
    stored = _stored_identity(folder, earlier)
    first = stored or peer.identity or Identity.generate()
    identity = identity_of_environment(peer.environ, lambda: first) or first
    if peer.is_rewritten and peer.secret_hex is None and exists(folder.service_json):
        peer = replace(peer, secret_hex=load_config(folder, {}).cluster.secret_hex)
    own = str(identity.peer_id)
    if peer.peers and (peer.join or peer.is_waiting):
        raise ConfigError("init", "--peers", "starts a cluster, but --join or --wait joins one")
    if peer.founders and (peer.peers or peer.join or peer.is_waiting):
        raise ConfigError("init", "--founders", "replaces --peers, --join and --wait")
    founders = Peerstore.of(peer.peers, source="--peers").without(own)
    to_join = Peerstore.of(peer.join, source="--join")
    check_to_join(to_join, own)
    _check_supported(peer, founders, to_join)
    try:
        with _staging(folder) as new:
            created = _write(new, peer, identity, founders, to_join, earlier)
            # CLUSTER_PEERSTOREFILE may name another file.
            config = load_config(new, {})
            if config.ipfs.managed:
                set_up(replace(config.ipfs.managed, folder=folder), tell)
            peerstore = str(config.values["cluster.peerstore_file"])
            # Even an empty one is needed: a founder does not start without it (``seems_restored``).
            founders.merged(to_join).write(folder.path / (peerstore or folder.peerstore))
            # The identity exists only in the old service.json, which is replaced next.
            if stored and not exists(folder.identity_json):
                stored.save(folder.identity_json)
            if not stored:  # Never overwrite a stored key with CLUSTER_PRIVATEKEY.
                new.identity_json.replace(folder.identity_json)
                RealFileSystem().sync_directory(str(folder.path))
            new.service_json.replace(folder.service_json)
        if created.members or config.founders:  # The operator allows a new cluster.
            folder.member_file.unlink(missing_ok=True)
        RealFileSystem().sync_directory(str(folder.path))
    except (OSError, StorageError) as error:
        cause = explain(error) if isinstance(error, OSError) else error
        raise FolderError(f"cannot create a peer in {folder.path}: {cause}") from error
    if stored and stored != identity:
        unsaved = (*created.unsaved_variables, *sorted(IDENTITY_VARIABLES))
        return replace(created, unsaved_variables=unsaved)
    return created


@contextmanager
def _staging(folder: Folder) -> Iterator[Folder]:
    """Yield a temporary folder inside ``folder``. Remove each new folder that is empty at the end."""
    missing = [path for path in (folder.path, *folder.path.parents) if not os.path.lexists(path)]
    try:
        folder.path.mkdir(parents=True, exist_ok=True, mode=0o700)
        remove_interrupted_inits(folder)
        with tempfile.TemporaryDirectory(prefix=_TEMPORARY_PREFIX, dir=folder.path) as temporary:
            yield Folder(Path(temporary))
    finally:
        with suppress(OSError):
            for path in missing:
                path.rmdir()


def remove_interrupted_inits(folder: Folder) -> None:
    """Delete the temporary folders of killed ``init`` commands. A folder with any other file stays."""
    for path in folder.path.glob(f"{_TEMPORARY_PREFIX}????????"):
        with suppress(OSError):
            if all(_TEMPORARY_FILE.fullmatch(each.name) for each in path.iterdir()):
                shutil.rmtree(path)


def _stored_identity(folder: Folder, earlier: ServiceJSON | None) -> Identity | None:
    """Return the identity in identity.json, else that in a service.json of IPFS Cluster before 0.11."""
    if exists(folder.identity_json):
        return folder.load_identity({})
    if earlier is None or not earlier.table(("cluster",)).get("private_key"):
        return None
    try:
        return Identity.from_json(json.dumps(earlier.table(("cluster",))))
    except InvalidIdentity as error:
        raise ConfigError(earlier.path, "cluster.private_key", str(error)) from None


def is_unused(folder: Folder) -> bool:
    """Tell whether ``folder`` has no peer. An interrupted ``init`` may have left an identity there."""
    # A link counts even without its target, which may be a volume that is not mounted yet.
    if os.path.lexists(folder.service_json):
        return False
    if not exists(folder.identity_json):
        return not is_symlink(folder.identity_json)
    return not folder.has_run()


def check_unused(folder: Folder, peer: NewPeer) -> None:
    """Raise FolderError if ``peer`` cannot be created in ``folder``. The error has the whole remedy."""
    folder.check_no_migration()
    files = [file for file in (folder.identity_json, folder.service_json) if os.path.lexists(file)]
    needs_force = bool(files) and not (peer.is_rewritten or is_unused(folder))
    repeat = "repeat this command" + needs_force * (
        " with --force, which keeps the identity and resets the settings"
    )
    if needs_force:
        problem = f"{files[0]} exists already: {folder.path} belongs to a peer"
        try:
            has_log = _find_log(folder, peer.environ) is not None
        except NodeError:  # Usually the daemon is running, and has locked its log.
            has_log = folder.has_run()
    elif data := _find_log(folder, peer.environ):
        problem, has_log = (
            f"{data} holds the log of a cluster that this peer is or was part of",
            True,
        )
    else:
        return
    advice = f"{problem}. Nothing was changed. Choose another folder with -c"
    if not has_log:
        raise FolderError(f"{advice}, or {repeat}.")
    if peer.ipfs_multiaddr == MANAGED and not peer.join:
        page = page_path("docs/guide/storage.md")
        advice += f".\nTo keep the pins and change only the IPFS daemon, see {page}"
    raise FolderError(
        f"{advice}.\nOr, to give up this peer's cluster and its pins:\n"
        "  1. If that cluster has other members, remove this peer with `raft-node peers rm`.\n"
        f"  2. Stop the daemon, and run `{folder.command('state cleanup')}`. The content stays in the "
        "present IPFS daemon.\n"
        f"  3. Then {repeat}."
    )


def _find_log(folder: Folder, environ: Mapping[str, str]) -> Path | None:
    """Return the data folder that holds the log of a cluster, if there is one."""
    for data in _data_folders(folder, environ):
        if exists(data) and not is_fresh(folder, data, environ):
            return data
    return None


def _data_folders(folder: Folder, environ: Mapping[str, str]) -> list[Path]:
    """Return the data folders that apply with and without ``environ``, even if other settings are invalid."""
    try:
        configs = [load_config(folder, each, refusals=[]) for each in ({}, environ)]
    except ConfigError:
        return [folder.raft]
    for config in configs:
        config.check_no_go_log_elsewhere()
    return sorted({config.data_folder for config in configs})


def is_fresh(folder: Folder, path: Path, environ: Mapping[str, str]) -> bool:
    """Tell whether the peer in ``folder`` was never a member of a cluster."""
    if not exists(folder.identity_json):
        return False
    return is_fresh_for(str(folder.load_identity(environ).peer_id), path)


def is_fresh_for(own: str, path: Path) -> bool:
    """Tell whether the data folder ``path`` of the peer ``own`` has no Raft state."""
    from raft_over_libp2p.storage.data_folder import DataFolder
    from raft_over_libp2p.storage.read_only import ReadOnlyFileSystem
    from raft_over_libp2p.types import ServerID

    try:
        with DataFolder.open(path, ServerID(own), fs=ReadOnlyFileSystem()) as data:
            return data.is_fresh
    except StorageError as error:
        raise FolderError(f"{error} Nothing was changed.") from error


def check_to_join(to_join: Peerstore, own: str) -> None:
    """Reject addresses that this peer cannot connect to."""
    for line in to_join.lines():
        if line.startswith(("/ip4/0.0.0.0/", "/ip6/::/")):
            problem = f"{line} means every address of a machine, and can only be listened on"
        elif line.endswith(f"/{own}"):
            problem = f"{line} is this peer itself"
        else:
            continue
        raise ConfigError(
            "init", "--join", f"{problem}. Use the address that a member's daemon prints."
        )


def _check_supported(peer: NewPeer, founders: Peerstore, to_join: Peerstore) -> None:
    """Reject addresses that the daemon would skip, and founders without an ID."""
    for name in founders.cluster_names:
        problem = f"{name} needs /p2p/ID, because all first voters must name the same peers"
        raise ConfigError("init", "--peers", problem)
    listen = []
    for text in peer.listen_multiaddrs:
        with suppress(ValueError):  # Reading the settings reports a malformed address.
            listen.append(str(parse_multiaddr(text)))
    for option, addresses, why_not in (
        ("--peers", founders.lines(), why_cannot_dial),
        ("--join", to_join.lines(), why_cannot_dial),
        ("--listen", listen, why_cannot_listen),
    ):
        for address in addresses:
            if unsupported := why_not(address):
                raise ConfigError("init", option, f"{address}: {unsupported}")


def _earlier_settings(folder: Folder) -> ServiceJSON | None:
    with suppress(ConfigError):  # ``--force`` also replaces a file that cannot be read.
        return ServiceJSON.read(folder.service_json)
    return None


def _with_kubo(folder: Folder, peer: NewPeer, earlier: ServiceJSON | None) -> NewPeer:
    """Return ``peer`` with the Kubo that it names, else with the folder's, else with a managed one."""
    named = peer.settings.get(f"{IPFSHTTP.name}.node_multiaddress", peer.ipfs_multiaddr)
    defaults: dict[str, JSONValue] = {}
    if named is None and earlier is not None:
        defaults = {
            _KUBO_VARIABLE: earlier.table(IPFSHTTP.path).get("node_multiaddress"),
            _AUTH_VARIABLE: earlier.table(IPFSHTTP.path).get("auth_secret"),
            _NETWORK_VARIABLE: earlier.table(("consensus", "raft_node")).get("ipfs_network"),
        }
        if (
            _KUBO_VARIABLE in peer.environ
        ):  # Another Kubo must not get the secret of the earlier one.
            del defaults[_AUTH_VARIABLE]
    elif named is None:
        has_auth = peer.settings.get(f"{IPFSHTTP.name}.auth_secret") or peer.environ.get(
            _AUTH_VARIABLE
        )
        if os.path.lexists(folder.kubo / "repo") or not (peer.is_like_go or has_auth):
            defaults = {_KUBO_VARIABLE: MANAGED}
    # The setting records the operator's choice. Without it, the peer joins only a private cluster.
    if (peer.environ.get(_KUBO_VARIABLE) if named is None else named) == MANAGED:
        defaults[_NETWORK_VARIABLE] = defaults.get(_NETWORK_VARIABLE) or "private"
    # A variable would override the network that the operator has named, while ``_write`` checks the file.
    if peer.ipfs_network or IPFS_NETWORK in peer.settings:
        defaults.pop(_NETWORK_VARIABLE, None)
    # As variables, these values give way to all that the operator has set.
    variables = {name: value for name, value in defaults.items() if isinstance(value, str)}
    return replace(peer, environ={**variables, **peer.environ})


def _add_password(service: ServiceJSON, config: NodeConfig) -> bool:
    """Add a user if the APIs could not recognise the peer's own account. Tell whether one was added."""
    apis = config.api, config.pinning_service, config.proxy
    has_rule = config.api.is_open or any(api.users for api in apis)
    if has_rule or not config.api.is_for_owner or can_tell_accounts():
        return False
    service.update({API_USERS: {"owner": {"password": secrets.token_hex(16), "role": "admin"}}})
    service.write()
    return True


def _write(
    new: Folder,
    peer: NewPeer,
    identity: Identity,
    founders: Peerstore,
    to_join: Peerstore,
    earlier: ServiceJSON | None,
) -> CreatedPeer:
    # All first voters must have the same first configuration, so sort it.
    members: list[JSONValue] = [*sorted((str(identity.peer_id), *founders.addresses))]
    service = ServiceJSON.default(new.service_json)
    if earlier is not None:
        service.keep_api_access(earlier)
    service.set(("cluster",), "secret", ClusterSecret.generate().reveal_hex())
    if PROXY_LISTEN in peer.settings or peer.environ.get("CLUSTER_IPFSPROXY_LISTENMULTIADDRESS"):
        service.add_section(IPFSPROXY)
    saved = save_variables(service, peer.environ) | IDENTITY_VARIABLES
    if peer.secret_hex is not None:
        service.set(("cluster",), "secret", peer.secret_hex)
    if peer.peername:
        service.set(("cluster",), "peername", peer.peername)
    if peer.founders:
        service.set(("consensus", "raft_node"), "founders", [*peer.founders])
    elif peer.peers or peer.join or peer.is_waiting:
        service.table(("consensus", "raft_node")).pop("founders", None)  # From the environment.
    if peer.peers or peer.join or peer.is_waiting or peer.founders:
        service.set(("consensus", "raft"), "init_peerset", members if founders.addresses else [])
        service.set(("consensus", "raft_node"), "bootstrap", bool(peer.peers))
        service.set(("consensus", "raft_node"), "join_multiaddresses", [*to_join.lines()])
    _set_addresses(service, peer)
    try:
        service.update(peer.settings)
        service.write()
        # Check the settings as the daemon would, with the same variables and without them.
        load_config(new, peer.environ)
        config = load_config(new, {})
    except ConfigError as error:
        # Name only the setting: the user does not know the temporary file.
        problem = error.problem.replace(str(new.service_json), "init")
        raise ConfigError("init", error.key, problem) from error
    if (peer.ipfs_network or IPFS_NETWORK in peer.settings) and not config.ipfs.managed:
        raise ConfigError("init", IPFS_NETWORK, "applies only to a managed Kubo (--ipfs managed)")
    identity.save(new.identity_json)
    own = str(identity.peer_id)
    return CreatedPeer(
        own,
        list(dict.fromkeys((own, *config.init_peerset))) if config.is_bootstrapped else [],
        tuple(name for name in peer.environ if name.startswith("CLUSTER_") and name not in saved),
        _add_password(service, config),
    )


def _set_addresses(service: ServiceJSON, peer: NewPeer) -> None:
    if peer.listen_multiaddrs:
        service.set(("cluster",), "listen_multiaddress", list(peer.listen_multiaddrs))
    if peer.api_listen_multiaddrs:
        service.set(
            ("api", "restapi"), "http_listen_multiaddress", list(peer.api_listen_multiaddrs)
        )
    if peer.pinning_listen_multiaddrs is not None:
        service.set(
            ("api", "pinsvcapi"), "http_listen_multiaddress", list(peer.pinning_listen_multiaddrs)
        )
    if peer.ipfs_multiaddr is not None:
        service.set(("ipfs_connector", "ipfshttp"), "node_multiaddress", peer.ipfs_multiaddr)
    if peer.ipfs_network:
        service.set(("consensus", "raft_node"), "ipfs_network", peer.ipfs_network)


def save_variables(service: ServiceJSON, environ: Mapping[str, str]) -> frozenset[str]:
    """Set the settings that have a variable in ``environ``, and return the names of these variables.

    The variables of an absent section are left out, so they switch no API on.
    A malformed value is skipped: ``load_config`` reports it with all other faults.
    """
    saved = set()
    for component in COMPONENTS:
        if not service.has(component.path):
            continue
        for setting in component.settings:
            name = component.variable(setting)
            if name in environ and name not in IDENTITY_VARIABLES:
                with suppress(ValueError):
                    value = from_environment(setting, environ[name])
                    if not is_unset(setting, value):
                        service.set(component.path, setting.key, value)
                    saved.add(name)
    return frozenset(saved)


def extract_old_identity(folder: Folder) -> None:
    """Write identity.json from ``cluster.id`` and ``cluster.private_key`` for a new peer, as Go does.

    A peer with Raft data gets none. Its identity.json was removed to keep it from starting, for example by
    a migration.

    Raises:
        ConfigError: the key is malformed, or does not belong to the ID.
        FolderError: the file cannot be written.

    """
    folder.check_no_migration()
    if exists(folder.identity_json) or exists(folder.raft) or not exists(folder.service_json):
        return
    service = ServiceJSON.read(folder.service_json)
    cluster = service.table(("cluster",))
    if not cluster.get("private_key") or service.table(("consensus", "raft")).get("data_folder"):
        return
    # Refuse a faulty service.json. If other users can read the file, they may know the key.
    service.findings.raise_refusals()
    try:
        Identity.from_json(json.dumps(cluster)).save(folder.identity_json)
    except InvalidIdentity as error:
        raise ConfigError(service.path, "cluster.private_key", str(error)) from None
    except OSError as error:
        raise FolderError(f"cannot write {folder.identity_json}: {error.strerror}") from error
