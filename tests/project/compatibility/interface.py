"""Lists what programs may use, and finds the lines of such a list that no longer hold.

Run as a script, it prints the list for the packages that it imports. The lines look like this::

    keys.Identity.peer_id                           a name
    async node.Consensus.ready(self, *, timeout_s=) a signature; "=" marks a default
    command raft-node pin add --name=               a command or a flag; "=" marks a value
    route restapi GET /pins/{}
    setting cluster.peername CLUSTER_PEERNAME
"""

import dis
import inspect
import pkgutil
import re
import sys
import warnings
from collections.abc import Iterable, Iterator
from enum import Enum
from typing import Any, Final
from unittest.mock import MagicMock

import click

from node.cli.main import cli
from node.config.schema import COMPONENTS
from node.http.pinning_service import build_pinning_service
from node.http.rest.app import build_app

PACKAGES: Final = (
    "keys",
    "node",
    "pinstate",
    "raft_over_libp2p",
    "raft_over_libp2p.host",
    "raft_over_libp2p.replicated",
    "raft_over_libp2p.testing",
)
DOCUMENTED: Final = (
    "keys.__main__",
    "keys.cluster_secret.ClusterSecret",
    "keys.identity.Identity",
    "node.api.allocator.Allocator",
    "node.consensus.Consensus",
    "node.consensus.services.consensus_methods",
    "node.consensus_config.ConsensusConfig",
    "node.errors.NodeError",
    "node.kubo.program.find_program",
    "node.kubo.program.install_program",
    "node.kubo.program.locked",
    "node.member.Member",
    "node.swarm.addresses.Peerstore",
    "node.swarm.addresses.SwarmAddresses",
    "node.swarm.addresses.own_addresses",
    "node.tracker.interface.PinTracker",
    "pinstate.cid.cid_text",
    "pinstate.cid.parse_cid",
    "pinstate.cid.raw_sha256_cid",
    "pinstate.log_op.LogOp",
    "pinstate.pin.Pin",
    "raft_over_libp2p.errors",
    "raft_over_libp2p.types.ServerID",
)
"""The other import paths in documents and examples."""

_NEVER_EXISTED: Final = ("node.member.Member.names", "node.member.Member.scratch_folder")
"""The fixtures list these by mistake. ``_members`` counts each attribute that a constructor sets, and the
released ``Member`` set these two on its arguments. Reading them from a ``Member`` has always failed."""
_PROTOCOL_METHODS: Final = re.compile(r"__(a?(enter|exit|iter|next)|call|contains|getitem|len)__")
_PYTHON_LINE: Final = re.compile(r"(async )?([\w.]+)(?:\((.*)\))?")


def describe() -> list[str]:
    """Return the lines of the whole interface."""
    exported = [f"{p}.{name}" for p in PACKAGES for name in pkgutil.resolve_name(p).__all__]
    lines, described = [], []
    for path in (*sorted(exported), *DOCUMENTED):
        value = pkgutil.resolve_name(path)
        lines.append(_python_line(path, value))
        if inspect.isclass(value) and value not in described:
            described.append(value)
            lines += [_python_line(f"{path}.{n}", getattr(value, n, None)) for n in _members(value)]
        if getattr(value, "__module__", None) in DOCUMENTED:
            lines.append(f"{value.__module__}.{value.__name__}")
    return [*lines, *sorted(_daemon_lines())]


def broken(lines: Iterable[str]) -> list[str]:
    """Return the ``lines`` on which a program can no longer rely."""
    skipped = {*_daemon_lines(), *_NEVER_EXISTED}
    with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
        return [line for line in lines if line not in skipped and not _holds_in_python(line)]


def _members(cls: type) -> list[str]:
    """Return the public methods, fields and attributes that this project gives ``cls``."""
    names: set[str] = set()
    for base in cls.__mro__:
        if base.__module__.partition(".")[0] in PACKAGES:
            names |= {*vars(base), *inspect.get_annotations(base)}
            if inspect.isfunction(base.__init__):
                steps = dis.get_instructions(inspect.unwrap(base.__init__))
                names |= {step.argval for step in steps if step.opname == "STORE_ATTR"}
    return sorted(n for n in names if not n.startswith("_") or _PROTOCOL_METHODS.fullmatch(n))


