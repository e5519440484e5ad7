"""docs/internals/go-names.md names only what exists, and every public call of the component."""

import importlib
import inspect
import re

import pytest

from node.consensus import Consensus
from tests.support.documents import GoName, go_names
from tests.support.paths import PROJECT

ROWS = [*go_names("Component"), *go_names("Raft wrapper"), *go_names("go-libp2p-consensus")]
BEYOND_THE_SEED = {
    "open_on",
    "status",
    "metrics",
    "changes",
    "open_snapshot",
    "raft",
    "host",
    "is_trusted",
    "linearizable_state",
    "history",
    "index",
    "log_if_unchanged",
    "serve_log_if_unchanged",
    "transfer_leadership",
    "add_non_voter",
    "promote_peer",
    "demote_peer",
    "check_removal",
    "set_relay_report",
    "set_go_turns",
    "database",
    "until_applied",
    "take_folder_lock",
}
"""Of ``Consensus``: what the seed had nothing like."""


def _names(cell: str) -> list[str]:
    return re.findall(r"`([\w.]+)`", cell)


def _found(dotted: str) -> object:
    """Return what ``dotted`` names: a module's attribute, or one of a class in it."""
    parts = dotted.split(".")
    depth = next(i for i, part in enumerate(parts) if part[0].isupper())
    found: object = importlib.import_module(".".join(parts[:depth]))
    for part in parts[depth:]:
        found = getattr(found, part)
    return found


@pytest.mark.parametrize("dotted", sorted({name for row in ROWS for name in _names(row.python)}))
def test_every_python_form_exists(dotted: str) -> None:
    assert _found(dotted) is not None


@pytest.mark.parametrize("row", ROWS, ids=[row.go for row in ROWS])
def test_every_name_is_shown_by_a_test_that_exists(row: GoName) -> None:
    path, name = row.test.split("::")

    assert re.search(rf"^(async )?def {name}\(", (PROJECT / path).read_text(), re.MULTILINE)


def test_no_name_of_the_seed_is_left_out() -> None:
    seed = {name for row in ROWS for name in re.findall(r"\b[A-Z]\w+", row.go)}

    assert {
        "NewConsensus", "WaitForSync", "SetClient", "Ready", "LogPin", "LogUnpin", "LogAddPeer",
        "LogRmPeer", "State", "Leader", "Rollback", "Shutdown", "NewRaft", "WaitForLeader",
        "WaitForUpdates", "Snapshot", "AddPeer", "RemovePeer", "LogOp", "LeaderTimeout",
        "CommitRetries", "RaftMaxSnapshots", "DefaultRaftConfig", "CommitOp", "GetLogHead",
        "Subscribe",
    } <= seed  # fmt: skip


def test_every_public_call_of_the_component_is_the_seeds_or_named_as_beyond_it() -> None:
    public = {name for name, _ in inspect.getmembers(Consensus) if not name.startswith("_")}
    named = {
        dotted.rpartition(".")[2]
        for row in ROWS
        for dotted in _names(row.python)
        if dotted.startswith("node.consensus.Consensus.")
    }

    assert public == named | BEYOND_THE_SEED
