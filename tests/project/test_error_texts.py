"""Only the borders read the text of an error. Other code decides by a type, a field or a ``Cause``.

The check knows an error's text by its name, so it misses one in a variable with a name such as ``text``.
"""

import ast
import re
from collections.abc import Iterator

import pytest

from tests.support.paths import PROJECT

BORDERS = {
    # Kubo, or a store
    "node/rpc/causes.py": "ipfs_error",
    "node/ipfs/blocks.py": "are_small_and_whole is_count",
    "node/ipfs/daemon.py": "_ask_each pin_present",
    "node/ipfs/damaged_files.py": "setting_unreadable_aside",
    "node/ipfs/disk.py": "note_error watching",
    "node/ipfs/integrity.py": "altered_blocks _check_report",
    "node/ipfs/refusals.py": "blaming_the_client explaining_damage",
    "node/kubo/files_root.py": "note_end",
    "node/kubo/supervisor.py": "_step",
    # a member, or a program's own tracker
    "node/rpc/errors.py": "__init__",
    "node/rpc/pin_status.py": "has_cause",
    "node/tracker/verification.py": "causes",
    "node/content/counts/missing_copies.py": "_lack",
    "node/ipfs/repo_info.py": "_parse_garbage",
    "node/monitoring/overview.py": "_member",
    "node/monitoring/overview_body.py": "problem_causes",
    "raft_over_libp2p/core/messages.py": "is_unknown_request needs_later_snapshot is_disk_hanging",
    "raft_over_libp2p/wire/outcomes.py": "outcome_of",
    # a daemon's HTTP API
    "node/api/errors.py": "error_of causes_in_response",
    "node/api/pin_lists.py": "failure_in_list",
    "node/api/waiting.py": "_may_still_unpin",
    "node/cli/health.py": "ipfs_gc",
    "node/client/answers.py": "_lack_of_route",
    # an earlier run of this peer, through its record
    "node/tracker/ownership/damage_marks.py": "causes_of without_source",
    # py-libp2p
    "raft_over_libp2p/host/dialing.py": "root_cause",
}
"""The functions that may read a text, by module, each under a comment that names the text's sender."""
NO_DECISIONS = {
    "node/client/daemons.py": "_summary",  # names a URL only once
    "node/peers/join.py": "wait_for_removal",  # logs similar failures only once
    "node/tracker/pinning/operation.py": "running",  # removes outdated advice
    "keys/key_types.py": "split_private_key",  # its message is a protobuf
}

_TEXT = re.compile(
    r"(^|[._]|\[')(error|problem|reason|message|failure|refusal|outage|obstacle|note|why|why_full)('\])?$"
    r"|^(str|repr|reason_of)\((e|exc|\w*(error|cause|failure))\)$|error_of\(.*\)$|\.args\[0\]$"
)
_FIXED_TEXT = re.compile(r"""f?['"].+['"]|([a-z_]+\.)?_?[A-Z_]{3,}""")
_SEARCHES = {
    "startswith",
    "endswith",
    "partition",
    "rpartition",
    "removeprefix",
    "removesuffix",
    "find",
}
_DECODERS = {"search", "match", "fullmatch", "findall"}


def _is_text(node: ast.expr) -> bool:
    node = node.target if isinstance(node, ast.NamedExpr) else node
    return bool(_TEXT.search(ast.unparse(node).removesuffix(".lower()")))


def _reads_text(node: ast.AST) -> bool:
    match node:
        case ast.Compare(ops=[ast.In() | ast.NotIn()], comparators=[searched]):
            return _is_text(searched)
        case ast.Compare(left, [ast.Eq() | ast.NotEq()], [right]):
            sides = (left, right), (right, left)
            return any(_is_text(a) and _FIXED_TEXT.fullmatch(ast.unparse(b)) for a, b in sides)
        case ast.Call(ast.Attribute(value, name)) if name in _SEARCHES:
            return _is_text(value)
        case ast.Call(ast.Attribute(attr=name), arguments) if name in _DECODERS:
            return any(map(_is_text, arguments))
        case ast.Call(ast.Name("causes_in" | "causes_in_response")):
            return True
    return False


def _readers(source: str) -> Iterator[str]:
    """Yield the names of the functions and methods in ``source`` that read the text of an error."""
    for statement in ast.parse(source).body:
        for each in statement.body if isinstance(statement, ast.ClassDef) else [statement]:
            if any(map(_reads_text, ast.walk(each))):
                yield getattr(each, "name", "<module>")


@pytest.mark.slow
def test_only_the_borders_read_the_text_of_an_error() -> None:
    found = {
        (file.relative_to(PROJECT).as_posix(), name)
        for package in ("node", "raft_over_libp2p", "pinstate", "keys")
        for file in (PROJECT / package).rglob("*.py")
        for name in _readers(file.read_text())
    }

    allowed = *BORDERS.items(), *NO_DECISIONS.items()
    assert {(file, name) for file, names in allowed for name in names.split()} == found


@pytest.mark.parametrize(
    "decision",
    [
        '"cannot connect" not in str(error)',
        '"full" in str(error).lower()',
        "info.error.startswith(DAMAGED)",
        'member["problem"].startswith(DISK_IS_FULL)',
        "verification.reason != NO_PIN",
        "IO_ERROR.search(task.last_error)",
        "Cause.NO_SPACE in causes_in(text)",
    ],
)
def test_check_finds_a_decision_on_a_text(decision: str) -> None:
    assert ["decide"] == list(_readers(f"def decide(): return {decision}"))
