"""Reads the files of a peer that both programs share, which a migration may copy."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from node.config import Folder, ServiceJSON, load_config
from node.config.file_status import exists, is_file
from node.config.folder import read_limited
from node.config.schema import JSONValue
from node.errors import FolderError
from node.escaping import json_text
from raft_over_libp2p.types import ServerID


@dataclass(frozen=True, slots=True, kw_only=True)
class PeerFolder:
    """A peer's folder; paths are absolute."""

    base: str
    raft: str
    peer_id: ServerID
    files: Mapping[str, bytes] = field(repr=False)
    """Names and contents of the files that a copy of the peer needs."""


def read_peer_folder(folder: Folder, environ: Mapping[str, str]) -> PeerFolder:
    """Read and check identity.json and service.json in ``folder``.

    Raises:
        FolderError: there is no identity, or this program cannot use it.
        ConfigError: this program could not run with a setting.

    """
    check_has_identity(folder)
    config = load_config(folder, environ)
    identity = folder.load_identity(environ)
    service = ServiceJSON.read(folder.service_json)
    peerstore = config.cluster.peerstore
    name = peerstore.name if peerstore.parent == folder.path else folder.peerstore.name
    try:
        files = {"identity.json": read_limited(folder.identity_json)}
        if exists(peerstore):
            files[name] = read_limited(peerstore)
    except OSError as error:
        raise FolderError(str(error)) from error
    # A copy of the peer has its data and its peerstore in its own folder, but not the certificates.
    service.table(("consensus", "raft")).pop("data_folder", None)
    if "peerstore_file" in service.table(("cluster",)):
        service.set(("cluster",), "peerstore_file", name)
    for api in service.table(("api",)):
        for key in ("ssl_cert_file", "ssl_key_file"):
            if (file := service.table(("api", api)).get(key)) and isinstance(file, str):
                service.set(("api", api), key, str(folder.path / file))
    files["service.json"] = text_of(service.document)
    return PeerFolder(
        base=str(folder.path),
        raft=str(config.data_folder.absolute()),
        peer_id=ServerID(str(identity.peer_id)),
        files=files,
    )


def text_of(document: Mapping[str, JSONValue]) -> bytes:
    """Return the content of service.json."""
    return (json_text(document, indent=2) + "\n").encode()


def check_has_identity(folder: Folder) -> None:
    """Raise FolderError if ``folder`` has no identity.json."""
    if not exists(folder.identity_json):
        raise FolderError(_why_no_identity(folder))


def _why_no_identity(folder: Folder) -> str:
    if is_file(folder.raft):
        try:
            return (
                f"{folder.path} was migrated before: {read_limited(folder.raft).decode().strip()}"
            )
        except OSError, UnicodeDecodeError:
            pass
    return f"{folder.identity_json} does not exist: {folder.path} is not a peer's folder."
