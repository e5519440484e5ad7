"""Every name, argument, command, flag, route and setting of a release is still there."""

import inspect
from collections.abc import Callable
from pathlib import Path

import pytest

from node.cli import main
from node.cli.check import check_command
from node.config.schema import COMPONENTS
from tests.project.compatibility.interface import accepts_calls_of, broken
from tests.support.hidden_methods import HIDDEN_METHODS
from tests.support.releases import RELEASES


def _released(release: str = "0725d88") -> list[str]:
    return Path(__file__).with_name(f"interface-of-{release}.txt").read_text().splitlines()


@pytest.mark.parametrize("release", RELEASES[1:])
def test_interface_of_a_release_is_kept(release: str) -> None:
    assert [] == broken(_released(release))


def test_interface_of_0_7_includes_the_methods_that_the_documents_hide() -> None:
    names = {line.removeprefix("async ").partition("(")[0] for line in _released("0b93c5c")}

    assert set() == HIDDEN_METHODS - names


def test_check_reports_each_seeded_removal(monkeypatch: pytest.MonkeyPatch) -> None:
    lines = _released()
    assert [] == broken(lines)  # Imports everything before parts of it are removed.
    monkeypatch.delattr("keys.Identity.to_json")
    monkeypatch.delattr("pinstate.cid.raw_sha256_cid")
    monkeypatch.setattr("keys.Identity.save", lambda self, file: (self, file))
    # A copy, because an item that is put back would change the order of the commands.
    monkeypatch.setattr(main, "_COMMANDS", main._COMMANDS.copy())
    del main._COMMANDS["completion"]
    monkeypatch.setattr(
        check_command, "params", [p for p in check_command.params if p.name != "repair"]
    )
    monkeypatch.setattr("node.http.rest.check.CheckHandlers.routes", lambda _: [])
    kept = [each for each in COMPONENTS if each.name != "allocator.balanced"]
    monkeypatch.setitem(broken.__globals__, "COMPONENTS", kept)

    assert {
        "keys.Identity.to_json(self)",
        "keys.Identity.save(self, path)",
        "pinstate.cid.raw_sha256_cid(content)",
        "command raft-node completion",
        "command raft-node check --repair",
        "route restapi GET /raft/check",
        "setting allocator.balanced.allocate_by CLUSTER_BALANCED_ALLOCATEBY",
    } <= set(broken(lines))


@pytest.mark.parametrize(
    ("old", "new", "is_accepted"),
    [
        ("a, b=", lambda a, b=0, c=0: (a, b, c), True),
        ("a, *, b, c=", lambda a, c=0, b=0: (a, b, c), True),
        ("a, /, *rest", lambda b, *others: (b, others), True),
        ("a, b", lambda b, a: (a, b), False),
        ("a, b=", lambda a, c=0, b=0: (a, b, c), False),
        ("a, b=", lambda a, b: (a, b), False),
        ("a, b=", lambda a, *, b=0: (a, b), False),
        ("a", lambda a, *, b: (a, b), False),
        ("a", lambda a, /: a, False),
        ("a, *, b=", lambda a: a, False),
        ("a, *rest", lambda a: a, False),
        ("a, **rest", lambda a, *rest: (a, rest), False),
    ],
)
def test_signature_may_change_only_so_that_old_calls_keep_their_meaning(
    old: str, new: Callable[..., object], is_accepted: bool
) -> None:
    assert is_accepted == accepts_calls_of(old, inspect.signature(new))
