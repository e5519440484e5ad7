"""Prepares the repository of a managed Kubo, so that the operator can run Kubo without the peer.

These functions do blocking I/O, so async code must call them in a thread.

Invariants:

1. The configuration makes Kubo sync before the mark of unsynced blocks is removed. So after a crash at any
   step, Kubo syncs, or the next search for torn files finds the mark.
2. The configuration and the blocks change only while this process holds the repository's lock.
3. The swarm key and the settings of the network stay. So a private Kubo stays private.
4. A peer can manage the repository again, because each of its starts resets all that is changed here.
"""

import json
import logging
import os
import re
import shlex
import socket
import zlib
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Final

from node.config import Folder, NodeConfig
from node.config.file_status import exists
from node.config.folder import read_limited
from node.config.folder_access import explain
from node.config.settings import KuboConfig
from node.errors import FolderError
from node.kubo.block_files import MARK_NAME, check_mounted
from node.kubo.commands import kubo_environment, run_command
from node.kubo.durability import Durability, settle_blocks
from node.kubo.files_root import SAVED_ROOT, FilesRoot
from node.kubo.process import PRIVATE_VARIABLES
from node.kubo.program import find_program
from node.kubo.repository import check_link, edit_config, holding_lock, may_have_torn_blocks
from node.kubo.reserve import remove_reserve
from node.kubo.settings import undo_settings
from node.manual_pages import page_path

logger = logging.getLogger(__name__)

_USUAL_PEER: Final = re.compile(r"/ip4/(0\.0\.0\.0|127\.0\.0\.1)/tcp/9096")
"""Only one peer on a machine can listen at these addresses, so its Kubo gets the usual ports."""
_SWARM_PORT: Final = 4011
_API_PORT: Final = 5011
"""A public Kubo may listen on the default port 5001, and Go would then pin private content on it."""
_OTHER_PORTS: Final = 20_000
_PORT_RANGE: Final = 5000
"""Peers that share a machine need different ports for their Kubos. A hash of Kubo's ID chooses the swarm port
among this many, from ``_OTHER_PORTS`` on. The API's port is higher by this number."""
_ANY_PORT: Final = re.compile(r"(/(?:tcp|udp)/)0\b")


@dataclass(frozen=True, slots=True, kw_only=True)
class Handover(KuboConfig):
    """How a Kubo runs without its peer. ``secret_hex`` is empty, because Kubo keeps its swarm key."""

    program: Path | None
    """None if no usable ``ipfs`` is known."""
    kubo_id: str
    api_multiaddr: str

    def command(self, words: str) -> str:
        """Return the shell command that runs ``ipfs WORDS`` on the repository, from any directory."""
        variables = dict.fromkeys(("IPFS_PATH", "XDG_CONFIG_HOME"), str(self.repository))
        variables |= PRIVATE_VARIABLES if self.is_private else {}
        settings = " ".join(f"{name}={shlex.quote(text)}" for name, text in variables.items())
        installed = f'PATH="$PATH":{shlex.quote(str(self.folder.kubo))} ipfs'
        return f"{settings} {shlex.quote(str(self.program)) if self.program else installed} {words}"


def find_handover(folder: Folder, api_multiaddr: str) -> Handover | None:
    """Return how the Kubo in ``folder`` runs, if an earlier handover has given it ``api_multiaddr``."""
    with suppress(FolderError), _explained(folder):
        found = _read(folder)
        return found if api_multiaddr and found.api_multiaddr == api_multiaddr else None
    return None


def plan_handover(config: NodeConfig) -> Handover | None:
    """Choose the fixed addresses of a managed Kubo, and change nothing. Raises ``FolderError``."""
    if (kubo := config.ipfs.managed) is None:
        return None
    with _explained(kubo.folder):
        check_link(kubo.folder.kubo)
        check_mounted(kubo.repository)
        now = _read(kubo.folder)
    if kubo.is_private and not now.is_private:
        raise FolderError(
            f"{kubo.repository} has no swarm.key, so Kubo would be public, against ipfs_network. "
            "Nothing was changed. Start and stop this peer once."
        )
    swarm_port, api_port = _SWARM_PORT, _API_PORT
    if not _USUAL_PEER.fullmatch(config.cluster.listen_multiaddrs[0]):
        # The first free port may belong to another member's stopped Kubo, so start at a hash of the ID.
        swarm_port = _OTHER_PORTS + zlib.crc32(now.kubo_id.encode()) % _PORT_RANGE
        api_port = swarm_port + _PORT_RANGE
    swarm = rf"\g<1>{_free_port(swarm_port)}"
    return replace(
        now,
        api_multiaddr=f"/ip4/127.0.0.1/tcp/{_free_port(api_port)}",
        listen_multiaddrs=tuple(_ANY_PORT.sub(swarm, each) for each in kubo.listen_multiaddrs),
    )


