"""Explains why a file or folder cannot be used."""

import errno
import os
import pwd
from pathlib import Path
from typing import Final

from raft_over_libp2p.errors import READ_ONLY_ADVICE

_HIDDEN_BY_SYSTEMD: Final = ("/home", "/root", "/run/user")


def explain(error: OSError) -> str:
    """Return a message for ``error``. If a right is missing, the message names the remedy."""
    if not isinstance(error.filename, str | Path):
        return str(error)
    path = Path(error.filename)
    # A link may lead to another disk, and the remedy applies there.
    target = Path(os.path.realpath(path))
    if error.errno == errno.EROFS:
        return f"cannot write to {target}: {error.strerror}. {READ_ONLY_ADVICE}"
    if isinstance(error, PermissionError):
        # The last path that can be inspected is the one that denies the access.
        for each in (target, *target.parents):
            try:
                status = each.stat()
            except OSError:
                continue
            return f"cannot use {path}: {error.strerror}. {_describe_denial(each, status)}"
    return f"cannot use {path}: {error.strerror}"


def _describe_denial(path: Path, status: os.stat_result) -> str:
    mode = status.st_mode & 0o777
    if mode == 0 and str(path) in _HIDDEN_BY_SYSTEMD:
        return f"The systemd unit hides {path} (ProtectHome=). Use a folder outside of it."
    return (
        f"{path} belongs to user {user_name(status.st_uid)} (mode {mode:04o}), and this is user "
        f"{user_name(os.geteuid())}. Run as the owner, or correct the owner or the mode."
    )


def user_name(user_id: int) -> str:
    """Return the name of a user, or the ID if it has no name, as in many containers."""
    try:
        return pwd.getpwuid(user_id).pw_name
    except KeyError:
        return str(user_id)