def _signature(value: Any) -> inspect.Signature | None:
    if inspect.isclass(value) and issubclass(value, Enum):
        return None
    if not (inspect.isclass(value) or inspect.isroutine(value)):
        return None
    try:
        return inspect.signature(value)
    except ValueError:  # The constructor is built in.
        return None


def _python_line(path: str, value: Any) -> str:
    signature = _signature(value)
    if signature is None:
        return path
    bare = inspect.Signature(
        each.replace(annotation=each.empty, default=each.empty if each.default is each.empty else 0)
        for each in signature.parameters.values()
    )
    prefix = "async " if inspect.iscoroutinefunction(value) else ""
    return f"{prefix}{path}{bare}".replace("=0", "=")


def _holds_in_python(line: str) -> bool:
    match = _PYTHON_LINE.fullmatch(line)
    if match is None:
        return False
    is_async, path, parameters = match.groups()
    owner_path, _, name = path.rpartition(".")
    try:
        owner = pkgutil.resolve_name(owner_path)
        if parameters is None and inspect.isclass(owner) and name in _members(owner):
            return True
        value = pkgutil.resolve_name(path)
    except AttributeError, ImportError:
        return False
    if parameters is None:
        return True
    signature = _signature(value)
    return (
        signature is not None
        and bool(is_async) == inspect.iscoroutinefunction(value)
        and accepts_calls_of(parameters, signature)
    )


def accepts_calls_of(parameters: str, signature: inspect.Signature) -> bool:
    """Tell whether each call that fits ``parameters`` fits ``signature``, with the same meaning."""
    old = parameters.split(", ") if parameters else []
    new = list(signature.parameters.values())
    by_position = [p.name for p in new if p.kind <= p.POSITIONAL_OR_KEYWORD]
    by_name = {p.name for p in new if p.kind in (p.POSITIONAL_OR_KEYWORD, p.KEYWORD_ONLY)}
    stars = {str(p).partition(p.name)[0] for p in new}
    required = {p.name for p in new if p.default is p.empty and not str(p).startswith("*")}
    unnamed = old.index("/") if "/" in old else 0
    is_positional = True
    for place, text in enumerate(text for text in old if text != "/"):
        name = text.strip("*=")
        if text.startswith("*"):
            is_positional = False
            fits = not name or text.removesuffix(name) in stars
        elif place < unnamed:
            fits = place < len(by_position)
            name = by_position[place] if fits else name
        else:
            fits = name in by_name and (
                not is_positional or by_position[place : place + 1] == [name]
            )
        if not fits:
            return False
        if not text.endswith("="):
            required.discard(name)
    return not required


def _daemon_lines() -> set[str]:
    apis = {
        "restapi": build_app(MagicMock()),
        "pinsvcapi": build_pinning_service(MagicMock(), MagicMock()),
    }
    routes = {
        f"route {name} {method} {re.sub(r'{[a-z_]+', '{', route.path)}"
        for name, app in apis.items()
        for route in app.routes
        for method in route.methods - {"HEAD"}
    }
    settings = {
        f"setting {component.name}.{setting.key} {component.env_prefix}_{setting.env_name}"
        for component in COMPONENTS
        for setting in component.settings
    }
    return {*_command_lines("command raft-node", cli), *routes, *settings}


def _command_lines(line: str, command: click.Command) -> Iterator[str]:
    yield line
    arguments = [each for each in command.params if isinstance(each, click.Argument)]
    for number, argument in enumerate(arguments, start=1):
        yield f"{line} ARGUMENT{number}"
        if argument.nargs == -1:
            yield f"{line} ARGUMENT{number}..."
    for option in command.params:
        if isinstance(option, click.Option):
            values = (
                [""] if option.is_flag else [f"={c}" for c in getattr(option.type, "choices", [""])]
            )
            for flag in (*option.opts, *option.secondary_opts):
                yield from (f"{line} {flag}{value}" for value in values)
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            yield from _command_lines(f"{line} {name}", command.get_command(context, name))


if __name__ == "__main__":
    sys.stdout.writelines(f"{line}\n" for line in describe())
