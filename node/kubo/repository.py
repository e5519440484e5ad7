"""Creates the repository of the managed Kubo, and prepares it for each start. These functions block."""

import copy
import fcntl
import json
import logging
import os
import shutil
import time
import zlib
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Final

from keys.private_file import replace_private_file
from node.config.file_status import exists, is_symlink
from node.config.folder import read_limited
from node.config.folder_access import explain, user_name
from node.config.settings import KuboConfig
from node.errors import FolderError
from node.kubo.backup_peers import forget_backup_peers
from node.kubo.block_files import MARK_NAME
from node.kubo.commands import POLL_S, attempts, kubo_environment, publish, run_command
from node.kubo.process import check_socket
from node.kubo.program import find_program, install_program, locked
from node.kubo.reserve import fill_reserve
from node.kubo.settings import apply_settings, saves_backup_peers, swarm_key
from node.kubo.storage_limit import choose_limit, remember_limit
from node.manual_pages import page_path

logger = logging.getLogger(__name__)

LOCK_WAIT_S: Final = 10.0
"""The wait for the lock of the repository. The Kubo of a killed peer ends within this time."""
_ZEROED: Final = bytes(8)
"""No encoding of a text has this many zeros in a row."""


def set_up(config: KuboConfig, tell: Callable[[str], None]) -> Path:
    """Install Kubo and create its repository, as far as they are missing. Return the program.

    ``tell`` is called before a download.

    Raises:
        NodeError: a step has failed, and has left no file.

    """
    check_user(config)
    check_socket(config)
    folder = config.folder.kubo
    try:
        check_link(folder)
        folder.mkdir(mode=0o700, exist_ok=True)
        folder.chmod(0o700)  # Kubernetes gives a group access at each start of a pod.
        with locked(folder):
            program = find_program(folder) or install_program(folder, tell)
            # A link counts even without its target, which may be a volume that is not mounted yet.
            if not os.path.lexists(config.repository):
                with _create(program, config) as new:
                    publish(new, config.repository)
                if exists(config.folder.ipfs_pins):
                    logger.warning(
                        "%s did not exist, so this peer fetches its pins from other members into a new "
                        "repository. Content in an earlier repository or IPFS daemon stays there; "
                        "%s tells how to bring it over",
                        config.repository,
                        page_path("docs/guide/storage.md"),
                    )
    except OSError as error:
        raise FolderError(f"cannot set up Kubo in {folder}: {explain(error)}") from error
    finally:
        with suppress(OSError):
            folder.rmdir()  # This fails unless the folder is empty.
    return program


def check_link(folder: Path) -> None:
    """Raise ``FolderError`` if ``folder`` is a link that leads nowhere."""
    try:
        if is_symlink(folder):
            folder.stat()
    except FileNotFoundError as error:
        raise FolderError(
            f"{folder} is a link to the missing folder {folder.readlink()}; is its disk mounted?"
        ) from error


def check_user(config: KuboConfig) -> None:
    """Refuse root in another user's folder. It would run that user's program, and leave files of root."""
    if not os.geteuid() and (owner := config.folder.owner()):
        raise FolderError(
            f"{config.folder.path} belongs to user {user_name(owner.st_uid)}, so root cannot run a "
            "managed Kubo there. Run this command as that user."
        )


def renew_config(program: Path, config: KuboConfig) -> str:
    """Replace a configuration that a crash has destroyed. Return a message for the operator if it did.

    Raises:
        FolderError: the next call continues the repair.

    """
    repository = config.repository
    path, staged = repository / "config", repository / ".new-config"
    try:
        # Without the blocks, the likely cause is a disk that is not mounted.
        if not (exists(repository / "blocks/SHARDING") and _is_destroyed(path)):
            return ""
        _wait_until_unlocked(repository)
        with locked(config.folder.kubo), _create(program, config) as new:
            # The repository may be on another disk, where a rename cannot take the file.
            replace_private_file(staged, (new / "config").read_text())
        state = "missing"
        if exists(path):
            kept = path.rename(f"{path}.damaged-{zlib.crc32(read_limited(path)):08x}")
            state = f"damaged, and is kept as {kept.name}"
        publish(staged, path)
    except OSError as error:
        raise FolderError(f"cannot read or renew {path}: {explain(error)}") from error
    return f"{path} was {state}. The peer made a new one; repeat any changes that you made to it"


