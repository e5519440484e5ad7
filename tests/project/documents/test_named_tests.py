"""The tests that the documentation names exist, and each rule has a test."""

import ast
import re
from functools import cache
from importlib import import_module
from importlib.util import find_spec
from typing import Final

import pytest

import raft_over_libp2p
from tests.support.documents import GoName, go_names
from tests.support.paths import PROJECT

RULES: Final = (PROJECT / "docs/internals/mixed-cluster-rules.md").read_text()
TEXTS: Final = {
    "rules": RULES,
    "features": (PROJECT / "tests/features.md").read_text(),
    "go-names": (PROJECT / "docs/internals/go-names.md").read_text(),
    "guarantees": (PROJECT / "docs/guide/guarantees.md").read_text(),
    "suites": "\n".join(page.read_text() for page in PROJECT.glob("tests/**/README.md")),
}
_TEST: Final = re.compile(r"\btests/[\w/-]+\.(?:txt|py(?:::\w+)*)")
_SHOWN_BY_GO: Final = {1, 2, 3, 4, 5, 14, 15, 17, 19, 20, 21, 22}
"""Rules that a real hashicorp/raft has shown to be necessary. They are tested with real Go peers."""
_GIVEN_UP: Final = {6, 25}
"""Numbers of removed rules. They are not used again, because code and tests refer to rules by number."""
GO_API: Final = """
    AddNonvoter AddPeer AddVoter AppliedIndex Apply ApplyLog Barrier BootstrapCluster CommitIndex
    CurrentTerm DemoteVoter DeregisterObserver GetConfiguration LastContact LastIndex Leader
    LeaderCh LeaderWithID LeadershipTransfer LeadershipTransferToServer RegisterObserver
    ReloadConfig ReloadableConfig RemovePeer RemoveServer Restore Shutdown Snapshot State Stats
    String VerifyLeader

    DecodeConfiguration DefaultConfig EncodeConfiguration HasExistingState MakeCluster
    MakeClusterCustom MakeClusterNoBootstrap NewDiscardSnapshotStore NewFileSnapshotStore
    NewFileSnapshotStoreWithLogger NewInmemAddr NewInmemSnapshotStore NewInmemStore
    NewInmemTransport NewInmemTransportWithTimeout NewLogCache NewNetworkTransport NewObserver
    NewRaft NewTCPTransport ReadConfigJSON ReadPeersJSON RecoverCluster ValidateConfig

    BatchApplyCh CommitTimeout ElectionTimeout HeartbeatTimeout LeaderLeaseTimeout LocalID
    LogLevel LogOutput Logger MaxAppendEntries NoLegacyTelemetry NoSnapshotRestoreOnStart NotifyCh
    PreVoteDisabled ProtocolVersion ShutdownOnRemove SnapshotInterval SnapshotThreshold TrailingLogs

    FailedHeartbeatObservation GetNumDropped GetNumObserved LeaderObservation PeerObservation
    RaftState RequestVoteRequest ResumedHeartbeatObservation

    BatchingFSM ConfigurationStore FSM LogStore MonotonicLogStore SnapshotStore StableStore
"""
"""Methods of ``Raft``, functions, fields of ``Config``, observations and interfaces: the output of
``go doc`` for hashicorp/raft 1.7.3, without wire types and test helpers."""
_NUMBERS: Final = re.compile(r"\brules? (\d+(?:(?:, | and | to )\d+)*)", re.IGNORECASE)


def sections() -> dict[int, str]:
    """Return the text of each rule by its number."""
    parts = re.split(r"^### (\d+)\. ", RULES, flags=re.MULTILINE)
    return {int(number): text for number, text in zip(parts[1::2], parts[2::2], strict=True)}


@cache
def functions(path: str) -> dict[str, str]:
    """Return the tests in the file at ``path`` by name, each with the text that describes it.

    The text consists of the test's name, and the docstrings of the test, its class and its file.
    """
    tree = ast.parse((PROJECT / path).read_text())
    found = {}
    for inner, outer in (
        (node, owner)
        for owner in (tree, *(node for node in tree.body if isinstance(node, ast.ClassDef)))
        for node in owner.body
    ):
        if isinstance(inner, ast.FunctionDef | ast.AsyncFunctionDef):
            is_method = isinstance(outer, ast.ClassDef)
            name = f"{outer.name}::{inner.name}" if is_method else inner.name
            docstrings = (ast.get_docstring(node) or "" for node in (tree, outer, inner))
            said = "\n".join([name.replace("_", " "), *docstrings])
            found[name] = re.sub(r"Rule(\d+)", r"rule \1 ", said)
    return found


def is_there(test: str) -> bool:
    """Return whether ``test`` names an existing transcript, test file or test."""
    path, _, name = test.partition("::")
    if not (PROJECT / path).is_file():
        return False
    return not name or (name.rpartition("::")[2].startswith("test") and name in functions(path))


