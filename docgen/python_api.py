"""The page about the Python API, from the source of the public names.

Signatures and docstrings are cut from the source text. ``inspect.signature`` and ``__doc__`` would
give another page on each version of Python.
"""

import ast
import importlib
import importlib.util
import re
import textwrap
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache
from itertools import zip_longest
from operator import attrgetter
from pathlib import Path
from typing import Final, cast

from docgen.markdown import link, one_line, page

_PACKAGES: Final = (
    "node",
    "pinstate",
    "keys",
    "raft_over_libp2p",
    "raft_over_libp2p.host",
    "raft_over_libp2p.replicated",
    "raft_over_libp2p.testing",
)
_INTRODUCTION: Final = """\
This page has the signature and the docstring of every public name, by package and in alphabetical order.
[Embedding](index.md) helps you choose a class. Every embedded peer and every client has the methods of
[`Cluster`](#nodecluster), or of [`BlockingCluster`](#nodeblockingcluster) if its calls block."""

_DECORATOR: Final = re.compile(r"property|overload|dataclass|\w+method|\w*contextmanager")
"""The decorators that matter to a caller."""
_FUNCTIONS: Final = (ast.FunctionDef, ast.AsyncFunctionDef)


@dataclass(frozen=True)
class _Definition:
    """A class, a function or an assignment in the source."""

    module: str
    name: str
    node: ast.stmt
    docstring: str


def python_api_page() -> str:
    """Return the page."""
    contents = "\n".join(f"- {link(f'`{package}`', package)}" for package in _PACKAGES)
    sections = [block for package in _PACKAGES for block in _package(package)]
    return page("Python API", "the docstrings", [_INTRODUCTION, contents, *sections])


def _package(package: str) -> Iterator[str]:
    module = importlib.import_module(package)
    names = sorted(module.__all__, key=str.lower)
    yield f"## `{package}`"
    yield _markdown((module.__doc__ or "").partition("\n")[0])
    yield ",\n".join(link(f"`{name}`", f"{package}.{name}") for name in names)
    for name in names:
        yield f"### `{package}.{name}`"
        definition = _find(package, name)
        if isinstance(value := getattr(module, name), type):
            yield from _class(value, definition)
        else:
            yield from (_code(_signature(definition)), _markdown(definition.docstring))


def _class(cls: type, definition: _Definition) -> Iterator[str]:
    members = _members(cls)
    # The constructor of a class with `open` or `serve` takes the parts that this method builds.
    is_opened = hasattr(cls, "open") or hasattr(cls, "serve")
    constructor = [each for each in members if each.name == "__init__" and not is_opened]
    members = [each for each in members if re.fullmatch(r"[a-zA-Z]\w*", each.name)]
    yield _code(_signature(definition))
    yield _markdown(definition.docstring)
    if bases := [f"`{base.__name__}`" for base in cls.__mro__[1:] if base in _public_classes()]:
        yield f"Inherits from {', '.join(bases)}."
    for each in constructor:
        yield from (_code(_signature(each)), _markdown(each.docstring))
    yield "\n".join(_field(each) for each in members if not isinstance(each.node, _FUNCTIONS))
    methods = [each for each in members if isinstance(each.node, _FUNCTIONS)]
    for name in sorted({each.name for each in methods}):
        overloads = [each for each in methods if each.name == name]
        yield f"#### `{cls.__name__}.{name}`"
        yield _code("\n".join(map(_signature, overloads)))
        yield from (_markdown(each.docstring) for each in overloads)


def _members(cls: type) -> list[_Definition]:
    """Return the members of ``cls``, except those that the page shows at a public base class."""
    public_bases = [base for base in cls.__mro__[1:] if base in _public_classes()]
    members: dict[str, list[_Definition]] = {}
    for owner in reversed(cls.__mro__):
        is_ours = owner.__module__.partition(".")[0] in _PACKAGES
        if not is_ours or any(issubclass(base, owner) for base in public_bases):
            continue
        found = _find(owner.__module__, owner.__name__)
        own = list(_definitions(found.module, cast("ast.ClassDef", found.node).body))
        for each in own:
            is_inherited = any(hasattr(base, each.name) for base in public_bases)
            is_new = not is_inherited and each.name not in members
            if is_new or each.docstring or (each.name == "__init__" and owner is cls):
                members[each.name] = [other for other in own if other.name == each.name]
    return [
        each
        for overloads in members.values()
        if not any(":meta private:" in each.docstring for each in overloads)
        for each in overloads
    ]


