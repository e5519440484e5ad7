"""Every name of 1bc56ef works, or CHANGELOG.md says what replaces it.

``names-of-1bc56ef.txt`` has what that release exported, documented or used in its examples, and its
commands with their flags. In a signature, ``=`` marks a default and ``*`` the start of the keywords.
"""

import inspect
import pkgutil
import re
from collections.abc import Iterator
from pathlib import Path

import click
import pytest

from node.cli.main import cli
from tests.support.paths import PROJECT

LINES = Path(__file__).with_name("names-of-1bc56ef.txt").read_text().splitlines()
NOTES = (PROJECT / "CHANGELOG.md").read_text()

ADAPTED = {
    "FSM.restore",
    "SnapshotStore.newest",
    "StateMachine.restore",
    "StateMachine.apply(ops)",
    "StateMachine.apply(...)",
    "ClusterServer(...)",
    "MemoryCluster(codec)",
    "MemoryCluster(config)",
    "MemoryCluster(...)",
}
"""Forms that an adapter accepts, so that no signature shows them. Other tests run them."""
NOT_RESTORED = {
    "Raft.restore",
    "FakeFileSystem",
    "ClusterServer.disk",
    "Raft.open(tracer)",
    "Raft.open_fsm(tracer)",
    "memory_cluster(tracer)",
    "MemoryCluster(tracer)",
    "raft-node demo",
    "go_time",
    "NodeConfig(...)",
    "SnapshotReader.seek",
    "SnapshotSink.read_back",
    "SnapshotStore.remove",
}


def is_set_on_instances(owner: type, name: str) -> bool:
    return any(
        name in inspect.get_annotations(base)
        or re.search(rf"self\.{name}(: .+)? = ", inspect.getsource(base))
        for base in owner.__mro__
        if base.__module__.startswith(("raft_over_libp2p", "node", "keys", "pinstate"))
    )


def broken_arguments(function, old: str) -> list[str]:
    """Return the lost arguments, and ``...`` if the order changed or more are required."""
    now = {n: p for n, p in inspect.signature(function).parameters.items() if n != "self"}
    positional, _, keywords = (part.split() for part in old.replace("=", "").partition("*"))
    broken = [name for name in positional + keywords if name not in now]
    in_order = [name for name, each in now.items() if each.kind is not each.KEYWORD_ONLY]
    required = {name for name, each in now.items() if each.default is each.empty}
    if in_order[: len(positional)] != positional or not required <= set(old.split()):
        broken.append("...")
    return broken


def broken_forms(line: str) -> Iterator[str]:
    path, is_called, arguments = line.removesuffix(")").partition("(")
    name = path.partition(":")[2]
    try:
        found = pkgutil.resolve_name(path)
    except AttributeError, ImportError:
        owner, _, attribute = path.rpartition(".")
        if "." not in name or not is_set_on_instances(pkgutil.resolve_name(owner), attribute):
            yield name
        return
    if is_called and not callable(found):
        yield name
    elif is_called and f"{name}(...)" in NOT_RESTORED:
        yield from (f"{name}(...)" for _ in broken_arguments(found, arguments))
    elif is_called:
        yield from (f"{name}({each})" for each in broken_arguments(found, arguments))


def broken_flags(line: str) -> list[str]:
    words = line.partition(" -")[0]
    command = cli
    for word in words.split()[1:]:
        command = command.get_command(click.Context(command), word)
        if command is None:
            return [words]
    flags = {flag for each in command.params for flag in each.opts + each.secondary_opts}
    return [f"{words} {flag}" for flag in line.removeprefix(words).split() if flag not in flags]


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_names_arguments_and_flags_of_1bc56ef_exist_except_the_listed_ones() -> None:
    broken: set[str] = set()
    for line in LINES:
        broken.update(broken_flags(line) if line.startswith("raft-node") else broken_forms(line))

    assert NOT_RESTORED == broken - ADAPTED


def test_upgrade_notes_name_every_form_that_is_not_restored() -> None:
    notes = NOTES.partition("## Upgrading from 0.1")[2].partition("## Deprecated forms")[0]

    assert [] == [form for form in NOT_RESTORED if f"`{form}`" not in notes]
