"""Reads an OpenAPI file."""

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, Self, TypeAlias

import yaml

Node: TypeAlias = dict[str, Any]
"""An object in the file."""

ITEM_SCHEMA: Final = "x-itemSchema"
"""The schema of each line or event of a stream. OpenAPI 3.2 calls it ``itemSchema``."""


@dataclass(frozen=True, slots=True)
class Operation:
    """One method of one path."""

    method: str
    path: str
    node: Node
    parameters: list[Node]
    """Those of the path and those of the method, without references."""

    @property
    def route(self) -> str:
        return f"{self.method} {self.path}"

    @property
    def tag(self) -> str:
        return str(self.node["tags"][0])


@dataclass(frozen=True, slots=True)
class OpenAPI:
    """The description of one API."""

    document: Node

    @classmethod
    def read(cls, path: Path) -> Self:
        return cls(yaml.load(path.read_bytes(), yaml.CSafeLoader))

    def operations(self) -> Iterator[Operation]:
        """Yield the operations in the order of the file."""
        for path, item in self.document["paths"].items():
            for method, node in item.items():
                if method != "parameters":
                    parameters = [*item.get("parameters", ()), *node.get("parameters", ())]
                    yield Operation(method.upper(), path, node, [*map(self.resolve, parameters)])

    def resolve(self, node: Node) -> Node:
        """Return the object to which ``node`` refers, or ``node`` if it is no reference."""
        if "$ref" not in node:
            return node
        target = self.document
        for name in node["$ref"].removeprefix("#/").split("/"):
            target = target[name]
        return target