@cache
def _public_classes() -> frozenset[type]:
    modules = map(importlib.import_module, _PACKAGES)
    values = (getattr(module, name) for module in modules for name in module.__all__)
    return frozenset(value for value in values if isinstance(value, type))


@cache
def _source(module: str) -> tuple[list[str], list[ast.stmt]]:
    """Return the lines and the statements of a module. A lazy package has them in its stub."""
    path = Path(importlib.import_module(module).__file__ or "")
    stub = path.with_suffix(".pyi")
    text = (stub if stub.exists() else path).read_text(encoding="utf-8")
    return text.splitlines(), ast.parse(text).body


def _find(module: str, name: str) -> _Definition:
    """Follow the imports of ``name`` to its definition."""
    _, body = _source(module)
    for node in body:
        if isinstance(node, ast.ImportFrom):
            for alias in node.names:
                if (alias.asname or alias.name) == name:
                    origin = "." * node.level + (node.module or "")
                    return _find(importlib.util.resolve_name(origin, module), alias.name)
    return {each.name: each for each in _definitions(module, body)}[name]


def _definitions(module: str, body: list[ast.stmt]) -> Iterator[_Definition]:
    for node, following in zip_longest(body, body[1:]):
        match node:
            case ast.ClassDef() | ast.FunctionDef() | ast.AsyncFunctionDef():
                yield _Definition(module, node.name, node, ast.get_docstring(node) or "")
                if node.name == "__init__":
                    yield from filter(_is_attribute, _definitions(module, node.body))
            case ast.AnnAssign() | ast.Assign():
                # The docstring of an assignment is the string that follows it.
                docstring = following and ast.get_docstring(ast.Module([following], []))
                name = _target(node).removeprefix("self.")
                yield _Definition(module, name, node, docstring or "")


def _is_attribute(assignment: _Definition) -> bool:
    """Tell whether a statement of a constructor sets an attribute, and gives its type or meaning."""
    is_described = bool(assignment.docstring) or isinstance(assignment.node, ast.AnnAssign)
    return is_described and _target(assignment.node).startswith("self.")


def _target(node: ast.stmt) -> str:
    return re.split("[:=]", ast.unparse(node))[0].strip()


def _signature(definition: _Definition) -> str:
    """Return the source up to the body, without comments, and with the values of constant defaults."""
    node, (lines, _) = definition.node, _source(definition.module)
    text = "\n".join(lines[node.lineno - 1 : node.end_lineno])
    text = re.sub(r"(?m)\s+# .*$", "", textwrap.dedent(text))
    if isinstance(node, (ast.ClassDef, *_FUNCTIONS)):
        decorators = [ast.unparse(each) for each in node.decorator_list]
        header = re.split(r"(?m):(?: \.\.\.)?$", text)[0]
        text = "".join(f"@{each}\n" for each in decorators if _DECORATOR.match(each)) + header

    def value(name: re.Match[str]) -> str:
        constant = attrgetter(name[0])(importlib.import_module(definition.module))
        return repr(constant) if type(constant) in (int, float) else name[0]

    return re.sub(r"(?<== )(?:[a-z_]+\.)?_?[A-Z][A-Z\d_]+\b", value, text)


def _field(definition: _Definition) -> str:
    source = one_line(_signature(definition))
    if source.startswith("self."):  # How the constructor gets the value is no part of the API.
        source = source.removeprefix("self.").partition(" = ")[0]
    if wrapped := re.fullmatch(r"\w+ = (?:\w+\()+([A-Z]\w+\.\w+)\)+", source):
        return f"- `{definition.name}`: see `{wrapped[1]}`."
    meaning = one_line(_markdown(definition.docstring))
    return f"- `{source}`: {meaning}" if meaning else f"- `{source}`"


def _code(text: str) -> str:
    # Not "python": the tests run such blocks of docs/embedding as programs.
    return f"```py\n{text}\n```"


def _markdown(docstring: str) -> str:
    """Turn the roles and literals of Sphinx into code spans, and Google's sections into lists."""
    text = re.sub(r":\w+:`(?:~[\w.]+\.)?", "`", docstring).replace("``", "`")
    return re.sub(r"(?m)^(Args|Raises):\n((?: +.*\n?)+)", _section, text)


def _section(section: re.Match[str]) -> str:
    items = re.sub(r"(?m)^    (\S[^:\n]*):", r"- `\1`:", section[2])
    return f"{section[1]}:\n\n" + re.sub(r"(?m)^ +", "  ", items)
