"""`raft-node add` names an ignore rule that is written as a path, and the rule that was meant."""

import os
import shlex
from pathlib import Path

import pytest

from node.api.upload_parts import parts_of_path, rule_of
from node.cli.ignore_rules import Rules
from tests.support.node.fake_daemon import ndjson
from tests.support.node.fakes import CID_V0


@pytest.fixture(autouse=True)
def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("cache/x", "keep.log", "src/b.log", "src/cache", "src/[id].js"):
        create(tmp_path / "d" / name)
    (tmp_path / "d/link").symlink_to("src")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path))


def create(path: Path) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text("data")


def walked(*rules: str, files: tuple[str, ...] = (), path: str = "d") -> tuple[set[str], list[str]]:
    """Return the names in the upload, and the warnings."""
    found = Rules(files, rules, [path])
    parts = parts_of_path(Path(path), has_hidden=True, is_ignored=found.is_ignored)
    return {part.name for part in parts}, found.warnings()


@pytest.mark.parametrize(
    ("rule", "right"),
    [
        ("d/cache", "/cache"),
        ("d/cache/", "/cache/"),
        ("./cache", "/cache"),
        ("./d/src/*.log", "'/src/*.log'"),
        ("d//src/./cache", "/src/cache"),
        ("{here}/d/cache", "/cache"),
        ("~/d/cache", "/cache"),
        ("$HOME/d/cache", "/cache"),
        ("../{name}/d/cache", "/cache"),
        ("/link/to/d/cache", "/cache"),
        ("d/src/[id].js", "'/src/[[]id].js'"),
        ("**/d/cache", "/cache"),
        ("d/link/", "/link"),
        ("d/later", "/later"),
    ],
)
@pytest.mark.parametrize("path", ["d", "d/", "{here}/d"])
def test_rule_that_is_a_path_gets_a_warning_with_a_rule_that_works(tmp_path, rule, right, path):
    rule, path = (each.format(here=tmp_path, name=tmp_path.name) for each in (rule, path))

    names, [warning] = walked(rule, path=path)
    fewer, warnings = walked(*shlex.split(right), path=path)

    assert (True, True) == (repr(rule) in warning, warning.endswith(f"--ignore {right}"))
    assert (right != "/later", []) == (fewer < names, warnings)


def test_rules_are_judged_in_the_working_directory_too(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir("d")

    _, warnings = walked("./cache", "d/keep.log", "src/cache", "src/absent", "/absent/x", path=".")

    assert ["/cache", "/keep.log"] == [each.split()[-1] for each in warnings]


def test_path_that_should_bring_an_entry_back_gets_a_warning() -> None:
    _, [warning] = walked("*.log", "!d/keep.log")

    assert warning.endswith("with --ignore '!/keep.log'")


@pytest.mark.parametrize(
    "rule",
    ["src/cache", "/cache", "/var/x", "other/x", "**/d/cache", "d", "d/", "d/cache", "d/*.o"],
)
def test_rule_that_can_match_gets_no_warning(rule: str) -> None:
    """A Python project has a package of its own name."""
    create(Path("d/d/cache"))

    assert [] == walked(rule)[1]


def test_file_of_rules_is_warned_of_for_full_paths_and_for_paths_that_miss_an_entry(tmp_path):
    lines = ["d/absent", "./absent", f"{tmp_path}/d/absent", "d/cache", f"{tmp_path}/elsewhere"]
    Path("rules").write_text("\n".join(lines))

    found = [(each.split(":")[0], each.split()[-1]) for each in walked(files=("rules",))[1]]

    assert [("'rules', line 3", "/absent"), ("'rules', line 4", "/cache")] == found


def test_warning_is_printed_if_the_missed_entry_fails_the_upload(run, tmp_path: Path) -> None:
    os.mkfifo("d/pipe")

    ran = run("add", "-r", "d", f"--ignore={tmp_path}/d/pipe")

    assert (2, True) == (ran.code, "with --ignore /pipe" in ran.err)


def test_warnings_have_a_limit() -> None:
    _, warnings = walked(*(f"./{number}" for number in range(25)))

    assert ["5 more rules are paths, and match nothing"] == warnings[20:]


@pytest.mark.parametrize("name", ["a*?", "[x]", "a\\b", "end ", "end\t", "#", "!", "\udcff"])
def test_rule_that_is_advised_for_an_entry_matches_only_that_entry(name: str) -> None:
    rules = Rules([], [rule_of(f"sub/{name}")])

    paths = f"sub/{name}", name, "sub/abc", "sub/x", "sub/end"
    assert [True, False, False, False, False] == [rules.is_ignored(each, False) for each in paths]


@pytest.mark.parametrize(
    "rule", ["d/cache", "d/cache/", "./d/cache", "~/d/cache", "cache", "/cache", "./d/ca*", "ca*"]
)
def test_rule_for_a_path_that_the_shell_has_listed_gets_one_warning(rule: str) -> None:
    [warning] = Rules([], [rule], ["d/cache", "d/keep.log", "d/src"]).warnings()

    assert "matches d/cache, but a rule never leaves out a PATH" in warning


@pytest.mark.parametrize("rules", [["*", "!*.js"], ["*.log", "!keep.log"], ["keep.log/x"]])
def test_given_paths_that_the_rules_are_not_meant_for_get_no_warning(rules: list[str]) -> None:
    assert [] == Rules([], rules, ["d/cache", "d/keep.log"]).warnings()


def test_advice_for_one_of_several_folders_says_that_it_applies_to_all() -> None:
    [warning] = Rules([], ["d/src/b.log"], ["d/cache", "d/src"]).warnings()

    assert warning.endswith("--ignore /b.log, which applies to each folder that you add")


def test_valid_rules_of_a_project_with_a_package_of_its_name_get_no_warning() -> None:
    create(Path("d/d/settings.py"))
    Path("rules").write_text("d/cache/\nvendor/d/src\n")

    assert [] == walked(files=("rules",))[1]


def test_rules_work_in_a_working_directory_that_was_removed(tmp_path: Path, monkeypatch) -> None:
    (gone := tmp_path / "gone").mkdir()
    monkeypatch.chdir(gone)
    gone.rmdir()

    assert "d/src/cache" not in walked("src/cache", path=str(tmp_path / "d"))[0]


@pytest.mark.parametrize(("line_count", "warning_count"), [(20, 1), (21, 2)])
def test_terminal_gets_the_warning_again_after_a_long_list(
    run, daemon, monkeypatch, line_count, warning_count
):
    monkeypatch.setattr("sys.stdout.isatty", lambda: True)
    daemon.answers["POST /add"] = ndjson([{"name": "d", "cid": CID_V0, "size": 4}] * line_count)

    ran = run("--host", daemon.url, "add", "-r", "d", "--ignore=d/cache")

    assert (0, warning_count) == (ran.code, ran.err.count("matches nothing"))
