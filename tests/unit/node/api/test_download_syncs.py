"""A download is on the disk before it gets its final name, and the name is on the disk after that."""

import ctypes
import errno
import io
import os
import tarfile
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from node.api import content_target
from node.api.content_request import FILE, FOLDER, ContentHead
from node.api.content_target import Target
from node.api.errors import NotDone
from node.errors import ExitCode

pytestmark = pytest.mark.linux

SMALL_TREE = {"a": b"first", "inner/b": b"second"}
LARGE_TREE = {f"inner/{number}": b"%d" % number for number in range(101)}


def content_of(path: Path) -> object:
    if path.is_dir():
        return {entry.name: entry.lstat().st_ino for entry in path.iterdir()}
    return path.read_bytes()


class Disk:
    """Remembers the content that each file and folder below ``root`` had at its last sync."""

    def __init__(self, root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.root, self.synced, self.syncs = root, {}, 0
        self.libc = SimpleNamespace(syncfs=self._sync_all)
        monkeypatch.setattr(content_target.ctypes, "CDLL", lambda *_, **__: self.libc)
        monkeypatch.setattr(os, "fsync", lambda fd: self._sync(Path(f"/proc/self/fd/{fd}")))
        for name in ("rename", "link"):
            monkeypatch.setattr(os, name, self._only_if_synced(getattr(os, name)))

    def _sync(self, *paths: Path) -> None:
        self.syncs += 1
        self.synced |= {path.stat().st_ino: content_of(path) for path in paths}

    def _sync_all(self, _descriptor: int) -> int:
        self._sync(self.root, *self.root.rglob("*"))
        return 0

    def _only_if_synced(self, move):
        def checked(name, final, *, src_dir_fd, **options) -> None:
            source = Path(f"/proc/self/fd/{src_dir_fd}") / os.fsdecode(name)
            assert [] == self.unsynced(source), "a power failure could leave a torn download"
            move(name, final, src_dir_fd=src_dir_fd, **options)

        return checked

    def unsynced(self, top: Path) -> list[Path]:
        """Return the files and folders that a power failure could change. Removed names do not count."""

        def is_synced(path: Path) -> bool:
            old, new = self.synced.get(path.stat().st_ino), content_of(path)
            return old is not None and (new.items() <= old.items() if path.is_dir() else new == old)

        return [path for path in (top, *top.rglob("*")) if not is_synced(path)]


@pytest.fixture
def disk(tmp_path, monkeypatch) -> Disk:
    return Disk(tmp_path, monkeypatch)


def archive_of(tree: dict[str, bytes], *, link: str = "") -> bytes:
    with tarfile.open(fileobj=(data := io.BytesIO()), mode="w") as archive:
        for name in ("root", "root/inner"):
            (folder := tarfile.TarInfo(name)).type = tarfile.DIRTYPE
            archive.addfile(folder)
        for name, content in sorted(tree.items(), reverse=True):
            (file := tarfile.TarInfo(f"root/{name}")).size = len(content)
            archive.addfile(file, io.BytesIO(content))
        if link:
            (entry := tarfile.TarInfo("root/link")).type, entry.linkname = tarfile.SYMTYPE, link
            archive.addfile(entry)
    return data.getvalue()


def save(path: Path, data: bytes, *, is_tar: bool = True, force: bool = False) -> None:
    target = Target(path, force=force)
    try:
        target.check()
        target.begin(ContentHead(FOLDER if is_tar else FILE, len(data)), is_tar=is_tar)
        target.write([data])
        target.commit()
    finally:
        target.discard()


def files_in(folder: Path) -> dict[str, bytes]:
    files = [path for path in folder.rglob("*") if path.is_file()]
    return {str(path.relative_to(folder)): path.read_bytes() for path in files}


@pytest.mark.parametrize("force", [False, True])
def test_saved_file_is_durable(tmp_path, disk, force: bool) -> None:
    if force:
        (tmp_path / "file").write_bytes(b"old")

    save(tmp_path / "file", b"data", is_tar=False, force=force)

    assert ({"file": b"data"}, []) == (files_in(tmp_path), disk.unsynced(tmp_path))


@pytest.mark.parametrize(
    ("tree", "has_syncfs", "syncs"),
    [(SMALL_TREE, True, 5), (LARGE_TREE, True, 2), (LARGE_TREE, False, 104)],
    ids=["small", "large", "large without syncfs"],
)
def test_saved_tree_is_durable(tmp_path, disk, tree, has_syncfs: bool, syncs: int) -> None:
    if not has_syncfs:
        del disk.libc.syncfs

    save(tmp_path / "tree", archive_of(tree))

    assert (tree, [], syncs) == (files_in(tmp_path / "tree"), disk.unsynced(tmp_path), disk.syncs)


def test_saved_tree_has_its_links(tmp_path, disk) -> None:
    save(tmp_path / "tree", archive_of(SMALL_TREE, link="a"))

    assert Path("a") == (tmp_path / "tree/link").readlink()


def test_file_that_appears_during_the_last_sync_is_not_replaced(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(os, "fsync", lambda _: (tmp_path / "file").write_bytes(b"theirs"))

    with pytest.raises(NotDone, match="exists"):
        save(tmp_path / "file", b"data", is_tar=False)

    assert {"file": b"theirs"} == files_in(tmp_path)


def test_tree_that_fills_a_folder_is_durable_and_keeps_the_other_files(tmp_path, disk) -> None:
    save(tmp_path / "tree", archive_of({"inner/b": b"old", "inner/other": b"kept"}))

    save(tmp_path / "tree", archive_of(SMALL_TREE), force=True)

    assert SMALL_TREE | {"inner/other": b"kept"} == files_in(tmp_path / "tree")
    assert [] == disk.unsynced(tmp_path)


@pytest.mark.parametrize("tree", [SMALL_TREE, LARGE_TREE], ids=["fsync", "syncfs"])
def test_failed_sync_saves_nothing(tmp_path, disk, monkeypatch, tree) -> None:
    def fail(_descriptor: int) -> int:
        ctypes.set_errno(errno.EIO)
        return -1

    disk.libc.syncfs = fail
    monkeypatch.setattr(os, "fsync", Mock(side_effect=OSError(errno.EIO, "Input/output error")))

    with pytest.raises(NotDone, match=r"Input/output error\. Nothing was saved") as caught:
        save(tmp_path / "tree", archive_of(tree))

    assert (ExitCode.DURABILITY_LOST, []) == (caught.value.exit_code, list(tmp_path.iterdir()))


def test_archive_that_breaks_off_between_two_files_saves_nothing(tmp_path, disk) -> None:
    with pytest.raises(NotDone, match="cut short"):
        save(tmp_path / "tree", archive_of(SMALL_TREE)[: 4 * tarfile.BLOCKSIZE])

    assert [] == list(tmp_path.iterdir())


def test_file_where_the_target_has_a_folder_replaces_nothing(tmp_path, disk) -> None:
    save(tmp_path / "tree", archive_of({"a": b"old"}))
    (tmp_path / "tree/inner/b").mkdir()

    with pytest.raises(NotDone, match="No folder is ever replaced"):
        save(tmp_path / "tree", archive_of(SMALL_TREE), force=True)

    assert {"a": b"old"} == files_in(tmp_path / "tree")
