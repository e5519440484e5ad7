"""Gives a folder to another user, and finds the files that root has left in it."""

import os
from pathlib import Path

import pytest

USER = 9096
needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="changes owners or mounts")


def tree(folder: Path) -> list[Path]:
    return [folder, *sorted(folder.rglob("*"))]


def give_away(folder: Path) -> None:
    for path in tree(folder):
        os.chown(path, USER, USER)


def add_group_rights(folder: Path) -> None:
    """Change the modes as Kubernetes does for ``fsGroup``."""
    for path in tree(folder):
        path.chmod(path.stat().st_mode | (0o2770 if path.is_dir() else 0o660))


def of_root(folder: Path) -> list[Path]:
    return [
        path for path in tree(folder) if (path.stat().st_uid, path.stat().st_gid) != (USER, USER)
    ]
