"""Explains why a file or folder cannot be used."""

from __future__ import annotations

import os
import pwd
from pathlib import Path


def explain(error: OSError) -> str:
    """Return a message for ``error``. If a right is missing, the message names the owner and the remedy."""
    if not isinstance(error.filename, str | Path):
        return str(error)
    path = Path(error.filename)
    if isinstance(error, PermissionError):
        # The last path that can be inspected is the one that denies the access.
        for each in (path, *path.parents):
            try:
                status = each.stat()
            except OSError:
                continue
            return (
                f"cannot use {path}: {error.strerror}. {each} belongs to user "
                f"{user_name(status.st_uid)} (mode {status.st_mode & 0o777:04o}), and this is user "
                f"{user_name(os.geteuid())}. Run as the owner, or correct the owner or the mode."
            )
    return f"cannot use {path}: {error.strerror}"


def user_name(user_id: int) -> str:
    """Return the name of a user, or the ID if it has no name, as in many containers."""
    try:
        return pwd.getpwuid(user_id).pw_name
    except KeyError:
        return str(user_id)
