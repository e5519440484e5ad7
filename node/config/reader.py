"""Finds the value of each setting: in the environment, else in service.json, else its default.

The reader never stops at a fault. It adds the fault to its findings and goes on with the default, so
that one run names every reason for a refusal.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final, Protocol

from node.config.durations import parse_duration
from node.config.findings import Findings
from node.config.identity_variables import IDENTITY_VARIABLES
from node.config.schema import (
    COMPONENTS,
    SECTIONS,
    TOP_LEVEL,
    Component,
    Effect,
    JSONValue,
    Kind,
    Setting,
)
from node.config.skipped_addresses import SKIPPED_IN
from node.config.unknown_keys import (
    PROTECTIONS,
    describe_unknown,
    full_name,
    probably_meant,
    protections_in,
)
from node.config.values import FALSE_TEXTS, SECRET_KINDS, check, from_environment, is_unset

NO_ADDRESS: Final = (
    "must contain at least one address such as /ip4/0.0.0.0/tcp/9096, and not only QUIC"
)

_NOT_AN_OBJECT: Final = "the value (not shown) is not allowed; it must be an object"
_NO_SETTINGS: Final = IDENTITY_VARIABLES | {"CLUSTER_CREDENTIALS"}
_KNOWN_VARIABLES: Final = frozenset(c.variable(s) for c in COMPONENTS for s in c.settings)


class _Service(Protocol):
    """What the reader needs of ``ServiceJSON``."""

    path: Path
    document: dict[str, JSONValue]
    findings: Findings

    def table(self, path: tuple[str, ...]) -> dict[str, JSONValue]: ...
    def has(self, path: tuple[str, ...]) -> bool: ...
    def uses(self, component: Component) -> bool: ...


class SettingsReader:
    """Reads the settings of one service.json and one environment."""

    def __init__(self, service: _Service, environ: Mapping[str, str]) -> None:
        self.findings = Findings([*service.findings.refusals], [*service.findings.ignored])
        self.overridden: dict[str, str] = {}
        """See ``NodeConfig.overridden``."""
        self._service = service
        self._path = service.path
        self._variables = {
            name: text
            for name, text in environ.items()
            if name.startswith("CLUSTER_") and name not in _NO_SETTINGS
        }
        """The ``CLUSTER_`` variables that have not been matched to a setting yet."""
        self._malformed: set[str] = set()
        self._misplaced: dict[str, str] = {}
        """Maps a name in ``PROTECTIONS`` to the full name of an unknown key that resembles it."""

    def read_all(self) -> dict[tuple[str, ...], dict[str, Any]]:
        """Return the checked values of each component, by its path."""
        tables = {component.path: self._read_component(component) for component in COMPONENTS}
        self._check_sections()
        used = [(each, tables[each.path]) for each in COMPONENTS if self._service.uses(each)]
        self._check_protections(used)
        self.findings.ignored += self._variables
        return tables

    def read_flag(self, flag: str, kind: Kind, addresses: tuple[str, ...]) -> tuple[str, ...]:
        """Check and return the ``addresses`` that were given with the option ``flag``; none if refused."""
        usable = tuple(self._usable(flag, list(addresses)))
        with self.findings.checking("command line", flag):
            check(Setting(flag, kind, []), list(usable))
            if addresses and not usable:
                raise ValueError(NO_ADDRESS)
            return tuple(map(str, usable))
        return ()

    def refuse_combination(self, name: str, problem: str) -> None:
        """Record ``problem`` for the setting ``name``, unless its value was already refused as malformed."""
        if name not in self._malformed:
            self.findings.refuse(self._path, name, problem)

    def _read_component(self, component: Component) -> dict[str, Any]:
        table = self._service.table(component.path)
        for key in table:
            if key not in component.keys:
                self._unknown(component.name, key, table[key], component.keys)
        return {setting.key: self._read(component, setting) for setting in component.settings}

    def _read(self, component: Component, setting: Setting) -> object:
        name = f"{component.name}.{setting.key}"
        default = check(setting, setting.default)
        source: Path | str = self._path
        key = name
        try:
            value = stored = self._in_file(component, setting)
            variable = component.variable(setting)
            is_used = setting.effect is not Effect.IGNORED and self._service.uses(component)
            if is_used and variable in self._variables:
                source, key = "environment", variable
                given = from_environment(setting, self._variables.pop(variable))
                if self._overrides(component, setting, given):
                    value = given
                else:
                    source, key = self._path, name
                    if setting.kind is Kind.SECRET and stored:
                        self.findings.ignored.append(f"the empty {variable}")
            checked = check(setting, self._without_skipped(name, setting, value))
        except ValueError as error:
            self.findings.refuse(source, key, str(error))
            self._malformed.add(name)
            return default
        if setting.effect is Effect.IGNORED and checked != default:
            self.findings.ignored.append(name)
        # An empty secret in the file is no conflict. An empty previous secret is one: it may revoke.
        is_meant = setting.kind in SECRET_KINDS and (stored or setting.key == "previous_secret")
        if is_meant and not _is_same(setting, stored, checked):
            self.overridden[name] = variable
        return checked

    def _in_file(self, component: Component, setting: Setting) -> JSONValue:
        table = self._service.table(component.path)
        value = table.get(setting.key)
        if value is None and setting.when_absent is not None and self._service.has(component.path):
            return setting.when_absent
        if self._is_skipped_duration(component, setting, value, f"{component.name}.{setting.key}"):
            return setting.default
        return table.get(setting.key, setting.default)

    def _overrides(self, component: Component, setting: Setting, given: JSONValue) -> bool:
        """Tell whether the variable's value ``given`` overrides the file.

        As in Go, an empty string does not. Unlike in Go, that includes the cluster's secret: a script's
        unset variable would open the cluster to every peer.
        """
        return not (
            is_unset(setting, given)
            or ((setting.kind is Kind.TEXT or setting.key == "secret") and not given)
            or self._is_skipped_duration(component, setting, given, component.variable(setting))
        )

    def _is_skipped_duration(
        self, component: Component, setting: Setting, value: JSONValue, name: str
    ) -> bool:
        """Tell whether ``value`` is a malformed duration in ``consensus.raft``. Go only warns about those."""
        is_of_raft = component.name == "consensus.raft" and setting.kind is Kind.DURATION
        if is_of_raft and value and isinstance(value, str):
            try:
                parse_duration(value)
            except ValueError:
                self.findings.ignored.append(f'{name} (not a duration such as "15s")')
                return True
        return False

    def _without_skipped(self, name: str, setting: Setting, value: JSONValue) -> JSONValue:
        """Remove the addresses that this peer cannot use, and the peer IDs that Go skips."""
        if name in SKIPPED_IN and value:
            return self._usable(name, value if isinstance(value, list) else [value])
        if name == "consensus.raft.init_peerset" and isinstance(value, list):
            return [each for each in value if self._is_peer_id(name, setting, each)]
        return value

    def _usable(self, name: str, addresses: list[JSONValue]) -> list[JSONValue]:
        usable = []
        for address in addresses:
            if name in SKIPPED_IN and isinstance(address, str) and SKIPPED_IN[name](address):
                self.findings.ignored.append(f"{address:.200} in {name}")
            else:
                usable.append(address)
        return usable

    def _is_peer_id(self, name: str, setting: Setting, value: JSONValue) -> bool:
        try:
            check(setting, [value])
        except ValueError:
            if isinstance(value, str):
                self.findings.ignored.append(f"{value!r:.20} in {name} (not a peer ID)")
                return False
        return True

    def _check_sections(self) -> None:
        service = self._service
        if service.document.get("source"):
            problem = "a configuration at a URL is not supported; copy it into this file"
            self.findings.refuse(self._path, "source", problem)
        if service.has(("consensus", "crdt")) and not service.has(("consensus", "raft")):
            problem = "only Raft is supported; convert this peer with `raft-node migrate from-crdt`"
            self.findings.refuse(self._path, "consensus.crdt", problem)
        for name, section in service.document.items():
            if name not in TOP_LEVEL:
                self._unknown("", name, section, tuple(sorted(TOP_LEVEL)))
            elif name != "source" and not isinstance(section, dict | None):
                self.findings.refuse(self._path, name, _NOT_AN_OBJECT)
            elif name in SECTIONS:
                self._check_components(name)

    def _check_components(self, section: str) -> None:
        known = tuple(each.path[1] for each in COMPONENTS if each.path[0] == section)
        for name, table in self._service.table((section,)).items():
            if (section, name) == ("observations", "tracing") and _is_tracing_off(table):
                continue
            if name not in known and table is not None:
                self._unknown(section, name, table, known)
            elif not isinstance(table, dict | None):
                self.findings.refuse(self._path, full_name(section, name), _NOT_AN_OBJECT)

    def _unknown(self, place: str, key: str, value: JSONValue, known: tuple[str, ...]) -> None:
        with self.findings.checking(self._path, full_name(place, key)):
            self.findings.ignored.append(describe_unknown(place, key, value, known))
            for meant in protections_in(key, value):
                self._misplaced.setdefault(meant, full_name(place, key))

    def _check_protections(self, used: list[tuple[Component, dict[str, Any]]]) -> None:
        """Refuse each unknown key or variable that resembles an unset setting in ``PROTECTIONS``."""
        on = {key for _, values in used for key in PROTECTIONS if values.get(key)}
        variables = [
            name
            for name, text in self._variables.items()
            if name not in _KNOWN_VARIABLES and text and text not in FALSE_TEXTS
        ]
        for component, values in used:
            for setting in component.settings:
                key, name = setting.key, f"{component.name}.{setting.key}"
                if key not in PROTECTIONS or values[key] or name in self._malformed:
                    continue
                if key not in on and key in self._misplaced:
                    problem = f"is unknown, so {name} is not set. Correct or remove it"
                    self.findings.refuse(self._path, self._misplaced.pop(key), problem)
                for variable in [*variables]:
                    api = _api_of(variable)
                    is_for_it = api is component if api and key in api.keys else key not in on
                    if is_for_it and _resembles(variable, self._variables[variable], key):
                        variables.remove(variable)
                        problem = f"unknown variable; did you mean {component.variable(setting)}?"
                        self.findings.refuse("environment", variable, problem)


def _is_same(setting: Setting, stored: JSONValue, checked: object) -> bool:
    """Tell whether the file's value ``stored`` means the value ``checked`` that is in use."""
    try:
        return check(setting, stored) == checked
    except ValueError:  # The file may have a placeholder for the variable.
        return False


def _is_tracing_off(table: JSONValue) -> bool:
    """Tell whether the section ``observations.tracing`` leaves tracing off, so that it needs no warning."""
    if not isinstance(table, dict) or any(protections_in("tracing", table)):
        return False
    return not any(value for key, value in table.items() if key.casefold() == "enable_tracing")


def _api_of(variable: str) -> Component | None:
    """Return the API whose prefix ``variable`` starts with. ``PROTECTIONS`` are checked per API."""
    apis = (each for each in COMPONENTS if each.path[0] == "api")
    return next((each for each in apis if variable.startswith(f"{each.env_prefix}_")), None)


def _resembles(variable: str, text: str, protection: str) -> bool:
    """Tell whether ``variable`` with the value ``text`` was probably meant as ``protection``."""
    if protection == "api_users" and ":" not in text:
        return False  # An operator's script may keep a user's name in CLUSTER_API_USER.
    words = variable.split("_", 3)
    ends = ("_".join(words[start:]) for start in range(1, len(words)))
    return any(probably_meant(end, sorted(PROTECTIONS)) == protection for end in ends)
