"""The path of a peer's folder and of the files in it, which have IPFS Cluster's names."""

import json
import logging
import os
import shlex
import stat
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from keys.errors import InvalidIdentity
from keys.identity import Identity
from node import limits
from node.config.file_status import exists, is_file
from node.config.folder_access import explain
from node.config.identity_variables import identity_of_environment
from node.config.service_json import ServiceJSON
from node.errors import ConfigError, FolderError
from raft_over_libp2p.deprecation import warn_deprecated

logger = logging.getLogger(__name__)

DEFAULT_FOLDER: Final = "~/.raft-node"
_GO_FOLDER: Final = "~/.ipfs-cluster"
_GO_DATA: Final = ("pebble", "badger", "badger3", "leveldb")
"""The folders in which a Go peer keeps the state of a CRDT cluster."""
ABSENCE_NOTE: Final = "ABSENT"
"""A file in the Raft folder of a peer that has left its cluster, or has not finished joining."""
PINNED_BY_GO: Final = "pinned-by-go"
"""A file with the CIDs that a Go peer held when its folder was migrated, one per line. It lies next to
``Folder.ipfs_pins``, which takes them over at the next start."""


@dataclass(frozen=True, slots=True)
class Folder:
    """The paths of one peer's files. They need not exist."""

    path: Path

    @staticmethod
    def find(option: str | Path | None, environ: Mapping[str, str] = os.environ) -> Folder:
        """Return the folder ``option``, else the first of these that applies.

        RAFT_NODE_PATH; ``~/.raft-node`` if it has a peer; IPFS_CLUSTER_PATH; ``~/.ipfs-cluster`` if it
        has a peer without data of Go; ``~/.raft-node``.
        """
        if named := option or environ.get("RAFT_NODE_PATH"):
            return _folder_at(named)
        own, go = _folder_at(DEFAULT_FOLDER), _folder_at(_GO_FOLDER)
        if _has_peer(own):
            return own
        if named := environ.get("IPFS_CLUSTER_PATH"):
            return _folder_at(named)
        # The user did not choose this folder explicitly, so use it only if it has no data of a Go peer.
        return go if _has_peer(go) and not _has_go_data(go) else own

    @property
    def service_json(self) -> Path:
        return self.path / "service.json"

    @property
    def identity_json(self) -> Path:
        return self.path / "identity.json"

    @property
    def peerstore(self) -> Path:
        return self.path / "peerstore"

    @property
    def raft(self) -> Path:
        return self.path / "raft"

    @property
    def member_file(self) -> Path:
        """Says that this peer was a member of a cluster. It stays here if ``raft`` is on another disk."""
        return self.path / "raft.member"

    @property
    def ipfs_pins(self) -> Path:
        """The record of what the cluster pinned on this peer's IPFS daemon."""
        return self.path / "ipfs-pins.sqlite"

    @property
    def store_pins(self) -> Path:
        """The record of what the cluster pinned in a program's own store."""
        return self.path / "store" / "pins.sqlite"

    @property
    def kubo(self) -> Path:
        """The folder of the managed Kubo, with its repository."""
        return self.path / "kubo"

    @property
    def draining(self) -> Path:
        """Exists while this peer accepts no new pins (``raft-node peers drain``)."""
        return self.path / "draining"

    @property
    def collected(self) -> Path:
        """Exists while this peer has removed no pin since its automatic garbage collection."""
        return self.path / "collected"

    def has_run(self) -> bool:
        """Tell whether a Python or Go peer has left data here."""
        own = (self.raft, self.member_file, self.ipfs_pins, self.store_pins)
        return any(map(os.path.lexists, (*own, *(self.path / name for name in _GO_DATA))))

    def owner(self) -> os.stat_result | None:
        """Return the status of a file of the user who runs this peer. Return None if that may be root.

        That user owns the Raft data. Before the first start, the settings may be root's, as in a mounted
        Secret. Then the user owns the folder or its nearest parent, unless everybody can write to that.

        Raises:
            FolderError: the folder cannot be entered.

        """
        if used := _statuses(self.raft, self.member_file):  # ``raft`` may be root's mount point.
            return next((each for each in used if each.st_uid), None)
        nearest = _statuses(self.path, *self.path.parents)[:1]
        private = [each for each in nearest if not each.st_mode & stat.S_IWOTH]
        candidates = (*_statuses(self.identity_json, self.service_json), *private)
        return next((each for each in candidates if each.st_uid), None)

    def load_identity(self, environ: Mapping[str, str] = os.environ) -> Identity:
        """Return the identity in CLUSTER_ID and CLUSTER_PRIVATEKEY, else that in ``identity.json``.

        The data folder records its peer's ID, and cannot be opened with another identity.

        Raises:
            FolderError: the file cannot be used.
            ConfigError: the variables cannot be used.

        """
        return identity_of_environment(environ, self._read_identity) or self._read_identity()

    def peer_id(self, environ: Mapping[str, str] = os.environ) -> str:
        """Return the peer's ID as text. Unlike :meth:`load_identity`, this does not load or check the key.

        Raises:
            FolderError: the folder has no peer.

        """
        if named := "".join(environ.get("CLUSTER_ID", "").split()):
            return named
        self.check_initialised()
        try:
            return str(json.loads(read_limited(self.identity_json))["id"])
        except OSError, ValueError, LookupError, TypeError:
            return str(self._read_identity().peer_id)  # Its error names the cause.

    def _read_identity(self) -> Identity:
        try:
            return Identity.load(self.identity_json)
        except PermissionError as error:
            raise FolderError(explain(error)) from error
        except (InvalidIdentity, OSError) as error:
            raise FolderError(str(error)) from error

    def check_no_migration(self) -> None:
        """Raise FolderError if a migration of this folder is unfinished, or it cannot be entered."""
        journal = self.path / "migration.json"
        if _statuses(journal):
            raise FolderError(
                f"the migration of this folder is not finished ({journal}). Run the same `raft-node "
                "migrate` command again; until then the folder cannot be used."
            )

    def check_in_one_hand(self) -> None:
        """Deprecated: use :meth:`check_no_migration`."""
        warn_deprecated("Folder.check_in_one_hand", "check_no_migration")
        self.check_no_migration()

    def command(self, words: str) -> str:
        """Return the command line that runs ``raft-node WORDS`` on this folder, for use in advice."""
        return f"raft-node {words} -c {shlex.quote(str(self.path))}"

    def check_initialised(self) -> None:
        """Raise FolderError unless ``raft-node init`` was run here."""
        self.check_no_migration()
        if is_file(self.raft) and not is_file(self.identity_json):
            raise FolderError(
                f"this peer was migrated to another folder, which {self.raft} names. Keep {self.path} "
                "if it has a folder kubo, because that holds the content."
            )
        for file in (self.service_json, self.identity_json):
            if not is_file(file):
                raise FolderError(
                    f"{file} does not exist. Run `{self.command('init')}` first, or use "
                    f"-c or RAFT_NODE_PATH for the folder of an existing peer.{_advice_on_go_folder(self)}"
                )

    def check_not_go(self, data_folder: Path) -> None:
        """Raise FolderError if ``data_folder`` contains a Go peer's log.

        If both programs ran, one server could vote twice in a term.
        """
        # In this program's data folders, raft.db is a directory, which keeps Go from starting.
        if is_file(data_folder / "raft.db"):
            raise FolderError(
                f"{data_folder / 'raft.db'} is the Raft log of a Go peer (ipfs-cluster-service). "
                "Convert the folder with `raft-node migrate from-go`, or use an empty one."
            )

    def check_no_go_log_elsewhere(self, named: str, peerstore: Path) -> None:
        """Raise FolderError if Go seems to have a log elsewhere for the ``data_folder`` setting ``named``.

        Go resolves a relative path against its working directory, and records that directory nowhere.
        A Go peer with other members leaves their addresses in ``peerstore``. A cluster's only member
        leaves no trace, so its folder looks like a new one, and gets only a warning.
        """
        data = self.path / named
        has_log = any(os.path.exists(data / name) for name in ("FORMAT", "raft.db"))  # noqa: PTH110
        if not named or Path(named).is_absolute() or has_log:
            return
        is_found = os.path.isfile(Path(named, "raft.db"))  # noqa: PTH113 - raises no error
        if not is_found and self._is_made_for_this_program():
            return
        cause = (
            f"{Path(named).absolute()} has the Raft log of a Go peer"
            if is_found
            else f"{data} has no Raft log, but a Go peer may have one elsewhere"
        )
        problem = (
            f"{cause}: Go resolves the relative consensus.raft.data_folder {named!r} against its "
            f"working directory. Write the whole path into {self.service_json}, or into "
            "CLUSTER_RAFT_DATAFOLDER if that is set. If Go has run with this folder, then run "
            "`raft-node migrate from-go`."
        )
        if is_found or (is_file(peerstore) and peerstore.stat().st_size):
            raise FolderError(f"{problem} Nothing was changed.")
        logger.warning("%s", problem)

    def _is_made_for_this_program(self) -> bool:
        return self.has_own_settings() or exists(self.member_file)

    def has_own_settings(self) -> bool:
        """Tell whether ``raft-node init`` wrote service.json, and not ``ipfs-cluster-service init``."""
        # Every `raft-node init` writes this key, and Go's init does not.
        return "bootstrap" in ServiceJSON.read(self.service_json).table(("consensus", "raft_node"))


