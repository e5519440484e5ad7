"""Reads, checks and writes service.json, and applies environment variables to it."""

from __future__ import annotations

import difflib
import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final, NoReturn

from keys.errors import UnsafeFile
from keys.private_file import read_private_file, replace_private_file
from node import limits
from node.config.schema import (
    COMPONENTS,
    SECTIONS,
    TOP_LEVEL,
    WITHOUT_EFFECT,
    Component,
    JSONValue,
)
from node.config.values import check, from_environment
from node.errors import ConfigError

_NOT_AN_OBJECT: Final = "the value (not shown) is not allowed; it must be an object"
_LONGEST_NAME_CHARS: Final = 40
"""Longer keys are not shown, since one could be a misplaced secret, which has 64 characters."""


@dataclass(slots=True)
class ServiceJSON:
    """One service.json. ``document`` includes the components that this program does not know."""

    path: Path
    document: dict[str, JSONValue] = field(repr=False)

    @staticmethod
    def default(path: Path) -> ServiceJSON:
        """Return a file with all defaults, except for the keys that Go omits when they are empty."""
        service = ServiceJSON(path, {})
        for component in COMPONENTS:
            target = service._object_at(component.path)
            for setting in component.settings:
                if not setting.is_optional:
                    target[setting.key] = setting.default
        return service

    @staticmethod
    def read(path: Path) -> ServiceJSON:
        """Read a file written by this program or by IPFS Cluster 1.x.

        Raises:
            ConfigError: the file is missing, readable by other users, too large or malformed. The
                message contains no value that may be a secret.

        """
        try:
            raw = read_private_file(path, limits.MAX_CONFIG_FILE_BYTES)
        except UnsafeFile as error:
            raise ConfigError(path, "", str(error)) from error
        except OSError as error:
            raise ConfigError(path, "", f"cannot be read: {error.strerror}") from error
        try:
            document = json.loads(raw, object_pairs_hook=_without_duplicates)
        except (ValueError, RecursionError) as error:
            raise ConfigError(path, "", f"is not JSON: {error}") from error
        if not isinstance(document, dict):
            raise ConfigError(path, "", "must contain one JSON object")
        service = ServiceJSON(path, document)
        service._check_shape()
        return service

    def set(self, component: tuple[str, ...], key: str, value: JSONValue) -> None:
        """Set a value without checking it; :meth:`values` does that."""
        self._object_at(component)[key] = value

    def update(self, settings: Mapping[str, JSONValue]) -> None:
        """Set values by their full names, such as ``cluster.peername``.

        Raises:
            ConfigError: a name does not begin with that of a component.

        """
        paths = {component.name: component.path for component in COMPONENTS}
        for name, value in settings.items():
            component, _, key = name.rpartition(".")
            if component not in paths:
                raise ConfigError(
                    self.path, name, "is no setting; write a full name such as cluster.peername"
                )
            self.set(paths[component], key, value)

    def has_api(self, name: str) -> bool:
        """Tell whether ``api.<name>`` is present and not null, which switches that API on as in Go."""
        return self._get(("api",)).get(name) is not None

    def keep_api_access(self, earlier: ServiceJSON) -> None:
        """Take the passwords of the APIs from ``earlier``, and keep off what was off there."""
        for name in list(self._get(("api",))):
            path = ("api", name)
            old = earlier._get(path)
            if not earlier.has_api(name):
                del self._get(("api",))[name]
            if passwords := old.get("basic_auth_credentials"):
                self.set(path, "basic_auth_credentials", passwords)
            if old.get("http_listen_multiaddress") == []:
                self.set(path, "http_listen_multiaddress", [])

    def values(self, component: Component, environ: Mapping[str, str]) -> dict[str, Any]:
        """Return the checked values of one component.

        Environment variables override the file, and the file overrides the defaults.

        Raises:
            ConfigError: a value is not allowed, or a key is unknown.

        """
        table = self._get(component.path)
        self._check_keys(component, table)
        values = {}
        for setting in component.settings:
            source: Path | str = self.path
            key = f"{component.name}.{setting.key}"
            try:
                value = table.get(setting.key, setting.default)
                variable = f"{component.env_prefix}_{setting.env_name}"
                if variable in environ:
                    source, key = "environment", variable
                    value = from_environment(setting, environ[variable])
                values[setting.key] = check(setting, value)
            except ValueError as error:
                raise ConfigError(source, key, str(error)) from error
        return values

    def without_effect(self, environ: Mapping[str, str]) -> tuple[str, ...]:
        """Return the names of changed settings, components and variables that this program ignores."""
        used: set[str] = set()
        found: list[str] = []
        for component in COMPONENTS:
            if component.path[0] == "api" and not self.has_api(component.path[1]):
                continue
            table = self._get(component.path)
            for setting in component.settings:
                name = f"{component.name}.{setting.key}"
                if name not in WITHOUT_EFFECT:
                    used.add(f"{component.env_prefix}_{setting.env_name}")
                    continue
                default = check(setting, setting.default)
                if check(setting, table.get(setting.key, setting.default)) != default:
                    found.append(name)
        paths = [(section, name) for section in sorted(SECTIONS) for name in self._get((section,))]
        found += [".".join(p) for p in paths if p not in {c.path for c in COMPONENTS}]
        found += [name for name in environ if name.startswith("CLUSTER_") and name not in used]
        return tuple(found)

    def write(self) -> None:
        """Write the file atomically, with mode 0600."""
        replace_private_file(self.path, json.dumps(self.document, indent=2) + "\n")

    def _check_shape(self) -> None:
        if self.document.get("source"):
            raise ConfigError(
                self.path,
                "source",
                "a configuration at a URL is not supported; copy it into this file",
            )
        for name, section in self.document.items():
            if name not in TOP_LEVEL:
                self._refuse_unknown(_shown_key(name), sorted(TOP_LEVEL))
            if name != "source" and section is not None and not isinstance(section, dict):
                raise ConfigError(self.path, name, _NOT_AN_OBJECT)
            if name in SECTIONS and isinstance(section, dict):
                for key, component in section.items():
                    if not isinstance(component, dict | None):
                        raise ConfigError(self.path, f"{name}.{_shown_key(key)}", _NOT_AN_OBJECT)
        if "crdt" in self._get(("consensus",)) and "raft" not in self._get(("consensus",)):
            raise ConfigError(
                self.path, "consensus.crdt", "only Raft is supported; add a consensus.raft section"
            )

    def _check_keys(self, component: Component, table: dict[str, JSONValue]) -> None:
        known = [setting.key for setting in component.settings]
        for key in table:
            if key not in known:
                self._refuse_unknown(f"{component.name}.{_shown_key(key)}", known)

    def _refuse_unknown(self, path: str, known: list[str]) -> NoReturn:
        near = difflib.get_close_matches(path.rpartition(".")[2], known, n=1)
        hint = f"did you mean {near[0]}?" if near else f"known keys: {', '.join(known)}"
        raise ConfigError(self.path, path, f"unknown key; {hint}")

    def _get(self, path: tuple[str, ...]) -> dict[str, JSONValue]:
        table: JSONValue = self.document
        for name in path:
            table = table.get(name) if isinstance(table, dict) else None
        return table if isinstance(table, dict) else {}

    def _object_at(self, path: tuple[str, ...]) -> dict[str, JSONValue]:
        table = self.document
        for name in path:
            below = table.get(name)
            if not isinstance(below, dict):
                below = table[name] = {}
            table = below
        return table


def _shown_key(key: str) -> str:
    """Return ``key`` for an error message, unless it may be a misplaced secret."""
    return key if len(key) <= _LONGEST_NAME_CHARS else f"(a key of {len(key)} characters)"


def _without_duplicates(pairs: list[tuple[str, JSONValue]]) -> dict[str, JSONValue]:
    table: dict[str, JSONValue] = {}
    for key, value in pairs:
        if key in table:
            raise ValueError(f"the key {_shown_key(key)!r} is duplicated")
        table[key] = value
    return table