def names_rule(test: str, number: int) -> bool:
    path, _, name = test.partition("::")
    said = functions(path)[name] if name else (PROJECT / path).read_text().partition("----")[0]
    lists = (match.group(1) for match in _NUMBERS.finditer(said))
    return str(number) in {each for text in lists for each in re.findall(r"\d+", text)}


@pytest.mark.parametrize("document", TEXTS)
def test_every_test_that_is_named_exists(document: str) -> None:
    named = set(_TEST.findall(TEXTS[document]))

    assert named
    assert [] == sorted(test for test in named if not is_there(test))


def test_map_of_the_tests_names_every_folder_and_links_every_page() -> None:
    page = (PROJECT / "docs/internals/testing.md").read_text()
    folders = {
        file.parent.name for depth in ("*", "*/*") for file in PROJECT.glob(f"tests/{depth}/*.py")
    }
    pages = {str(file.relative_to(PROJECT)) for file in PROJECT.glob("tests/**/README.md")}

    assert [] == sorted(folder for folder in folders if f"`{folder}`" not in page)
    assert [] == sorted(path for path in pages if f"(../../{path})" not in page)


def test_the_rules_are_numbered_in_order_without_the_numbers_given_up() -> None:
    assert [n for n in range(1, 28) if n not in _GIVEN_UP] == list(sections())


@pytest.mark.parametrize("number", sections())
def test_a_rule_has_a_test_that_names_it(number: int) -> None:
    tests = _TEST.findall(sections()[number])

    assert any(names_rule(test, number) for test in tests)


@pytest.mark.parametrize("number", sorted(_SHOWN_BY_GO))
def test_a_rule_that_go_has_shown_is_held_with_real_go_peers(number: int) -> None:
    with_go = re.findall(
        r"^- \*\*Go\*\* `(tests/system/interop/[^`]+)`", sections()[number], re.MULTILINE
    )

    assert any(names_rule(test, number) for test in with_go)


@pytest.mark.parametrize(
    "test",
    [
        "tests/unit/raft_over_libp2p/core/test_refusals.py::test_nothing_of_the_kind",
        "tests/unit/raft_over_libp2p/core/test_refusals.py::picture",
        "tests/unit/raft_over_libp2p/core/test_nothing.py::test_a",
        "tests/simulation/transcripts/nothing.txt",
        "tests/unit/raft_over_libp2p/core/test_transfer.py::test_by_default_it_is_the_voter_with_the_longest_log",
    ],
)
def test_a_name_of_nothing_is_seen(test: str) -> None:
    assert not is_there(test)


def test_a_test_that_does_not_name_its_rule_is_seen() -> None:
    by_go = "tests/system/interop/test_migration.py::test_a_running_go_peer_is_not_taken_over"
    by_class = "tests/unit/raft_over_libp2p/core/test_transfer.py::TestRule21::test_mixed_rule_21_writes_are_stopped"

    assert names_rule(by_go, 3)
    assert not names_rule(by_go, 4)
    assert names_rule(by_class, 21)
    assert not names_rule(by_class, 2)


def _table(title: str) -> list[list[str]]:
    _, _, text = TEXTS["features"].partition(f"## {title}\n")
    rows = [line for line in text.partition("\n## ")[0].splitlines() if line.startswith("|")]
    return [[cell.strip() for cell in row.split(" | ")] for row in rows[2:]]


API: Final = go_names("hashicorp/raft's API")


@pytest.mark.parametrize(
    "title",
    [
        "Peers and clients in a program",
        "Features of hashicorp/raft",
        "Features beyond hashicorp/raft",
        "What is refused",
    ],
)
def test_every_row_of_a_table_of_features_names_a_test(title: str) -> None:
    rows = _table(title)

    assert rows
    assert [] == [row[0] for row in rows if not _TEST.search(row[-1])]


@pytest.mark.parametrize("entry", API, ids=[entry.go for entry in API])
def test_what_is_named_for_hashicorps_api_is_there(entry: GoName) -> None:
    assert is_there(entry.test)
    for name in re.findall(r"`([A-Za-z][\w.]+)`", entry.python + entry.remark):
        if name not in {"extensions", "timeout_s"}:
            assert _found(name) is not None


def test_no_name_of_hashicorps_api_is_left_out() -> None:
    """The list of names or the section "Gaps" of the documentation mentions each name in ``GO_API``."""
    gaps = TEXTS["go-names"].partition("## Gaps")[2]
    told = " ".join([*(entry.go for entry in API), *re.findall(r"`[^`]+`", gaps)])

    assert [] == [name for name in GO_API.split() if not re.search(rf"\b{name}\b", told)]


def _found(dotted: str) -> object:
    """Return the object that ``dotted`` names in ``raft_over_libp2p``."""
    found: object = raft_over_libp2p
    module = "raft_over_libp2p"
    for part in dotted.split("."):
        if part[0].islower() and find_spec(f"{module}.{part}") is not None:
            module = f"{module}.{part}"
            found = import_module(module)
        else:
            found = getattr(found, part)
    return found
