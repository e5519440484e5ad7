"""Turns the file service.json into a document, by the rules of Go's ``encoding/json``.

Go matches the keys of a struct in any case, and the last of two equal keys counts. The top level and the
components are structs. A section is a map: the names of its components must match exactly, and two
sections of the same name are merged. In the document, every known key has its usual spelling.
"""

import json
import os
import re
import stat
from collections.abc import Collection
from pathlib import Path
from typing import Final

from node import limits
from node.config.findings import Findings
from node.config.schema import COMPONENTS, SECTIONS, TOP_LEVEL, JSONValue
from node.config.unknown_keys import GUARDS, full_name, sets_a_guard, sets_any
from node.errors import ConfigError
from raft_over_libp2p.json_nesting import check_nesting

_SECRET_KEYS: Final = frozenset(
    {"secret", "previous_secret", "private_key", "basic_auth_credentials", "api_users"}
    | {"auth_secret", "node_auth_secret"}
)


class _Object(dict[str, JSONValue]):
    """A JSON object that remembers its duplicate keys."""

    def __init__(self, pairs: list[tuple[str, JSONValue]]) -> None:
        self.pairs = [(key, _encodable(value)) for key, value in pairs]
        super().__init__(self.pairs)


def _encodable(value: JSONValue) -> JSONValue:
    """Replace each lone surrogate in a string with U+FFFD, as Go does."""
    return re.sub("[\ud800-\udfff]", "\ufffd", value) if isinstance(value, str) else value


def decode_text(content: bytes) -> str:
    """Return the text of a file in UTF-8 or UTF-16, without its BOM. As in Go, a bad byte is U+FFFD."""
    return content.decode(json.detect_encoding(content), "replace")


def read_document(path: Path, findings: Findings) -> dict[str, JSONValue]:
    """Return the document in ``path``, and add the faults of the file to ``findings``.

    Raises:
        ConfigError: the file cannot be read, or contains no JSON object.

    """
    content, mode = _read(path)
    document = parse_document(content, path, findings)
    is_secret = has_secrets(document)
    # The group may have rights. A peer takes them off when it starts (maintenance/own_files).
    if mode & (stat.S_IRWXO if is_secret else stat.S_IWOTH):
        danger = "has secrets, but other users can access" if is_secret else "others can change"
        findings.refuse(path, "", f"{danger} it (mode {mode:04o}); run: chmod 600 {path}")
    return document


def parse_document(content: bytes, path: Path, findings: Findings) -> dict[str, JSONValue]:
    """Like :func:`read_document`, but parse ``content`` instead of reading the file."""
    try:
        text = decode_text(content)
        check_nesting(text)
        parsed = json.loads(text, object_pairs_hook=_Object)
    except ValueError as error:
        raise ConfigError(path, "", f"is not JSON: {error}") from error
    if not isinstance(parsed, _Object):
        raise ConfigError(path, "", "must contain one JSON object")
    return _Folding(path, findings).document(parsed)


def _read(path: Path) -> tuple[bytes, int]:
    """Return the content and the mode. The file may be a symbolic link, as in a ConfigMap."""
    try:
        # Without O_NONBLOCK, opening a named pipe would wait for a writer.
        with open(path, "rb", opener=lambda p, flags: os.open(p, flags | os.O_NONBLOCK)) as file:
            status = os.fstat(file.fileno())
            if not stat.S_ISREG(status.st_mode):
                raise ConfigError(path, "", "is not a regular file")
            if status.st_size > (limit := limits.MAX_CONFIG_FILE_BYTES):
                raise ConfigError(path, "", f"has {status.st_size} bytes, the limit is {limit}")
            return file.read(limit), stat.S_IMODE(status.st_mode)
    except OSError as error:
        raise ConfigError(path, "", f"cannot be read: {error.strerror}") from error


def has_secrets(value: JSONValue) -> bool:
    """Tell whether the document ``value`` contains a secret, a key or a password."""
    return sets_any(value, _SECRET_KEYS, depth=3)


def _has_duplicates(value: JSONValue, depth: int = 2) -> bool:
    return (
        bool(depth)
        and isinstance(value, _Object)
        and (
            len(value.pairs) > len(value)
            or any(_has_duplicates(below, depth - 1) for below in value.values())
        )
    )


class _Folding:
    """Normalises the case of known keys, and removes duplicate keys."""

    def __init__(self, path: Path, findings: Findings) -> None:
        self._path = path
        self._findings = findings

    def document(self, parsed: _Object) -> dict[str, JSONValue]:
        document = self._table("", parsed, TOP_LEVEL)
        for name, section in document.items():
            if name in SECTIONS and isinstance(section, _Object):
                document[name] = self._table(name, section, ())
        for component in COMPONENTS:
            *section_name, name = component.path
            holder = document.get(section_name[0]) if section_name else document
            if isinstance(holder, dict) and isinstance(table := holder.get(name), _Object):
                holder[name] = self._table(component.name, table, component.keys)
        return document

    def _table(self, place: str, given: _Object, known: Collection[str]) -> dict[str, JSONValue]:
        table: dict[str, JSONValue] = {}
        for spelling, value in given.pairs:
            key = spelling.casefold() if spelling.casefold() in known else spelling
            earlier = table.get(key)
            table[key] = value
            if key == "api_users" and _has_duplicates(value):
                problem = "has a user, a password or a role twice; remove one of the two"
                self._findings.refuse(self._path, full_name(place, key), problem)
            if earlier is None or earlier == value:
                continue
            is_section = not place and key in SECTIONS
            if is_section and isinstance(earlier, _Object) and isinstance(value, _Object):
                table[key] = _Object([*earlier.pairs, *value.pairs])
            elif key in GUARDS or sets_a_guard(earlier):
                problem = "is duplicated, and the first one may be the protection that you mean"
                self._findings.refuse(self._path, full_name(place, key), problem)
            elif value is None and place and not isinstance(earlier, dict | list):
                # In Go, null does not overwrite an earlier string, number or boolean.
                table[key] = earlier
            else:
                self._findings.ignored.append(f"the first {full_name(place, key)} of two")
        return table
