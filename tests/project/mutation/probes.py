"""Puts a probe around each condition and each call statement, when their module is imported.

A probe records the values of its condition. It can also force a value, or skip its call.
"""

import ast
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from importlib.util import spec_from_file_location
from pathlib import Path
from typing import NamedTuple

_LITERALS = (ast.Constant, ast.Tuple, ast.List, ast.Dict, ast.JoinedStr)


class Fault(NamedTuple):
    probe: int
    forced: bool
    file: str
    function: str
    line: int
    change: str

    @property
    def name(self) -> str:
        """The name has no line number, so it stays the same when other code changes."""
        return f"{self.file}::{self.function}: {self.change}"


class Probes:
    """An import hook that puts probes into the given places. An entry in ``forced`` turns a fault on."""

    def __init__(self, places: Iterable[str]) -> None:
        """Raise ``LookupError`` if a place names no function."""
        self.faults: list[Fault] = []
        self.forced: dict[int, bool] = {}
        self.seen: set[tuple[int, bool]] = set()
        """Each probe that was reached, with the truth of its value."""
        self._modules: dict[str, tuple[Path, ast.Module]] = {}
        names = defaultdict(list)
        for place in places:
            file, _, name = place.partition("::")
            names[file].append(name)
        for file, wanted in names.items():
            tree = ast.parse(Path(file).read_text())
            functions = list(_functions(tree))
            for name in wanted:
                if not any(_covers(name, found) for found, _ in functions):
                    raise LookupError(f"{file} has no function {name}; correct the list of places")
            for found, function in functions:
                if any(_covers(name, found) for name in wanted):
                    _Inserter(self.faults, file, found, function).visit(function)
            module = file.removesuffix(".py").removesuffix("/__init__").replace("/", ".")
            self._modules[module] = Path(file).resolve(), tree

    def _probe(self, number: int, value: object) -> object:
        truth = bool(value)
        self.seen.add((number, truth))
        return value if self.forced.get(number, truth) == truth else not truth

    def find_spec(self, name, *_):
        if name not in self._modules:
            return None
        return spec_from_file_location(name, self._modules[name][0], loader=self)

    def is_package(self, name: str) -> bool:
        return self._modules[name][0].stem == "__init__"

    def create_module(self, _spec) -> None:
        return None

    def exec_module(self, module) -> None:
        path, tree = self._modules[module.__name__]
        module.__probe__ = self._probe
        code = compile(ast.fix_missing_locations(tree), path, "exec", dont_inherit=True)
        exec(code, vars(module))  # noqa: S102 - this is the import


def _covers(name: str, function: str) -> bool:
    return not name or f".{name}." in f".{function}."


def _functions(scope: ast.Module | ast.ClassDef, prefix: str = "") -> Iterator[tuple[str, ast.AST]]:
    for node in scope.body:
        if isinstance(node, ast.ClassDef):
            yield from _functions(node, f"{prefix}{node.name}.")
        elif isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            yield prefix + node.name, node


def _conditions(function) -> Iterator[ast.expr]:
    returns_bool = getattr(function.returns, "id", "") == "bool"
    for node in ast.walk(function):
        match node:
            case ast.If(test) | ast.While(test) | ast.IfExp(test) | ast.UnaryOp(ast.Not(), test):
                yield test
            case ast.BoolOp(values=operands) | ast.comprehension(ifs=operands):
                yield from operands
            case ast.Compare():
                yield node
            case ast.Return(value) if value and returns_bool:
                yield value


class _Inserter(ast.NodeTransformer):
    """Puts probes into one function, and appends their faults to a list."""

    def __init__(self, faults: list[Fault], file: str, name: str, function: ast.AST) -> None:
        self._faults, self._place = faults, (file, name)
        self._texts = Counter[str]()
        skipped = (ast.BoolOp, ast.UnaryOp, *_LITERALS)
        self._operands = {node for node in _conditions(function) if not isinstance(node, skipped)}

    def visit(self, node: ast.AST) -> ast.AST:
        if node in self._operands:
            number = self._add(node, {True: "is true", False: "is false"})
            return _probe_call(number, self.generic_visit(node))
        if isinstance(node, ast.Expr) and isinstance(node.value, ast.Call | ast.Await):
            if ast.unparse(node).startswith(("logger.", "await trio.lowlevel.checkpoint()")):
                return node
            runs = _probe_call(self._add(node, {False: "is dropped"}), ast.Constant(value=True))
            return ast.copy_location(ast.If(runs, [self.generic_visit(node)], []), node)
        return self.generic_visit(node)

    def _add(self, node, changes: dict[bool, str]) -> int:
        number, text = len(self._faults), f"`{ast.unparse(node)[:80]}`"
        self._texts[text] += 1
        if self._texts[text] > 1:
            text += f" ({self._texts[text]})"
        for forced, change in changes.items():
            fault = Fault(number, forced, *self._place, node.lineno, f"{text} {change}")
            self._faults.append(fault)
        return number


def _probe_call(number: int, value) -> ast.Call:
    return ast.Call(ast.Name("__probe__", ast.Load()), [ast.Constant(number), value], [])
