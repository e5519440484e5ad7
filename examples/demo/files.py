"""The content of the demo: files of Python's standard library."""

import hashlib
import os
import shutil
import sysconfig
from base64 import b32encode
from pathlib import Path

_LIBRARY = Path(sysconfig.get_path("stdlib"))
_SKIPPED_FOLDERS = frozenset({"site-packages", "dist-packages", "__pycache__"})
_BLOCK_BYTES = 256 * 1024
_SHA256_PREFIX = b"\x12\x20"


def library_files() -> list[Path]:
    """Return the standard library's modules that fit into one IPFS block, in a fixed order."""
    files: list[Path] = []
    for folder, folders, names in os.walk(_LIBRARY):
        folders[:] = sorted(set(folders) - _SKIPPED_FOLDERS)
        paths = [Path(folder, name) for name in sorted(names) if name.endswith(".py")]
        files += [path for path in paths if _is_usable(path)]
    return files


def _is_usable(path: Path) -> bool:
    return path.is_file() and os.access(path, os.R_OK) and 0 < path.stat().st_size <= _BLOCK_BYTES


def copy_library(target: Path, count: int) -> None:
    """Copy the first ``count`` of :func:`library_files` into the new folder ``target``."""
    for path in library_files()[:count]:
        copy = target / path.relative_to(_LIBRARY)
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(path, copy)


def read_tree(folder: Path) -> dict[Path, bytes]:
    """Return the content of all files below ``folder``, by their relative paths."""
    files = sorted(path for path in folder.rglob("*") if path.is_file())
    return {path.relative_to(folder): path.read_bytes() for path in files}


def block_file(repository: Path, block: bytes) -> Path:
    """Return the file in which Kubo keeps ``block``."""
    key = b32encode(_SHA256_PREFIX + hashlib.sha256(block).digest()).decode().rstrip("=")
    return repository / "blocks" / key[-3:-1] / f"{key}.data"
