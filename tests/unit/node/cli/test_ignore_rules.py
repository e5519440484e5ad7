"""`raft-node add --ignore` and `--ignore-rules-path`."""

import errno
import os
import re
import shutil
import socket
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from urllib.parse import unquote_to_bytes

import pytest

from node.api.upload_parts import parts_of_path
from node.cli.ignore_rules import MAX_FILE_BYTES, MAX_RULE_BYTES, Rules
from tests.support.node.cli_runner import Ran, Run
from tests.support.node.fake_daemon import FakeDaemon, ndjson
from tests.support.node.fakes import CID_V0
from tests.support.unknown_status import failing_stat

pytestmark = pytest.mark.slow

Add = Callable[..., tuple[Ran, set[str]]]
FILES = {"d/a.log", "d/keep.log", "d/voilà", "d/cache/x", "d/src/b.log", "d/src/cache"}


def create(folder: Path, names: set[str]) -> None:
    for name in names:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text("data")


@pytest.fixture
def add(run: Run, daemon: FakeDaemon, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Add:
    """Return a function that runs `add -r` beside ``FILES``, and also returns the uploaded files."""
    daemon.answers["POST /add"] = ndjson([{"name": "d", "cid": CID_V0, "size": 4}])
    create(tmp_path, FILES)
    monkeypatch.chdir(tmp_path)

    def run_add(*words: str) -> tuple[Ran, set[str]]:
        daemon.requests.clear()
        ran = run("--host", daemon.url, "add", "-r", "-Q", *words)
        body = b"".join(request.body for request in daemon.requests)
        names = re.findall(rb'filename="(.*)"\r\nContent-Type: application/octet', body)
        return ran, {os.fsdecode(unquote_to_bytes(name)) for name in names}

    return run_add


@pytest.mark.parametrize(
    ("rules", "absent", "count"),
    [
        (["typo"], set(), "0 ignored entries"),
        (["cache/"], {"d/cache/x"}, "1 ignored entry (d/cache)"),
        (
            ["*.log", "!keep.log"],
            {"d/a.log", "d/src/b.log"},
            "2 ignored entries (d/a.log, d/src/b.log)",
        ),
        (
            ["*", "!voilà"],
            FILES - {"d/voilà"},
            "4 ignored entries (d/a.log, d/cache, d/keep.log, ...)",
        ),
    ],
)
def test_add_leaves_out_and_counts_ignored_entries(
    add: Add, rules: list[str], absent: set[str], count: str
) -> None:
    ran, files = add("d", *(f"--ignore={rule}" for rule in rules))

    assert ((0, f"{CID_V0}\n", f"left out {count}\n"), FILES - absent) == (ran, files)


def test_rules_of_the_command_line_follow_those_of_all_files(add: Add) -> None:
    Path("one").write_text("*.log\ncache\n")
    Path("two").write_text("!a.log\n")

    _, files = add("d", "--ignore=!keep.log", "--ignore-rules-path=one", "--ignore-rules-path=two")

    assert {"d/a.log", "d/keep.log", "d/voilà"} == files


def test_rules_are_relative_to_each_given_folder_and_spare_the_given_paths(add: Add) -> None:
    _, files = add("d/src", "d/cache", "d/a.log", "--ignore=/*.log", "--ignore=cache")

    assert {"cache/x", "a.log"} == files


def test_rules_exclude_hidden_entries_but_do_not_include_them(add: Add) -> None:
    create(Path("d"), {".env", ".git/config"})
    rules = ("--ignore=.git", "--ignore=!.env")

    ran, files = add("d", *rules)

    assert (FILES, True) == (files, "1 hidden entry (d/.env)" in ran.err)
    assert FILES | {"d/.env"} == add("d", "-H", *rules)[1]


def test_rule_on_the_command_line_is_no_comment_and_names_are_escaped(add: Add) -> None:
    Path("d/#\x1b#").touch()

    ran, files = add("d", "--ignore=#*#")

    assert (FILES, False) == (files, "\x1b" in ran.err)


def test_ignored_socket_and_pipe_do_not_fail_the_upload(add: Add) -> None:
    os.mkfifo("d/pipe")
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind("d/api.sock")

    refused, _ = add("d")

    assert (2, True) == (refused.code, "--ignore /api.sock`" in refused.err)
    assert FILES == add("d", "--ignore=*.sock", "--ignore=pipe")[1]


def test_ignored_folder_is_not_entered(add: Add) -> None:
    with failing_stat(Path("d/cache/x").resolve()):
        assert [2, 0] == [add("d", *rules)[0].code for rules in ([], ["--ignore=cache"])]


@pytest.mark.parametrize(
    ("name", "rules"), [("dead", ["--ignore=dead/"]), (".dead", ["--ignore=other"]), (".dead", [])]
)
def test_dead_mount_that_is_left_out_does_not_fail_the_upload(add: Add, name, rules) -> None:
    create(Path(), {f"d/{name}/x", "peer/service.json"})

    with failing_stat(Path("d", name).resolve(), errno.ENOTCONN):
        ran, files = add("d", *rules)
        included, _ = add("d", "-H")

    assert (0, FILES, 2) == (ran.code, files, included.code)
    assert f"--ignore /{name}`" in included.err


@pytest.mark.parametrize("line_end", ["\n", "\r\n", "\r"])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-be", "utf-32"])
def test_rules_file_is_read_as_editors_save_it(add: Add, encoding: str, line_end: str) -> None:
    lines = ["*.log", "", "# a comment [", "voilà", "cache/"]
    Path("rules").write_bytes(line_end.join(lines).encode(encoding))

    assert {"d/src/cache"} == add("d", "--ignore-rules-path=rules")[1]


@pytest.mark.parametrize(
    ("content", "problem"),
    [
        (b"ok\nbuild\\\n", "'rules', line 2: 'build\\\\' is not a valid rule"),
        (b"[a\x1b", "line 1: '[a\\x1b' is not a valid rule"),
        (b"[z-a]", "not a valid rule"),
        (b"[[:vowel:]]", "not a valid rule"),
        (b"plain\0text", "not a valid rule"),
        ("voilà\n".encode("cp1252"), "save it as UTF-8"),
        (b"a" * (MAX_RULE_BYTES + 1), "at most 1024 bytes"),
        (b"\n" * (MAX_FILE_BYTES + 1), "too large"),
    ],
    ids=lambda value: repr(value[:12]),
)
def test_bad_rules_file_is_refused_before_any_request(
    add: Add, daemon: FakeDaemon, content: bytes, problem: str
) -> None:
    Path("rules").write_bytes(content)

    ran, _ = add("d", "--ignore-rules-path=rules")

    assert (2, []) == (ran.code, daemon.requests)
    assert problem in ran.err


@pytest.mark.parametrize(
    ("rule", "path"),
    [
        ("*a" * 30 + "*b", "a" * 255),
        ("**/a/" * 30 + "b", "a/" * 200 + "a"),
        ("*" * 99 + "b", "a" * 255),
    ],
    ids=["stars", "folders", "row"],
)
def test_rule_with_many_wildcards_does_not_hang(rule: str, path: str) -> None:
    is_ignored = Rules([], [rule]).is_ignored

    assert [False, True] == [is_ignored(each, False) for each in (path, path[:-1] + "b")]


def test_library_for_rules_is_imported_only_if_rules_are_given(
    add: Add, daemon: FakeDaemon
) -> None:
    command = [
        sys.executable,
        "-X",
        "importtime",
        "-m",
        "node",
        "--host",
        daemon.url,
        "add",
        "-r",
        "d",
    ]

    logs = [
        subprocess.run(command + rules, capture_output=True, check=True).stderr
        for rules in ([], ["--ignore=x"])
    ]

    assert [False, True] == [b"gitmatch" in log for log in logs]


NAMES = [
    "a.c",
    "b.log",
    "ab",
    "1",
    "1-a",
    "#a",
    "!a",
    "a ",
    " a",
    "*",
    "]",
    "a\nb",
    "ab\n",
    "Icon",
    "Icon\r",
]
RULES = [
    "a", "a/", "/a", "a/b", "a/b/", "b/a.c", "*", "*/", "/*", "a/*", "*/a.c", "link/", "link",
    "**", "**/", "**/b", "/**", "/**/b", "a/**", "a/**/", "a/**/a.c", "a/***/a.c", "**/a/**/b/**/*.c",
    "*a*b*", "*a/*b*/*.c", "a?b", "ab", "?", "a[!x]b", "[[:digit:]]", "[]]", "[\\]]", "[a-b].*",
    "#a", "\\#a", "\\!a", "\\*", "a\\ ", "ab  ", " a", "Icon\r\r", "Icon[\r]", "voilà", "voil??",
    "a\n!a/a.c", "a/*\n!a/a.c", "a/**\n!a/b", "*.log\n!a", "*\n!*/\n!*.c", "/*\n!/a\n/a/*\n!/a/b",
    "!ab\nab", "/**\n!a", "[0-9]-*", "[]-a]b", "[!]-a]",
]  # fmt: skip


@pytest.mark.skipif(not shutil.which("git"), reason="git is not installed")
def test_rules_leave_out_the_same_files_as_git(tmp_path: Path) -> None:
    root, file = tmp_path / "root", tmp_path / "rules"
    # Other systems refuse a name that is not UTF-8, or change its accents.
    names = NAMES + (["voilà", os.fsdecode(b"\xff")] if sys.platform == "linux" else [])
    folders = ("", "a/", "a/b/", "a/b/a/b/", "b/", "b/a/")
    create(root, {folder + name for folder in folders for name in names})
    (root / "link").symlink_to("a")
    git = ["git", f"--git-dir={tmp_path / 'git'}", "--work-tree=.", "-c", "core.ignoreCase=false"]
    subprocess.run([*git, "init", "-q"], cwd=root, check=True, capture_output=True)

    for rules in RULES:
        file.write_bytes(f"{rules}\n".encode())
        listing = [*git, "ls-files", "-z", "--others", f"--exclude-from={file}"]
        expected = os.fsdecode(subprocess.check_output(listing, cwd=root)).split("\0")[:-1]

        parts = parts_of_path(root, has_hidden=True, is_ignored=Rules([str(file)], []).is_ignored)

        files = {part.name.removeprefix("root/") for part in parts if "directory" not in part.kind}
        assert set(expected) == files, rules