def hand_over(kubo: Handover, *, is_rehearsal: bool) -> list[str]:
    """Make the repository independent of the peer, and return notes for the operator.

    Raises:
        FolderError: a Kubo runs, or the disk has failed. The peer can still start, and this can be repeated.

    """
    repository = kubo.repository
    with _explained(kubo.folder):
        notes = [_unorderly_stop()] if may_have_torn_blocks(repository) else []
        if is_rehearsal:
            return notes
        # Warn before the mark of unsynced blocks is deleted. If this command is killed afterwards,
        # its repetition cannot tell that the stop was not orderly.
        for note in notes:
            logger.warning("%s", note)
        addresses = {"API": [kubo.api_multiaddr], "Swarm": list(kubo.listen_multiaddrs)}
        with holding_lock(repository):
            _release(repository)
            edit_config(repository, lambda document: document["Addresses"].update(addresses))
        return [*notes, *filter(None, [_repair_files_root(kubo, may_be_lost=bool(notes))])]


def _unorderly_stop() -> str:
    return (
        "The last stop was not orderly, so the newest pins may lack blocks, which Go does not "
        f"notice. {page_path('docs/guide/beside-go.md')} tells how to fetch them."
    )


def _repair_files_root(kubo: Handover, *, may_be_lost: bool) -> str:
    """Put back a lost root of ``ipfs files``, without which Kubo does not start. Return a note, or ""."""
    if kubo.program is None:
        saved = shlex.quote(str(kubo.repository / SAVED_ROOT))
        cure = kubo.command(f'files chroot --confirm "$(cat {saved})"')
        note = f"If Kubo ends with `error loading filesroot`, run this as its user: {cure}"
        return note if may_be_lost else ""
    root, probe = FilesRoot(kubo, Durability()), (kubo.program, "files", "stat", "/")
    root.note_end(run_command(probe, environment=kubo_environment(kubo.repository))[1])
    return root.restore(kubo.program)


def release_unmanaged(folder: Folder) -> str:
    """Make Kubo sync in a repository that the peer no longer manages. Return a warning, or ""."""
    repository, is_marked, relies_on_peer = folder.kubo / "repo", False, False
    with suppress(FolderError), _explained(folder):  # Most such peers have no repository.
        relies_on_peer = (is_marked := exists(repository / MARK_NAME)) or (
            _document(repository)["Datastore"].get("WriteThrough") is False
        )
    try:
        if relies_on_peer:
            with _explained(folder), holding_lock(repository):
                _release(repository)
    except FolderError as error:
        return (
            f"a power failure can damage the blocks in {repository}, which this peer no longer syncs: "
            f"{error}. {page_path('docs/guide/storage.md')} tells how to take that repository over"
        )
    if is_marked:
        with suppress(FolderError), _explained(folder):  # The operator's Kubo may have started.
            return _repair_files_root(_read(folder), may_be_lost=True)
    return ""


def _release(repository: Path) -> None:
    remove_reserve(repository)  # On a full disk, this makes room for the configuration.
    edit_config(repository, undo_settings)
    settle_blocks(repository)
    (repository / "api").unlink(missing_ok=True)  # A killed Kubo leaves its address there.


def _read(folder: Folder) -> Handover:
    repository = folder.kubo / "repo"
    document = _document(repository)
    api, swarm = (document["Addresses"].get(key) or [] for key in ("API", "Swarm"))
    # Root must not run a program that the folder's user can replace.
    may_run = os.geteuid() or not folder.owner()
    return Handover(
        folder=folder,
        secret_hex="",
        program=find_program(folder.kubo) if may_run else None,
        kubo_id=document["Identity"]["PeerID"],
        is_private=exists(repository / "swarm.key"),
        api_multiaddr=api if isinstance(api, str) else " ".join(api),
        listen_multiaddrs=tuple(swarm),
    )


def _document(repository: Path) -> dict[str, Any]:
    return dict(json.loads(read_limited(repository / "config")))


def _free_port(first: int) -> int:
    """Return the first TCP port from ``first`` on that no program uses now."""
    for port in range(first, first + _PORT_RANGE):
        with suppress(OSError), socket.create_server(("", port)):
            return port
    return first


@contextmanager
def _explained(folder: Folder) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise FolderError(f"cannot hand over Kubo's repository: {explain(error)}") from error
    except (ValueError, LookupError, TypeError, AttributeError) as error:
        raise FolderError(
            f"{folder.kubo}/repo/config is damaged: {error}. Correct the file, or start and stop this "
            "peer once"
        ) from error