def _is_destroyed(path: Path) -> bool:
    """Tell whether ``path`` is missing, empty, zeroed or cut off. Any other fault may be a typing error."""
    if not os.path.lexists(path):
        return True
    data = read_limited(path)
    with suppress(ValueError):
        json.loads(data)
        return False
    text = data.replace(b"\0", b"").strip()
    if not text or _ZEROED in data:
        return True
    # A file that lacks a brace in its middle still has its last one, in a line without indentation.
    has_end = any(line[:1].strip() and line.rstrip().endswith(b"}") for line in text.splitlines())
    return not has_end and text.count(b"{") > text.count(b"}")


def may_have_torn_blocks(repository: Path) -> bool:
    """Wait until no Kubo uses ``repository``, and tell whether the last one has left unsynced blocks."""
    _wait_until_unlocked(repository)
    return exists(repository / MARK_NAME)


def prepare_start(config: KuboConfig) -> None:
    """Apply the peer's settings, and remove what a killed Kubo has left. Raises ``FolderError``."""
    repository = config.repository
    key = repository / "swarm.key"

    def change(document: dict[str, Any]) -> None:
        # This comes before the new settings are saved, so that the next start repeats it after a crash.
        if config.is_private and (was_public or saves_backup_peers(document)):
            with holding_lock(repository):
                forget_backup_peers(repository, document)
        # Without the mark, the next start would not look for torn files. So Kubo must then sync.
        peer_syncs = exists(repository / MARK_NAME)
        apply_settings(document, config, was_public=was_public, peer_syncs=peer_syncs)

    try:
        _wait_until_unlocked(repository)
        config.socket.unlink(missing_ok=True)
        (repository / "api").unlink(missing_ok=True)
        was_public = not exists(key)
        # Files are written only if they change, because the disk may be full.
        if config.is_private and (was_public or key.read_bytes() != swarm_key(config).encode()):
            replace_private_file(key, swarm_key(config))
        edit_config(repository, change)
        if not config.is_private:
            key.unlink(missing_ok=True)
    except OSError as error:
        raise FolderError(f"cannot prepare Kubo's repository: {explain(error)}") from error


def maintain(config: KuboConfig, released_bytes: int) -> None:
    """Refill the reserve of a running Kubo, and note its limit. Raises ``FolderError``."""
    repository = config.repository
    if not exists(repository / "datastore_spec"):  # Kubo would still list all its pins.
        raise FolderError(f"its repository {repository} has disappeared")
    remember_limit(config)
    fill_reserve(repository, released_bytes)


@contextmanager
def _create(program: Path, config: KuboConfig) -> Iterator[Path]:
    """Yield a complete repository in a temporary folder."""
    new = config.folder.kubo / ".new-repo"

    def configure(document: dict[str, Any]) -> None:
        document["Datastore"]["StorageMax"] = choose_limit(config)
        apply_settings(document, config, was_public=False)

    shutil.rmtree(new, ignore_errors=True)
    try:
        code, output = run_command(
            [program, "init", "--profile=autoconf-off"], environment=kubo_environment(new)
        )
        if code:
            raise OSError(f"`ipfs init` has failed: {' '.join(output.split())}")
        edit_config(new, configure)
        if config.is_private:
            replace_private_file(new / "swarm.key", swarm_key(config))
        yield new
    finally:
        shutil.rmtree(new, ignore_errors=True)


def edit_config(repository: Path, change: Callable[[dict[str, Any]], None]) -> None:
    """Apply ``change`` to Kubo's configuration, durably. Raises ``FolderError`` and ``OSError``."""
    path = repository / "config"
    try:
        data = read_limited(path)
        document = json.loads(data)
        before = copy.deepcopy(document)
        change(document)
    except FileNotFoundError as error:
        raise FolderError(
            f"{path} is missing; is its disk mounted? To get a new repository, move that folder away"
        ) from error
    except (ValueError, LookupError, TypeError, AttributeError) as error:
        raise FolderError(
            f"{path} is damaged: {error}. Correct the file, or move it away to get a new one"
        ) from error
    # Kubo reads only UTF-8 without a BOM.
    if document != before or json.detect_encoding(data) != "utf-8":
        replace_private_file(path, json.dumps(document, indent=2))


@contextmanager
def holding_lock(repository: Path) -> Iterator[None]:
    """Wait until no Kubo uses ``repository``, and keep each Kubo from starting during the block."""
    _wait_until_unlocked(repository)
    with (repository / "repo.lock").open("ab") as lock:
        fcntl.lockf(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        yield


def _wait_until_unlocked(repository: Path) -> None:
    for _ in attempts(LOCK_WAIT_S):
        with suppress(BlockingIOError):
            with suppress(FileNotFoundError), (repository / "repo.lock").open("r+b") as lock:
                fcntl.lockf(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            return
        time.sleep(POLL_S)
    raise FolderError(f"another `ipfs` process uses {repository}; stop it")
