"""The identity in service.json, where IPFS Cluster kept it before it had identity.json."""

from __future__ import annotations

import json

from keys.errors import InvalidIdentity
from keys.identity import Identity
from node.config import Folder, ServiceJSON
from node.errors import ConfigError, FolderError


def extract_old_identity(folder: Folder) -> None:
    """Write identity.json from ``cluster.id`` and ``cluster.private_key`` for a new peer, as Go does.

    A peer with Raft data gets none. Its identity.json was removed to keep it from starting, for example by
    a migration.

    Raises:
        ConfigError: the key is malformed, or does not belong to the ID.
        FolderError: the file cannot be written.

    """
    folder.check_no_migration()
    if folder.identity_json.exists() or folder.raft.exists() or not folder.service_json.exists():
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
