"""`raft-node add` against a fake daemon."""

import json
import os
import threading
import time
from collections.abc import Callable
from contextlib import nullcontext
from email import message_from_bytes
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from urllib.parse import unquote_plus

import httpx
import pytest

from node import ClusterClient, limits
from tests.support.node.cli_runner import Run
from tests.support.node.fake_daemon import Answer, FakeDaemon, Request, fake_daemon, ndjson
from tests.support.node.fakes import CID_V0, CID_V1

pytestmark = pytest.mark.slow

ADDED = [{"name": "a", "cid": CID_V1, "size": 4}, {"name": "", "cid": CID_V0, "size": 60}]
SEARCH = "GET /raft/search"


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    folder = tmp_path / "my folder"
    (folder / "below").mkdir(parents=True)
    (folder / "below/ä&b").write_bytes(b"\r\n--binary\0")
    (folder / "empty").touch()
    (folder / "link").symlink_to("below")
    (folder / ".hidden").write_text("hidden")
    return folder


@pytest.fixture(autouse=True)
def answer(daemon: FakeDaemon) -> None:
    daemon.answers["POST /add"] = ndjson(ADDED)


def parts_of(request: Request) -> dict[str, tuple[str, bytes]]:
    """Return the names, types and contents of the uploaded parts."""
    head = f"Content-Type: {request.headers['content-type']}\n\n".encode()
    parts = message_from_bytes(head + request.body).get_payload()
    return {
        unquote_plus(part.get_filename()): (part.get_content_type(), part.get_payload(decode=True))
        for part in parts
    }


def test_add_uploads_a_folder_as_ipfs_add_does(
    run: Run, daemon: FakeDaemon, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "CLIENT_UPLOAD_CHUNK_BYTES", 3)

    ran = run("--host", daemon.url, "add", "-r", str(folder))

    note = "warning: left out 1 hidden entry (my folder/.hidden); use -H to include it\n"
    assert (0, f"added {CID_V1} a\nadded {CID_V0} \n", note) == ran
    assert {
        "my folder": ("application/x-directory", b""),
        "my folder/below": ("application/x-directory", b""),
        "my folder/below/ä&b": ("application/octet-stream", b"\r\n--binary\0"),
        "my folder/empty": ("application/octet-stream", b""),
        "my folder/link": ("application/symlink", b"below"),
    } == parts_of(daemon.requests[0])


def test_add_takes_one_file_as_a_car(run: Run, daemon: FakeDaemon, folder: Path) -> None:
    add, file = ("--host", daemon.url, "add", "--format", "car"), str(folder / "empty")

    for paths in ([file, file], ["-r", str(folder)]):
        assert "takes one file" in run(*add, *paths).err
    assert [] == daemon.requests


@pytest.mark.parametrize("flags", [["--no-pin"], ["--format", "car"]])
def test_skipping_needs_files_and_a_pin(run: Run, daemon: FakeDaemon, folder: Path, flags) -> None:
    ran = run("--host", daemon.url, "add", "--skip-unchanged", *flags, str(folder / "empty"))

    assert (2, []) == (ran.code, daemon.requests)
    assert "--skip-unchanged works neither" in ran.err


@pytest.mark.parametrize("flag", ["-r", "-rq", "-rQ"])
def test_quiet_script_gets_no_count_of_skipped_files_but_the_warning(
    run: Run, daemon: FakeDaemon, folder: Path, monkeypatch, flag: str
) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(folder / "empty"))

    ran = run("--host", daemon.url, "add", "--skip-unchanged", flag, str(folder))

    assert (0, flag == "-r") == (ran.code, "skipped no file" in ran.err)
    assert "cannot remember the files" in ran.err


def test_add_includes_hidden_files_if_asked(run: Run, daemon: FakeDaemon, folder: Path) -> None:
    run("--host", daemon.url, "add", "-r", "--hidden", str(folder))

    assert "my folder/.hidden" in parts_of(daemon.requests[0])


def test_add_sends_its_options_under_the_names_of_ipfs_cluster(
    run: Run, daemon: FakeDaemon, folder: Path
) -> None:
    file = str(folder / "empty")

    run("--host", daemon.url, "add", file, file, "-n", "x", "--rmin", "1", "--hash", "blake2b-256",
        "--layout", "trickle", "--chunker", "rabin", "--local", "--no-pin")  # fmt: skip

    assert {
        "name": "x", "replication-min": "1", "hash": "blake2b-256", "cid-version": "1",
        "layout": "trickle", "chunker": "rabin", "local": "true", "no-pin": "true",
        "wrap-with-directory": "true", "stream-channels": "false", "show-replaced": "true",
    } == daemon.requests[-1].query  # fmt: skip


