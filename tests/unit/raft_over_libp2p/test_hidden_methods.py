"""In all four packages, ``:meta private:`` hides no further name that lacks an underscore."""

import ast
from collections.abc import Iterator
from itertools import pairwise

import pytest

from tests.support.hidden_methods import HIDDEN_METHODS
from tests.support.paths import PROJECT

MARK = ":meta private:"


def hidden_names(node: ast.AST, owner: str) -> Iterator[str]:
    """Yield the names below ``node`` that have no underscore, and ``MARK`` in their docstring."""
    for child, following in pairwise([*ast.iter_child_nodes(node), None]):
        match child, following:
            case ast.FunctionDef() | ast.AsyncFunctionDef() | ast.ClassDef(), _:
                name, docstring = child.name, ast.get_docstring(child, clean=False)
            case (
                ast.Assign([target, *_]) | ast.AnnAssign(target),
                ast.Expr(ast.Constant(str(docstring))),
            ):
                name = ast.unparse(target).removeprefix("self.")
            case _:
                name = docstring = ""
        if MARK in (docstring or "") and not name.startswith("_"):
            yield f"{owner}.{name}"
        if not isinstance(child, ast.expr):
            inner = f"{owner}.{name}" if isinstance(child, ast.ClassDef) else owner
            yield from hidden_names(child, inner)


@pytest.mark.parametrize("package", ["keys", "node", "pinstate", "raft_over_libp2p"])
def test_only_released_methods_are_hidden_without_an_underscore(package: str) -> None:
    found = {
        name: path.relative_to(PROJECT)
        for path in (PROJECT / package).rglob("*.py")
        if MARK.encode() in (source := path.read_bytes())
        for name in hidden_names(ast.parse(source), package)
    }

    further = [f"{name} in {path}" for name, path in found.items() if name not in HIDDEN_METHODS]
    assert not further, (
        f"`{MARK}` hides {', '.join(further)} only from the documents, so a release would have to keep it. "
        "Begin the name with an underscore, or move the code to a class that no package exports. "
        "If programs should use it, remove the mark. Do not add it to HIDDEN_METHODS."
    )
    # This also shows that the search finds them.
    assert {name for name in HIDDEN_METHODS if name.startswith(f"{package}.")} == set(found)


@pytest.mark.parametrize(
    ("member", "names"),
    [
        ("def a(self): ':meta private:'", ["p.C.a"]),
        ("async def a(self): ':meta private:'", ["p.C.a"]),
        ("class D:\n  def a(self): ':meta private:'", ["p.C.D.a"]),
        ("if True:\n  def a(self): ':meta private:'", ["p.C.a"]),
        ("a: int\n ':meta private:'", ["p.C.a"]),
        ("def __init__(self):\n  self.a = 0\n  ':meta private:'", ["p.C.a"]),
        ("def _a(self): ':meta private:'", []),
        ("def a(self): 'Public.'", []),
    ],
)
def test_search_finds_hidden_methods_and_attributes(member: str, names: list[str]) -> None:
    assert names == list(hidden_names(ast.parse(f"class C:\n {member}"), "p"))
