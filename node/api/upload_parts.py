"""Lists the files, folders and links that an upload consists of, and names what it leaves out.

Invariants:

1. The walk does not call ``stat`` on an ignored or hidden entry, and does not enter it. On a dead mount,
   that call would fail or hang.
2. A path that the user gave is never left out.
"""

import os
import shlex
import stat
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from glob import escape
from pathlib import Path
from typing import Final, Literal, NamedTuple, TypeAlias

from node.api.errors import InvalidRequest
from node.api.upload_stream import AsyncStream, BlockingStream
from node.escaping import escape_controls

FILE: Final = "application/octet-stream"
FOLDER: Final = "application/x-directory"
_SHOWN_ENTRIES: Final = 3
_OWN_PLACES: Final = ("", "kubo", "kubo/repo", "kubo/repo/blocks")
"""The folders of a peer that an upload leaves out. Those of its Kubo may be links to another disk."""
_FOLDERS_WITH_KEYS: Final = {
    (
        "identity.json",
        "service.json",
    ): "the folder of a peer, with its key and its cluster's secret",
    ("config", "datastore_spec"): "a repository of Kubo, with its key and its blocks",
}
"""Folders that contain private keys: the files that identify each kind, and its name in a warning."""

IsIgnored: TypeAlias = Callable[[str, bool], bool]
"""Takes an entry's path below the uploaded folder, and whether the entry is a folder."""
Reason: TypeAlias = Literal["ignored", "own", "hidden"]
"""Why an entry is left out: a rule excludes it, it is the peer's own folder, or it begins with a dot."""
Stamp: TypeAlias = tuple[int, int, int, int]
"""The size, the inode, the mtime and the ctime of a file. The times are in nanoseconds."""


class Part(NamedTuple):
    """One file, folder or symbolic link of an upload."""

    name: str
    kind: str
    content: bytes | Path | BlockingStream | AsyncStream
    expected_bytes: int = 0
    """The size before the upload. It is an estimate, because files change, and pipes have no size."""
    is_pipe: bool = False
    left_out: tuple[tuple[str, Reason], ...] = ()
    """The names of a folder's entries that the upload lacks."""
    stamp: Stamp | None = None
    """That of a regular file before the upload."""
    may_be_link: bool = False
    """Whether the user gave this path. Only then is a link at the path followed."""


def stamp_of(status: os.stat_result) -> Stamp:
    """Return the fields of ``status`` that change when a file is written or replaced."""
    return status.st_size, status.st_ino, status.st_mtime_ns, status.st_ctime_ns


def parts_of_path(
    path: Path,
    *,
    has_hidden: bool,
    is_ignored: IsIgnored | None = None,
    peer_folder: Path | None = None,
) -> list[Part]:
    """Return the parts of a file, pipe or folder. ``path`` itself may be a link to one. This blocks.

    ``peer_folder`` is left out if it lies below ``path``.

    Raises:
        InvalidRequest: something cannot be read, or is of another kind, such as a device.

    """
    name = Path(os.path.abspath(path)).name  # noqa: PTH100 - resolve() would follow links
    try:
        status = path.stat()
    except (OSError, ValueError) as error:
        raise unreadable(path, error) from error
    if stat.S_ISDIR(status.st_mode):
        top = path.resolve()
        own = _own_folders(peer_folder, top) if peer_folder else {}
        return list(_Walk(has_hidden, is_ignored, own).parts(top, name))
    is_pipe = stat.S_ISFIFO(status.st_mode)
    if not is_pipe and not stat.S_ISREG(status.st_mode):
        raise InvalidRequest(f"{path} is neither a file, a folder nor a pipe")
    # The path is not resolved, because the target of /dev/stdin has none.
    return [
        Part(name, FILE, path, status.st_size, is_pipe, stamp=stamp_of(status), may_be_link=True)
    ]


def _own_folders(peer_folder: Path, top: Path) -> dict[str, os.stat_result]:
    """Return the real path and the status of each folder of the peer that the upload must leave out.

    The result is empty if ``top`` is such a folder or lies in one, because the user then wants it stored.
    """
    found = {}
    for place in _OWN_PLACES:
        with suppress(OSError):
            found[os.path.realpath(peer_folder / place)] = (peer_folder / place).stat()
    return {} if any(_is_among(each, found) for each in (top, *top.parents)) else found


def _is_among(path: Path, folders: dict[str, os.stat_result]) -> bool:
    """Tell whether ``path`` is one of ``folders``. Inodes are compared, so a bind mount counts too."""
    try:
        status = path.stat()
    except OSError:
        return False
    return any(os.path.samestat(status, each) for each in folders.values())