@pytest.mark.parametrize(
    ("option", "out"), [("-q", f"{CID_V1}\n{CID_V0}\n"), ("-Q", f"{CID_V0}\n"), ("--json", None)]
)
def test_add_prints_what_scripts_need(
    run: Run, daemon: FakeDaemon, folder: Path, option: str, out: str | None
) -> None:
    ran = run("--host", daemon.url, "add", str(folder / "empty"), option)

    assert (out or "".join(f"{json.dumps(item)}\n" for item in ADDED)) == ran.out


def test_add_wait_returns_when_the_peers_hold_the_content(
    run: Run, daemon: FakeDaemon, folder: Path
) -> None:
    ran = run("--host", daemon.url, "add", str(folder / "empty"), "--wait")

    assert 0 == ran.code
    assert ["POST /add", SEARCH, f"GET /pins/{CID_V0}"] == [each.name for each in daemon.requests]


def test_add_refuses_a_folder_without_recursive(run: Run, daemon: FakeDaemon, folder: Path) -> None:
    ran = run("--host", daemon.url, "add", str(folder))

    assert 2 == ran.code
    assert "is a folder; use --recursive" in ran.err
    assert [] == daemon.requests


def test_add_fails_if_a_file_becomes_shorter_during_the_upload(
    run: Run, daemon: FakeDaemon, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = tmp_path / "file"
    file.write_bytes(b"12345")
    monkeypatch.setattr(limits, "CLIENT_UPLOAD_CHUNK_BYTES", 2)

    def shorten_after_a_read(content_bytes: int) -> None:
        if content_bytes:
            os.truncate(file, 3)

    bar = nullcontext(shorten_after_a_read)
    monkeypatch.setattr("node.cli.add.progress_bar", lambda *_, **__: bar)
    ran = run("--host", daemon.url, "add", str(file))

    assert 1 == ran.code
    assert f"{file} became shorter during the upload; nothing is pinned" in ran.err


@pytest.mark.parametrize("before", [b"", b"123"])
def test_add_reads_a_growing_file_to_its_end(
    run: Run, daemon: FakeDaemon, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, before: bytes
) -> None:
    file = tmp_path / "file"
    file.write_bytes(before)
    send = httpx.HTTPTransport.handle_request

    def grow_first(*arguments: Any, **named: Any) -> httpx.Response:
        file.write_bytes(b"12345")
        return send(*arguments, **named)

    monkeypatch.setattr(httpx.HTTPTransport, "handle_request", grow_first)
    run("--host", daemon.url, "add", str(file))

    assert b"12345" == parts_of(daemon.requests[0])["file"][1]


@pytest.mark.linux
@pytest.mark.parametrize("file", [Path("/proc/version"), Path("/sys/devices/system/cpu/online")])
def test_add_reads_a_virtual_file_whose_size_is_wrong(
    run: Run, daemon: FakeDaemon, file: Path
) -> None:
    if not file.exists():
        pytest.skip(f"this system has no {file}")

    assert 0 == run("--host", daemon.url, "add", str(file)).code
    assert file.read_bytes() == parts_of(daemon.requests[0])[file.name][1]


def test_add_reads_a_pipe(run: Run, daemon: FakeDaemon) -> None:
    reading, writing = os.pipe()
    os.write(writing, b"piped")
    os.close(writing)
    with os.fdopen(reading):
        run("--host", daemon.url, "add", f"/dev/fd/{reading}")

    assert [("application/octet-stream", b"piped")] == [*parts_of(daemon.requests[0]).values()]


def test_add_refuses_a_pipe_within_a_folder(run: Run, daemon: FakeDaemon, folder: Path) -> None:
    os.mkfifo(folder / "pipe")

    assert (2, []) == (run("--host", daemon.url, "add", "-r", str(folder)).code, daemon.requests)


def test_add_shows_the_error_of_the_daemon(run: Run, daemon: FakeDaemon, folder: Path) -> None:
    daemon.answers["POST /add"] = Answer(b'{"message": "no IPFS daemon"}', 502)

    ran = run("--host", daemon.url, "add", str(folder / "empty"))

    assert 3 == ran.code
    assert "no IPFS daemon" in ran.err


def test_add_without_a_pin_has_nothing_to_wait_for(
    run: Run, daemon: FakeDaemon, folder: Path
) -> None:
    ran = run("--host", daemon.url, "add", str(folder / "empty"), "--wait", "--no-pin")

    assert (0, ["POST /add"]) == (ran.code, [request.name for request in daemon.requests])


@pytest.mark.parametrize("report", [{}, {"replaced": {}}])
def test_keep_options_warns_if_the_upload_makes_a_new_pin(
    run: Run, daemon: FakeDaemon, folder: Path, report: dict
) -> None:
    daemon.take_uploads_as_python(ndjson([ADDED[0], ADDED[1] | report]))

    ran = run("--host", daemon.url, "add", "--keep-options", str(folder / "empty"))

    assert (0, not report) == (ran.code, f"{CID_V0} is a new pin" in ran.err)


@pytest.mark.parametrize(
    ("words", "name"),
    [
        (["below/ä&b"], "ä&b"),
        (["-r", "."], "my folder"),
        (["-r", "link/"], "link"),
        (["-w", "empty"], "empty"),
        (["--format", "car", "empty"], "empty"),
        (["-r", "empty", "-", "below"], "empty, below"),
        (["-"], None),
        (["--name", "", "empty"], None),
        (["--keep-options", "empty"], None),
    ],
)
def test_add_names_the_pin_after_its_files(
    run: Run,
    daemon: FakeDaemon,
    folder: Path,
    monkeypatch: pytest.MonkeyPatch,
    words: list[str],
    name: str | None,
) -> None:
    monkeypatch.chdir(folder)
    daemon.take_uploads_as_python(ndjson(ADDED))

    run("--host", daemon.url, "add", *words)

    assert name == daemon.requests[0].query.get("name")


def test_add_makes_a_valid_name_of_a_long_file_name_that_is_not_utf8(
    run: Run, daemon: FakeDaemon, folder: Path
) -> None:
    (file := folder / os.fsdecode(b"a" + b"\xff" * 200)).touch()

    run("--host", daemon.url, "add", str(file))

    assert "a" + "\ufffd" * 84 == daemon.requests[0].query["name"]


@pytest.mark.parametrize("content", [b"", b"\r\n\0\xff" * 2**19], ids=["empty", "large"])
def test_add_reads_standard_input(run: Run, daemon: FakeDaemon, content: bytes) -> None:
    assert 0 == run("--host", daemon.url, "add", "-", stdin=content).code
    assert {"stdin": ("application/octet-stream", content)} == parts_of(daemon.requests[0])


@pytest.mark.parametrize("stdin", [None, SimpleNamespace(isatty=lambda: True)])
def test_add_refuses_standard_input_that_is_closed_or_a_terminal(
    run: Run, daemon: FakeDaemon, monkeypatch: pytest.MonkeyPatch, stdin: object
) -> None:
    monkeypatch.setattr("node.cli.add.sys", SimpleNamespace(stdin=stdin))

    assert "needs a pipe or a file" in run("--host", daemon.url, "add", "-").err


@pytest.mark.parametrize(
    ("word", "problem"),
    [("-", "only once"), ("--name=\udcff", "not Unicode"), ("--metadata=a=\udcff", "not Unicode")],
)
def test_add_refuses_bad_arguments_before_the_upload(
    run: Run, daemon: FakeDaemon, word: str, problem: str
) -> None:
    ran = run("--host", daemon.url, "add", "-", word)

    assert (2, []) == (ran.code, daemon.requests)
    assert problem in ran.err


@pytest.mark.parametrize("flag", ["-Q", "--json"])
def test_add_counts_the_hidden_entries_that_it_left_out(
    run: Run, daemon: FakeDaemon, folder: Path, flag: str
) -> None:
    for name in (".git/.a", ".\x1b", "below/.cache"):
        (folder / name).mkdir(parents=True)
    add = ("--host", daemon.url, "add", "-r", flag, str(folder))

    ran = run(*add)

    assert "left out 4 hidden entries" in ran.err
    assert "my folder/.hidden, ...); use -H" in ran.err
    assert "\x1b" not in ran.err
    assert (0, ran.out, "") == run(*add, "-H")


@pytest.mark.parametrize("paths", ["a/x b/x/", "-w a/stdin b/stdin", "- a/stdin", "a/x/.. b/a"])
def test_add_refuses_two_paths_with_the_same_last_name(
    run: Run, daemon: FakeDaemon, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, paths: str
) -> None:
    monkeypatch.chdir(tmp_path)
    for name in ("a/x", "b/x"):
        Path(name).mkdir(parents=True)
    for name in ("a/stdin", "b/stdin", "b/a"):
        Path(name).touch()

    ran = run("--host", daemon.url, "add", "-r", *paths.split())

    assert (2, True, []) == (ran.code, "the same name" in ran.err, daemon.requests)


def test_days_in_flags_are_sent_in_a_unit_that_go_knows(run: Run, daemon: FakeDaemon) -> None:
    ran = run("--host", daemon.url, "add", "-t", "1d", "--wt", "1.5d", "--expire-in", "30d1h", "-")

    assert (0, "2595600.000000s") == (ran.code, daemon.requests[0].query["expire-in"])


def before_each_request(monkeypatch: pytest.MonkeyPatch, change: Callable[[], object]) -> None:
    """Call ``change`` after `add` has listed its files, and before it opens them."""
    send = httpx.HTTPTransport.handle_request

    def change_first(*arguments: Any, **named: Any) -> httpx.Response:
        if arguments[1].method == "POST":
            change()
        return send(*arguments, **named)

    monkeypatch.setattr(httpx.HTTPTransport, "handle_request", change_first)


def test_add_stores_a_file_that_was_saved_anew_before_it_was_opened(
    run: Run, daemon: FakeDaemon, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    before_each_request(monkeypatch, lambda: (folder / "below/ä&b").write_bytes(b"new"))

    assert 0 == run("--host", daemon.url, "add", "-r", str(folder)).code
    assert b"new" == parts_of(daemon.requests[0])["my folder/below/ä&b"][1]


def test_upload_at_a_second_daemon_stores_a_file_as_it_is_then(
    run: Run, daemon: FakeDaemon, tmp_path: Path
) -> None:
    (file := tmp_path / "file").write_bytes(b"12345")

    def shorten_and_refuse(_: Request) -> Answer:
        file.write_bytes(b"123")
        return Answer(b'{"message": "no leader", "outcome": "no-leader"}', 503)

    with fake_daemon() as first:
        first.answers["POST /add"] = shorten_and_refuse
        assert 0 == run("--host", f"{first.url},{daemon.url}", "add", str(file)).code

    assert b"123" == parts_of(daemon.requests[0])["file"][1]


@pytest.mark.parametrize(
    "create",
    [os.mkdir, os.mkfifo, lambda path: path.symlink_to(".hidden")],
    ids=["folder", "pipe", "link"],
)
def test_add_fails_if_a_listed_file_has_become_something_else(
    run: Run, daemon: FakeDaemon, folder: Path, monkeypatch: pytest.MonkeyPatch, create: Callable
) -> None:
    file = folder / "empty"
    before_each_request(monkeypatch, lambda: (file.unlink(), create(file)))

    ran = run("--host", daemon.url, "add", "-r", str(folder))

    assert (1, []) == (ran.code, daemon.requests)
    assert "empty is no longer a regular file; nothing is pinned" in ran.err


def test_add_follows_a_link_that_is_given_as_a_path(
    run: Run, daemon: FakeDaemon, folder: Path
) -> None:
    (folder / "latest").symlink_to(".hidden")

    run("--host", daemon.url, "add", str(folder / "latest"))

    assert b"hidden" == parts_of(daemon.requests[0])["latest"][1]


@pytest.mark.parametrize("content", [b"", b"x"])
def test_add_warns_of_empty_standard_input(run: Run, daemon: FakeDaemon, content: bytes) -> None:
    ran = run("--host", daemon.url, "add", "-Q", "-", stdin=content)

    warning = (
        "warning: standard input was empty, so an empty file is stored. "
        "Check the command that writes it\n"
    )
    assert (0, f"{CID_V0}\n", "" if content else warning) == ran


@pytest.mark.parametrize("content", [b"", b"x"])
def test_add_warns_of_an_empty_named_pipe(
    run: Run, daemon: FakeDaemon, tmp_path: Path, content: bytes
) -> None:
    os.mkfifo(pipe := tmp_path / "pipe")
    threading.Thread(target=pipe.write_bytes, args=(content,), daemon=True).start()

    ran = run("--host", daemon.url, "add", str(pipe))

    assert (0, not content) == (ran.code, f"{pipe} was empty" in ran.err)


def test_add_warns_once_of_an_empty_descriptor_and_once_of_an_empty_file(
    run: Run, daemon: FakeDaemon, folder: Path
) -> None:
    with (folder / "empty").open("rb") as file:
        path = f"/dev/fd/{file.fileno()}"
        ran = run("--host", daemon.url, "add", path, file.name)

    descriptor, named = ran.err.splitlines()
    assert descriptor.startswith(f"warning: {path} was empty")
    assert named.startswith("warning: stored an empty file (empty)")


def test_add_warns_of_each_given_folder_without_data(
    run: Run, daemon: FakeDaemon, folder: Path, caplog: pytest.LogCaptureFixture
) -> None:
    bare, hollow = folder.parent / "bare", folder.parent / "hollow"
    bare.mkdir()
    (hollow / "mount").mkdir(parents=True)
    (hollow / "lock").touch()
    (hollow / ".left-out").write_text("data")

    ran = run("--host", daemon.url, "add", "-r", *map(str, (bare, folder, hollow)))
    with ClusterClient(daemon.url) as cluster:
        cluster.add(bare)

    assert (0, 1) == (ran.code, ran.err.count("empty"))
    assert (
        "2 empty folders (bare, hollow): no stored file there has data. Check what was left"
        in ran.err
    )
    assert "an empty folder (bare): no stored file there has data. A disk may not" in caplog.text


@pytest.mark.parametrize(
    ("word", "flag"), [("--exclude=x", "--ignore"), ("--exclude-from", "--ignore-rules-path")]
)
def test_exclude_suggests_the_flag_that_does_it(run: Run, word: str, flag: str) -> None:
    ran = run("add", word, "-")

    assert (2, True) == (ran.code, f"Did you mean '{flag}'?" in ran.err)


def found(*cids: str) -> Answer:
    hits = [{"pin": {"cid": cid}, "created": "2027-01-02T03:04:05Z", "holders": {}} for cid in cids]
    return ndjson({"hits": hits, "cursor": None})


@pytest.mark.parametrize("flag", ["-q", "-Q", "--json"])
def test_add_warns_if_other_content_has_the_name_that_it_chose(
    run: Run, daemon: FakeDaemon, folder: Path, flag: str
) -> None:
    add = ("--host", daemon.url, "add", flag, str(folder / "below/ä&b"))
    daemon.answers[SEARCH] = found(CID_V0)
    alone = run(*add)
    daemon.answers[SEARCH] = found(CID_V0, CID_V1)

    ran = run(*add)

    warning = (
        f"warning: other content ({CID_V1}) has the name 'ä&b' too, so both count as versions of "
        "one thing. Give each file or folder its own name with --name\n"
    )
    assert ("", (0, alone.out, warning)) == (alone.err, ran)
    assert {"name": "ä&b", "limit": "2"} == daemon.requests[-1].query


@pytest.mark.parametrize(
    "words", ["--name=empty empty", "--name= empty", "--no-pin empty", "--keep-options empty", "-"]
)
def test_add_does_not_search_for_a_name_that_it_did_not_give_to_a_pin(
    run: Run, daemon: FakeDaemon, folder: Path, monkeypatch: pytest.MonkeyPatch, words: str
) -> None:
    monkeypatch.chdir(folder)
    daemon.take_uploads_as_python(ndjson(ADDED))

    assert 0 == run("--host", daemon.url, "add", *words.split()).code
    assert SEARCH not in [request.name for request in daemon.requests]


@pytest.mark.parametrize("status", [200, 403, 404, 500, 503])
def test_add_succeeds_silently_if_the_daemon_cannot_search(
    run: Run, daemon: FakeDaemon, folder: Path, status: int
) -> None:
    daemon.answers[SEARCH] = Answer(b'{"message": "no search"}', status)

    assert (0, f"{CID_V0}\n", "") == run(
        "--host", daemon.url, "add", "-Q", str(folder / "below/ä&b")
    )


def test_add_does_not_wait_long_for_a_search(run: Run, daemon: FakeDaemon, folder: Path) -> None:
    has_ended, start = threading.Event(), time.monotonic()
    daemon.answers[SEARCH] = lambda _: (has_ended.wait(20), found(CID_V1))[1]

    ran = run("--host", daemon.url, "add", "-Q", str(folder / "below/ä&b"))
    has_ended.set()

    assert (0, f"{CID_V0}\n", "") == ran
    assert time.monotonic() - start < 10


@pytest.mark.parametrize("hidden", [False, True])
def test_python_add_logs_the_hidden_entries_that_it_leaves_out(
    daemon: FakeDaemon, folder: Path, caplog: pytest.LogCaptureFixture, hidden: bool
) -> None:
    (folder / ".\n").touch()

    with ClusterClient(daemon.url) as cluster:
        cluster.add(folder, hidden=hidden)

    warnings = [record.message for record in caplog.records if record.levelname == "WARNING"]
    text = (
        "add left out 2 hidden entries (my folder/.\\n, my folder/.hidden); "
        "hidden=True includes such entries"
    )
    assert ([] if hidden else [text]) == warnings
