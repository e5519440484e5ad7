"""Writes a download, and gives it its final name once it is complete and durable.

Invariants:

1. Until ``commit``, only one private, hidden folder is written. It is beside the target, or within a folder
   that ``force`` fills, because that may be a mount point.
2. Without ``force``, nothing is replaced, even if it appeared during the download.
3. With ``force``, a file or a link is replaced if the download has an entry of that name. A folder is
   never removed: it gets the download's entries, and keeps its others. All conflicts are looked for first.
4. No link in the target is followed. A link is not replaced by a CAR file, because the user would
   expect that export where the link leads.
5. The methods exclude each other, and ``discard`` is final. So a thread that a cancelled call has left
   behind creates nothing after it.
"""

import ctypes
import errno
import os
import shutil
import stat
import tempfile
import threading
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final

from node.api.content_request import FILE, FOLDER, ContentHead, name_text
from node.api.content_tar import TarEntry, TarReader
from node.api.errors import InvalidRequest, NotDone, OutcomeUnknown
from node.config.file_status import exists, is_dir, is_file, is_symlink
from node.errors import ExitCode
from raft_over_libp2p.storage.filesystem import sync_fully

STAGE_PREFIX: Final = ".raft-node-get-"
_NEW: Final = b"new"
_OLD: Final = b"old"
_DISK_FAILURES: Final = frozenset({errno.ENOSPC, errno.EDQUOT, errno.EFBIG, errno.EIO})
OPEN_FOLDER: Final = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW
_CREATE_FILE: Final = os.O_WRONLY | os.O_CREAT | os.O_EXCL
_SYNC_STEP_BYTES: Final = 32 * 1024 * 1024
"""A large file is synced in steps, so that one long fsync does not stall a peer on the same disk."""
_SINGLE_SYNCS: Final = 100
"""A tree with more entries gets one sync of the file system. An fsync of each takes milliseconds."""


