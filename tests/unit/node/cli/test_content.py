"""``raft-node cat``, ``ls`` and ``get``."""

import errno
import io
import json
import signal
import sys

import pytest

from node.api.content_target import Target
from tests.unit.node.client.content_daemon import CID, serve_file, serve_tree


def test_cat_fails_if_the_file_breaks_off(run, daemon) -> None:
    serve_file(daemon, b"whole file")
    ran = run("--host", daemon.url, "cat", CID)
    assert (0, "whole file") == (ran.code, ran.out)

    serve_file(daemon, b"whole file", ends_at=5)
    ran = run("--host", daemon.url, "cat", CID)
    assert (1, "whole") == (ran.code, ran.out)


def test_ls_shows_names_as_text_or_exactly_in_json(run, daemon) -> None:
    serve_tree(daemon, ("\x1b[2J\udc9b", b"abc"))

    assert "3  \\x1b[2J\\udc9b" in run("--host", daemon.url, "ls", CID).out
    entry = json.loads(run("--host", daemon.url, "ls", CID, "--json").out)
    assert (f"/ipfs/{CID}/\x1b[2J\udc9b", 3) == (entry["path"], entry["size"])


def test_get_overwrites_only_with_force(run, daemon, tmp_path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    serve_file(daemon, b"new")
    (tmp_path / CID).write_bytes(b"old")

    assert 1 == run("--host", daemon.url, "get", CID).code
    assert b"old" == (tmp_path / CID).read_bytes()
    assert 0 == run("--host", daemon.url, "get", CID, "--force").code
    assert b"new" == (tmp_path / CID).read_bytes()


def test_get_does_not_save_a_file_under_the_name_of_a_folder(run, daemon, tmp_path) -> None:
    serve_file(daemon, b"new")

    ran = run("--host", daemon.url, "get", CID, "-fo", f"{tmp_path}/backups/")
    assert (1, True, []) == (ran.code, "names a folder" in ran.err, list(tmp_path.iterdir()))


class _Pipe(io.RawIOBase):
    """Unbuffered output that takes two bytes at a time. Its reader ends after ``room_bytes``."""

    def __init__(self, room_bytes: int) -> None:
        self.taken, self._room_bytes = bytearray(), room_bytes

    def writable(self) -> bool:
        return True

    def write(self, data) -> int:
        if len(self.taken) >= self._room_bytes:
            raise BrokenPipeError(errno.EPIPE, "Broken pipe")
        self.taken += data[:2]
        return len(data[:2])


@pytest.mark.parametrize("room_bytes", [4, 100])
def test_cat_gives_a_pipe_all_that_its_reader_wants(run, daemon, monkeypatch, room_bytes) -> None:
    serve_file(daemon, b"whole file")
    pipe = _Pipe(room_bytes)
    with monkeypatch.context() as patch:
        patch.setattr(sys, "stdout", io.TextIOWrapper(pipe))
        ran = run("--host", daemon.url, "cat", CID)
    assert (0, "", b"whole file"[:room_bytes]) == (ran.code, ran.err, pipe.taken)


@pytest.mark.parametrize(
    ("step", "code", "content"), [("begin", 1, b"old"), ("_replace", 0, b"new")]
)
@pytest.mark.parametrize("has_length", [True, False])
def test_sigterm_leaves_a_folder_all_old_or_all_new(
    run, daemon, tmp_path, monkeypatch, *, step, code, content, has_length
) -> None:
    serve_tree(daemon, ("a", b"new"), ("b", b"new"), has_length=has_length)
    (out := tmp_path / "out").mkdir()
    for name in "ab":
        (out / name).write_bytes(b"old")
    original = getattr(Target, step)

    def interrupted(*arguments, **options) -> None:
        original(*arguments, **options)
        signal.raise_signal(signal.SIGTERM)

    monkeypatch.setattr(Target, step, interrupted)

    assert code == run("--host", daemon.url, "get", CID, "-fo", str(out)).code
    assert {"a": content, "b": content} == {path.name: path.read_bytes() for path in out.iterdir()}