@dataclass(frozen=True, slots=True)
class _Walk:
    has_hidden: bool
    is_ignored: IsIgnored | None
    own: dict[str, os.stat_result]

    def parts(self, top: Path, top_name: str) -> Iterator[Part]:
        """Yield the parts depth first. A folder precedes its entries, which are sorted by name."""
        stack = [(top, top_name)]
        while stack:
            path, name = stack.pop()
            try:
                part, children = self._part(path, name)
            except OSError as error:
                advice = f"; repair it, or {_how_to_ignore(name)}" if path != top else ""
                raise unreadable(path, error, advice) from error
            yield part
            stack += [(path / child, f"{name}/{child}") for child in reversed(children)]

    def _part(self, path: Path, name: str) -> tuple[Part, list[str]]:
        """Return the part, and the names of the entries that follow it."""
        status = path.lstat()
        if stat.S_ISLNK(status.st_mode):
            return Part(name, "application/symlink", os.fsencode(path.readlink())), []
        if stat.S_ISREG(status.st_mode):
            return Part(name, FILE, path, status.st_size, stamp=stamp_of(status)), []
        if not stat.S_ISDIR(status.st_mode):
            # A rule for only this socket would let the upload store the secret beside it.
            if (folder := name.removesuffix("/kubo/api.sock")) != name and "/" in folder:
                raise InvalidRequest(
                    f"{path.parents[1]} is the folder of a peer, and has its cluster's secret; "
                    f"{_how_to_ignore(folder)}. Nothing is pinned."
                )
            raise InvalidRequest(
                f"{path} is neither a file nor a folder; move it away, or {_how_to_ignore(name)}. "
                "Nothing is pinned."
            )
        with os.scandir(path) as listing:
            entries = sorted(listing, key=lambda entry: entry.name)
        reasons = [(entry.name, self._reason(entry, name)) for entry in entries]
        left_out = tuple((child, reason) for child, reason in reasons if reason)
        children = [child for child, reason in reasons if not reason]
        return Part(name, FOLDER, b"", left_out=left_out), children

    def _reason(self, entry: os.DirEntry[str], folder_name: str) -> Reason | None:
        below = f"{folder_name}/{entry.name}".partition("/")[2]
        if self.is_ignored and self.is_ignored(below, _is_folder(entry)):
            return "ignored"
        if entry.path in self.own:
            return "own"
        if entry.name.startswith(".") and not self.has_hidden:
            return "hidden"
        is_own = self.own and _is_folder(entry) and _is_among(Path(entry.path), self.own)
        return "own" if is_own else None


def _is_folder(entry: os.DirEntry[str]) -> bool:
    """Tell whether ``entry`` is a folder. On most file systems, this needs no call of ``stat``."""
    try:
        return entry.is_dir(follow_symlinks=False)
    except OSError:  # A dead mount is a folder.
        return True


def rule_of(path: str) -> str:
    """Return the rule that matches exactly the entry at ``path`` below the uploaded folder."""
    rule = "/" + escape(path.replace("\\", "\\\\"))
    return f"{rule[:-1]}[{rule[-1]}]" if rule[-1].isspace() else rule


def _how_to_ignore(name: str) -> str:
    rule = shlex.quote(rule_of(name.partition("/")[2]))
    return f"leave it out with `raft-node add --ignore {rule}`"


def unreadable(path: Path, error: Exception, advice: str = "") -> InvalidRequest:
    reason = error.strerror if isinstance(error, OSError) else error
    return InvalidRequest(f"cannot read {path}: {reason}{advice}. Nothing is pinned.")


def left_out(parts: Sequence[Part], reason: Reason) -> list[str]:
    """Return the paths of the entries that are left out for ``reason``."""
    return [f"{part.name}/{name}" for part in parts for name, why in part.left_out if why == reason]


def left_out_text(paths: list[str], reason: Reason) -> str:
    """Return a text that counts the entries at ``paths``, and names the first ones."""
    text = f"left out {len(paths)} {reason} {'entry' if len(paths) == 1 else 'entries'}"
    return f"{text} ({first_of(paths)})" if paths else text


def first_of(paths: list[str]) -> str:
    """Return the first few ``paths``, separated by commas, for use in a message."""
    shown = ", ".join(paths[:_SHOWN_ENTRIES]) + (", ..." if paths[_SHOWN_ENTRIES:] else "")
    return escape_controls(shown)


def peer_folder_warnings(parts: Sequence[Part]) -> Iterator[str]:
    """Yield a warning if the peer's folder was left out, and if a folder with private keys was stored."""
    if own := left_out(parts, "own"):
        yield (
            f"left out the peer's own folder ({first_of(own)}), because it has the cluster's "
            "secret, and grows with each upload"
        )
    files = {part.name for part in parts if part.kind == FILE}
    folders = [part.name for part in parts if part.kind == FOLDER]
    for names, what in _FOLDERS_WITH_KEYS.items():
        if found := [each for each in folders if all(f"{each}/{n}" in files for n in names)]:
            yield f"stored {what} ({first_of(found)}). Whoever may read this pin can read the key"


def empty_warnings(parts: Sequence[Part], empty_parts: Sequence[Part]) -> Iterator[str]:
    """Yield warnings for the given paths without data. A folder of empty files has no data either."""
    empty = {part.name for part in empty_parts}
    with_data = {part.name.partition("/")[0] for part in parts if part.name not in empty}
    given = [part for part in empty_parts if "/" not in part.name and part.name not in with_data]
    if files := [part.name for part in given if part.kind == FILE]:
        counted = f"{len(files)} empty files" if files[1:] else "an empty file"
        yield f"stored {counted} ({first_of(files)}). A dump may have failed"
    if folders := [part for part in given if part.kind == FOLDER]:
        counted = f"{len(folders)} empty folders" if folders[1:] else "an empty folder"
        is_cut = any(part.left_out for part in folders)
        cause = "Check what was left out" if is_cut else "A disk may not be mounted"
        names = first_of([part.name for part in folders])
        yield f"stored {counted} ({names}): no stored file there has data. {cause}"
