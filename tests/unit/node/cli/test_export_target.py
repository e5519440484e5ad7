"""A backup or an export arrives where its target leads, or the command fails."""

import io
import os
import sys
import tarfile
from pathlib import Path
from typing import NamedTuple

import pytest

from raft_over_libp2p.errors import NoLeader
from tests.support.node.cli_runner import Run
from tests.support.node.fakes import FakeConsensus
from tests.unit.node.maintenance.restored_peer import GO_SNAPSHOT

pytestmark = pytest.mark.slow


class Writer(NamedTuple):
    command: tuple[str, ...]
    """Without the target."""
    content: bytes
    """What a regular file gets."""

    def wrote(self, data: bytes) -> bool:
        if self.command[0] == "state":
            return data == self.content
        # Two backups differ in their time.
        return len(data) == len(self.content) and tarfile.is_tarfile(io.BytesIO(data))


@pytest.fixture(autouse=True)
def in_own_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


@pytest.fixture(params=["snapshot", "state"])
def writer(request: pytest.FixtureRequest, run: Run) -> Writer:
    command: tuple[str, ...] = ("state", "export", "-f")
    if request.param == "snapshot":
        command = ("snapshot", "save", "--host", request.getfixturevalue("url"))
    else:
        run("init")
        run("snapshot", "restore", str(GO_SNAPSHOT))
    assert 0 == run(*command, "./-").code
    content = Path("-").read_bytes()
    assert content
    return Writer(command, content)


def test_standard_output_gets_the_bytes_and_no_summary(run: Run, writer: Writer) -> None:
    for name in ("-", "link"):
        Path("out").write_bytes(b"before")
        with Path("out").open("a", encoding="utf-8") as out, pytest.MonkeyPatch.context() as patch:
            patch.setattr(sys, "stdout", out)
            if name == "link":  # As /dev/stdout is one.
                Path(name).symlink_to(f"/dev/fd/{out.fileno()}")
            ran = run(*writer.command, name)

        assert (0, True) == (ran.code, "pins" in ran.err)
        assert writer.wrote(Path("out").read_bytes().partition(b"before")[2])


def test_link_stays_and_its_file_is_replaced_or_created(run: Run, writer: Writer) -> None:
    Path("disk").mkdir()
    Path("disk/old").write_bytes(b"old")
    for name in ("old", "absent"):
        (link := Path(f"disk/to-{name}")).symlink_to(name)

        assert 0 == run(*writer.command, str(link)).code
        assert link.is_symlink()
        assert writer.wrote(Path("disk", name).read_bytes())


def test_named_pipe_gets_the_bytes(run: Run, writer: Writer) -> None:
    os.mkfifo("pipe")
    with os.fdopen(os.open("pipe", os.O_RDONLY | os.O_NONBLOCK), "rb") as reader:
        assert 0 == run(*writer.command, "pipe").code
        assert writer.wrote(reader.read())


def test_target_that_takes_nothing_is_an_error(run: Run, writer: Writer) -> None:
    Path("loop").symlink_to("loop")
    Path("unmounted").symlink_to("disk/file")
    reasons = {"-": "reader ended", "loop": "links", "unmounted": "No such", "new/": "a folder"}
    reading, writing = os.pipe()
    os.close(reading)

    with os.fdopen(writing, "w", encoding="utf-8") as closed, pytest.MonkeyPatch.context() as patch:
        patch.setattr(sys, "stdout", closed)
        for name, reason in reasons.items():
            ran = run(*writer.command, name)
            assert (1, True) == (ran.code, reason in ran.err), ran.err


def test_wait_for_the_reader_of_a_named_pipe_ends(run: Run, url: str) -> None:
    os.mkfifo("pipe")

    ran = run("snapshot", "save", "pipe", "--host", url, "-t", "10ms")

    assert (1, True) == (ran.code, "no reader in 0.01 s" in ran.err)


def test_terminal_gets_no_backup(run: Run, url: str) -> None:
    master, terminal = os.openpty()
    with os.fdopen(master, "rb"), os.fdopen(terminal, "wb"):
        ran = run("snapshot", "save", f"/dev/fd/{terminal}", "--host", url)

    assert (2, True) == (ran.code, "terminal" in ran.err)


def test_failed_backup_writes_nothing_to_standard_output(
    run: Run, url: str, consensus: FakeConsensus
) -> None:
    consensus.error = NoLeader("no leader")

    assert (4, "") == run("snapshot", "save", "-", "--host", url)[:2]


def test_backup_from_a_pipe_is_refused_with_the_next_step(run: Run) -> None:
    os.mkfifo("pipe")
    for name in ("-", "pipe"):
        assert "write it to a file first" in run("snapshot", "inspect", name).err


@pytest.mark.linux  # Only Linux has /dev/full.
def test_full_disk_behind_standard_output_is_an_error(run: Run, writer: Writer) -> None:
    with (
        Path("/dev/full").open("w", encoding="utf-8") as full,
        pytest.MonkeyPatch.context() as patch,
    ):
        patch.setattr(sys, "stdout", full)
        ran = run(*writer.command, "-")

    assert (1, True) == (ran.code, "No space" in ran.err)