def _folder_at(path: str | Path) -> Folder:
    # Unlike Path.expanduser, this works in a container whose user has no home.
    return Folder(Path(os.path.expanduser(path)).absolute())  # noqa: PTH111


def _statuses(*paths: Path) -> list[os.stat_result]:
    """Return the status of each of ``paths`` that exists. Raises FolderError if one is out of reach."""
    found = []
    for path in paths:
        try:
            found.append(path.stat())
        except FileNotFoundError, NotADirectoryError:
            continue
        except OSError as error:
            raise FolderError(explain(error)) from error
    return found


def _has_peer(folder: Folder) -> bool:
    # Unlike Path.exists, this works in a service that may not read its user's home.
    return any(map(os.path.exists, (folder.service_json, folder.identity_json)))


def _has_go_data(folder: Folder) -> bool:
    has_store = any(os.path.exists(folder.path / name) for name in _GO_DATA)  # noqa: PTH110
    named = _data_folder_setting(folder)
    data = folder.path / (named or "raft")
    # Go resolves a relative path against its working directory, so the Raft log may be anywhere.
    may_be_elsewhere = bool(named) and not Path(named).is_absolute()
    is_ours = os.path.exists(data / "FORMAT")  # noqa: PTH110
    has_log = os.path.isfile(data / "raft.db")  # noqa: PTH113
    return has_log or ((has_store or may_be_elsewhere) and not is_ours)


def _data_folder_setting(folder: Folder) -> str:
    try:
        service = ServiceJSON.read(folder.service_json)
    except ConfigError:
        return ""
    named = service.table(("consensus", "raft")).get("data_folder")
    return named if isinstance(named, str) else ""


def _advice_on_go_folder(missing: Folder) -> str:
    go = _folder_at(_GO_FOLDER)
    if missing != _folder_at(DEFAULT_FOLDER) or not _has_go_data(go):
        return ""
    return (
        f" {go.path} has a Go peer. To replace it, stop it and run "
        f"`raft-node migrate from-go {go.path}`."
    )


def read_limited(path: Path) -> bytes:
    """Return the content of a configuration file.

    Raises:
        FolderError: the file is larger than ``MAX_CONFIG_FILE_BYTES``.
        OSError: the file cannot be read.

    """
    with path.open("rb") as file:
        data = file.read(limits.MAX_CONFIG_FILE_BYTES + 1)
    if len(data) > limits.MAX_CONFIG_FILE_BYTES:
        raise FolderError(f"{path} is larger than {limits.MAX_CONFIG_FILE_BYTES} bytes")
    return data