class Target:
    """The place of one download. Its methods block, and raise the errors of ``node.api.errors``."""

    def __init__(self, path: object, *, force: bool, is_car: bool = False) -> None:
        if not isinstance(path, str | os.PathLike) or not os.fspath(path) or "\0" in str(path):
            raise InvalidRequest(f"target must be the path of a file or folder, not {path!r:.80}")
        self.path = Path(os.fsdecode(path))
        self._names_folder = os.fsdecode(path).endswith(("/", "/."))
        self._force = force
        self._is_car = is_car
        self._lock = threading.Lock()
        self._opened = ExitStack()
        self.is_discarded = False
        self._is_changed = False
        self._tar: TarReader | None = None

    def check(self) -> None:
        """Refuse a target that no download may take."""
        with self._step():
            path = self.path.absolute()
            self._final = path.resolve() if path.name == ".." else path
            if not is_dir(self._final.parent):
                raise InvalidRequest(f"cannot write {self.path}: its folder does not exist")
            if self._is_car and is_symlink(self._final):
                raise NotDone(
                    f"{self.path} is a link. Give the file that it leads to, or a new name"
                )
            if not self._force and os.path.lexists(self._final):
                raise self._exists()

    def begin(self, head: ContentHead, *, is_tar: bool) -> None:
        """Create the private folder for the answer with ``head``."""
        with self._step():
            self._is_folder = is_tar and head.kind == FOLDER
            is_filled = self._check_kind()
            parent = self._final if is_filled else self._final.parent
            space = shutil.disk_usage(parent)
            needed_bytes = head.body_bytes or head.stated_bytes
            if space.total and needed_bytes > space.total - space.used:
                raise OSError(errno.ENOSPC, f"it needs {needed_bytes} bytes; the disk has fewer")
            stage = tempfile.mkdtemp(prefix=STAGE_PREFIX, dir=parent)
            self._opened.callback(shutil.rmtree, stage, ignore_errors=True)
            self._stage = self._opened.enter_context(_folder(stage))
            self._writer = TreeWriter(self._stage, _NEW)
            self._opened.callback(self._writer.close)
            if is_tar:
                self._tar = TarReader()
            else:
                self._writer.add(TarEntry(FILE, ()))

    def write(self, pieces: Sequence[bytes]) -> None:
        """Write the next bytes of the answer."""
        with self._step():
            data = b"".join(pieces)
            items = self._tar.feed(data) if self._tar else [data]
            self._writer.announce(sum(isinstance(item, TarEntry) for item in items))
            for item in items:
                if isinstance(item, bytes):
                    self._writer.write(item)
                else:
                    self._add(item)

    def commit(self) -> None:
        """Sync the download, and give it its final name."""
        with self._step():
            if self._tar:
                self._tar.end()
            self._writer.finish()
            self._is_folder = stat.S_ISDIR(os.lstat(_NEW, dir_fd=self._stage).st_mode)
            if self._check_kind():
                with _folder(_NEW, self._stage) as new, _folder(self._final) as old:
                    self._check_merge(new, old, self.path)
                    self._merge(new, old)
                return
            with _folder(self._final.parent.resolve()) as parent:
                move = self._replace if self._force else self._create
                move(self._stage, _NEW, parent, os.fsencode(self._final.name))
                sync_fully(parent)  # On macOS, this also flushes the files that were synced before.

    def discard(self) -> None:
        """Remove the private folder, with all that has no final name."""
        self.is_discarded = True
        with self._lock, suppress(OSError):
            self._opened.close()

    @contextmanager
    def _step(self) -> Iterator[None]:
        with self._lock:
            if self.is_discarded:
                raise NotDone("the download was cancelled")
            try:
                yield
            except OSError as error:
                message = f"cannot write {self.path}: {error.strerror or error}"
                if self._is_changed:
                    raise OutcomeUnknown(
                        f"{message}. It has new files, but maybe not all"
                    ) from error
                code = ExitCode.DURABILITY_LOST if error.errno in _DISK_FAILURES else None
                raise NotDone(f"{message}. Nothing was saved", code) from error
            except InvalidRequest:
                raise
            except ValueError as error:
                raise NotDone(f"the tree cannot be saved: {error}. Nothing was saved") from error

    def _add(self, entry: TarEntry) -> None:
        try:
            self._writer.add(entry)
        except OSError as error:
            is_twice = error.errno == errno.EEXIST
            reason = "comes twice, or the disk takes it for another" if is_twice else error.strerror
            name = name_text(b"/".join(entry.names))
            raise OSError(error.errno, f"the entry {name!r:.200}: {reason}") from error

    def _exists(self) -> NotDone:
        if self._final.is_fifo() or self._final.is_char_device():
            return NotDone(f"{self.path} exists as a pipe or a device. Give the name of a new file")
        return NotDone(
            f"{self.path} exists, and the target becomes the file or folder itself. "
            "Choose a new name, or overwrite with --force (force=True in Python)"
        )

    def _check_kind(self) -> bool:
        """Refuse what the download must not replace. Tell whether it is a folder to fill."""
        path = self._final
        if self._names_folder and not self._is_folder:
            raise NotDone(
                f"{self.path}/ names a folder, but the content is none. Add a file's name to the target"
            )
        if not os.path.lexists(path):
            return False
        if not self._force:
            raise self._exists()
        if is_dir(path) and is_symlink(path):
            raise NotDone(f"{self.path} is a link to a folder. Give that folder as the target")
        if is_dir(path) and not self._is_folder:
            raise _folder_in_the_way(self.path)
        # /dev/stdout is a link, which may lead to a regular file.
        if path.parent == Path("/dev") or (exists(path) and not (is_file(path) or is_dir(path))):
            raise NotDone(f"{self.path} is neither a file nor a folder, and is not replaced")
        return is_dir(path)

    def _check_merge(self, new: int, old: int, shown: Path) -> None:
        if os.fstat(old).st_dev != os.fstat(new).st_dev:
            raise OSError(errno.EXDEV, f"{shown} is on another file system")
        for name in _names_in(new):
            if stat.S_ISDIR(_mode(name, old)):
                if not stat.S_ISDIR(_mode(name, new)):
                    raise _folder_in_the_way(shown / os.fsdecode(name))
                with _folder(name, new) as inner_new, _folder(name, old) as inner_old:
                    self._check_merge(inner_new, inner_old, shown / os.fsdecode(name))
            elif not os.access(".", os.W_OK, dir_fd=old):
                raise OSError(errno.EACCES, f"{shown} is read-only")

    def _merge(self, new: int, old: int) -> None:
        for name in _names_in(new):
            if stat.S_ISDIR(_mode(name, old)):
                with _folder(name, new) as inner_new, _folder(name, old) as inner_old:
                    self._merge(inner_new, inner_old)
            else:
                self._replace(new, name, old, name)
        os.fsync(old)

    def _create(self, source: int, name: bytes, folder: int, final: bytes) -> None:
        """Move an entry to a name that must be free."""
        try:
            os.link(name, final, src_dir_fd=source, dst_dir_fd=folder, follow_symlinks=False)
        except OSError:  # A folder has no hard links, and some file systems have none at all.
            if _mode(final, folder):
                raise self._exists() from None
            # The rename of a folder replaces at most an empty folder.
            os.rename(name, final, src_dir_fd=source, dst_dir_fd=folder)
        self._is_changed = True

    def _replace(self, source: int, name: bytes, folder: int, final: bytes) -> None:
        """Move an entry over a file or a link, if there is one."""
        new_mode, old_mode = _mode(name, source), _mode(final, folder)
        if stat.S_ISREG(new_mode) and stat.S_ISREG(old_mode):  # A private file stays private.
            os.chmod(name, old_mode & 0o777, dir_fd=source)
        # A folder cannot be renamed over a file. A file stands in, so that no folder is moved aside.
        is_aside = stat.S_ISDIR(new_mode) and old_mode != 0
        if is_aside:
            os.close(os.open(_OLD, os.O_CREAT | os.O_EXCL, dir_fd=self._stage))
        try:
            if is_aside:
                os.rename(final, _OLD, src_dir_fd=folder, dst_dir_fd=self._stage)
            os.rename(name, final, src_dir_fd=source, dst_dir_fd=folder)
        finally:
            if is_aside and not _mode(final, folder):
                os.rename(_OLD, final, src_dir_fd=self._stage, dst_dir_fd=folder)
        self._is_changed = True
        if is_aside:
            os.unlink(_OLD, dir_fd=self._stage)


