"""Lets root run a command on the folder of another user, and leave no file that this user cannot use.

1. The kernel gives each new file to the folder's user when it creates the file (``setfsuid``). So a command
   that is killed leaves no file of root either, and no code that creates files needs to know the owner.
2. The process keeps root's rights. It still reads root's backups and certificates, and its own modules.
3. Where this is not possible, as on macOS or without capabilities, a command that changes a stopped peer
   refuses to run. The daemon and a first ``init`` only warn, because root may be the peer's user.

The change applies to the calling thread, and to the threads that it starts afterwards.
"""

from __future__ import annotations

import ctypes
import logging
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

import click

from node.cli.invocation import Effect, current_invocation

if TYPE_CHECKING:
    from node.config import Folder

logger = logging.getLogger(__name__)

_CAPABILITIES_VERSION: Final = 0x20080522
"""``_LINUX_CAPABILITY_VERSION_3``, which has three sets of two 32-bit words each."""
_NO_ID: Final = -1
"""With this ID, ``setfsuid`` and ``setfsgid`` only return the current one."""


def owned(
    folder: Folder,
    *,
    only_reads: bool = False,
    only_warns: bool = False,
    effect: Effect = Effect.FILES,
) -> Folder:
    """Return ``folder``, and apply :func:`as_owner` until the running command ends.

    Unless the command ``only_reads``, ``effect`` is reported if it is interrupted from now on.
    """
    manager = as_owner(folder, only_reads=only_reads, only_warns=only_warns)
    click.get_current_context().with_resource(manager)
    if not only_reads:
        current_invocation().effect = effect
    return folder


@contextmanager
def as_owner(
    folder: Folder, *, only_reads: bool = False, only_warns: bool = False
) -> Iterator[None]:
    """If this process is root, give the files that the block creates to the user of ``folder``.

    From now on, SQLite sorts in ``folder`` if that is writable.

    Raises:
        FolderError: the folder cannot be entered, or the files would belong to root.

    """
    from node.config.folder_access import user_name
    from node.daemon.interpreter import sort_in
    from node.errors import FolderError

    owner = folder.owner()
    sort_in(folder.path, os.environ)
    if os.geteuid() != 0 or owner is None:
        yield
        return
    wrote_no_bytecode = sys.dont_write_bytecode
    # Otherwise the user would own compiled modules that root runs later.
    sys.dont_write_bytecode = True
    try:
        if not _create_files_as(owner.st_uid, owner.st_gid) and not only_reads:
            problem = (
                f"{folder.path} belongs to user {user_name(owner.st_uid)}, who may not be able to use "
                "files that root creates"
            )
            if not only_warns:
                raise FolderError(f"{problem}. Nothing was changed. Run this command as that user.")
            logger.warning("%s", problem)
        yield
    finally:
        _create_files_as(os.geteuid(), os.getegid())
        sys.dont_write_bytecode = wrote_no_bytecode


def _create_files_as(user: int, group: int) -> bool:
    """Set the owner of this thread's new files, and keep its capabilities. Tell whether that worked."""
    if sys.platform != "linux":
        return False
    libc = ctypes.CDLL(None)
    header, capabilities = (ctypes.c_uint32 * 2)(_CAPABILITIES_VERSION, 0), (ctypes.c_uint32 * 6)()
    if libc.capget(header, capabilities):
        return False
    libc.setfsgid(group)
    libc.setfsuid(user)  # This drops the capabilities that concern files.
    is_set = ctypes.c_uint32(libc.setfsuid(_NO_ID)).value == user
    return not libc.capset(header, capabilities) and is_set