@contextmanager
def _folder(path: str | bytes | Path, parent: int | None = None) -> Iterator[int]:
    descriptor = os.open(path, OPEN_FOLDER, dir_fd=parent)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def _names_in(folder: int) -> list[bytes]:
    return sorted(map(os.fsencode, os.listdir(folder)))


def _mode(name: bytes, folder: int) -> int:
    """Return the mode of an entry itself, or 0 if there is none."""
    try:
        return os.lstat(name, dir_fd=folder).st_mode
    except FileNotFoundError:
        return 0


def _folder_in_the_way(path: Path) -> NotDone:
    return NotDone(
        f"{path} is a folder, but the content has a file or a link there. "
        "No folder is ever replaced; nothing was saved"
    )


class TreeWriter:
    """Creates ``root`` in the open folder ``parent``. Its methods block, and raise OSError.

    Invariants:

    1. Each entry is created exclusively, by one name, relative to the descriptor of a folder that this writer
       has created. So no link is followed, and a duplicate is an error, also if the file system folds case.
    2. After ``finish``, all entries are durable.
    """

    def __init__(self, parent: int, root: bytes) -> None:
        self._parent, self._root = parent, root
        self._folders: list[int] = []
        self._file: int | None = None
        self._unsynced_bytes = 0
        self._entries = 0
        self._sync_file_system = getattr(ctypes.CDLL(None, use_errno=True), "syncfs", None)

    def announce(self, entries: int) -> None:
        """Count entries before they are added. Single syncs end as soon as the tree is known to be large."""
        self._entries += entries

    def add(self, entry: TarEntry) -> None:
        """Create the next entry in the order of a ``TarReader``."""
        self._leave(len(entry.names))
        parent, name = (
            (self._folders[-1], entry.names[-1]) if entry.names else (self._parent, self._root)
        )
        if entry.kind == FILE:
            self._file = os.open(name, _CREATE_FILE, 0o666, dir_fd=parent)
        elif entry.kind == FOLDER:
            os.mkdir(name, dir_fd=parent)
            self._folders.append(os.open(name, OPEN_FOLDER, dir_fd=parent))
        else:
            os.symlink(entry.target, name, dir_fd=parent)

    def write(self, data: bytes) -> None:
        """Append to the file that was added last."""
        if self._file is None:
            raise ValueError("it has data outside of a file")
        rest = memoryview(data)
        while rest:
            rest = rest[os.write(self._file, rest) :]
        self._unsynced_bytes += len(data)
        if self._unsynced_bytes >= _SYNC_STEP_BYTES:
            os.fsync(self._file)
            self._unsynced_bytes = 0

    def finish(self) -> None:
        """Close and sync all entries."""
        self._leave(0)
        if self._sync_file_system and self._shares_sync and self._sync_file_system(self._parent):
            number = ctypes.get_errno()
            raise OSError(number, os.strerror(number))

    def close(self) -> None:
        """Close the entries that are still open, without a sync."""
        with ExitStack() as stack:
            for descriptor in self._take_open(0):
                stack.callback(os.close, descriptor)

    @property
    def _shares_sync(self) -> bool:
        return self._entries > _SINGLE_SYNCS and self._sync_file_system is not None

    def _leave(self, depth: int) -> None:
        """Close the file, and all folders but the outer ``depth``."""
        descriptors = self._take_open(depth)
        with ExitStack() as stack:
            for descriptor in descriptors:
                stack.callback(os.close, descriptor)
            for descriptor in () if self._shares_sync else descriptors:
                os.fsync(descriptor)

    def _take_open(self, depth: int) -> list[int]:
        taken = self._folders[depth:] + ([] if self._file is None else [self._file])
        self._folders, self._file, self._unsynced_bytes = self._folders[:depth], None, 0
        return taken
