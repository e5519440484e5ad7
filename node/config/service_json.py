"""Reads, changes and writes service.json."""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from keys.private_file import replace_private_file
from node.config.document import read_document
from node.config.durations import parse_duration
from node.config.findings import Findings
from node.config.reader import SettingsReader
from node.config.schema import BALANCED, COMPONENTS, INFORMERS, Component, JSONValue
from node.config.sections.consensus import LEASE, NEW_LEASE_S, RAFT, RAFT_NODE
from node.config.sections.proxy import IPFSPROXY
from node.config.unknown_keys import probably_meant
from node.config.values import check
from node.escaping import json_text


@dataclass(slots=True)
class ServiceJSON:
    """One service.json. ``document`` includes the keys that this program does not know."""

    path: Path
    document: dict[str, JSONValue] = field(repr=False)
    findings: Findings = field(default_factory=Findings, repr=False, compare=False)
    """The faults of the file that the document does not show: its mode, and duplicate keys."""

    @staticmethod
    def default(path: Path) -> ServiceJSON:
        """Return the file of a new peer. It lacks only the keys that Go omits when they are empty."""
        service = ServiceJSON(path, {})
        for component in COMPONENTS:
            # The proxy exposes all of Kubo's API, so an operator must enable it explicitly.
            if component is not IPFSPROXY:
                service._add_defaults(component)
            for setting in component.settings:
                if setting.of_new_peer is not None:
                    service.set(component.path, setting.key, setting.of_new_peer)
        return service

    @staticmethod
    def read(path: Path) -> ServiceJSON:
        """Read a file written by this program or by IPFS Cluster 1.x.

        Raises:
            ConfigError: the file is missing, too large or no JSON object. ``load_config`` reports
                all other faults.

        """
        findings = Findings()
        return ServiceJSON(path, read_document(path, findings), findings)

    def table(self, path: tuple[str, ...]) -> dict[str, JSONValue]:
        """Return the object at ``path``, or an empty one."""
        found = self._at(path)
        return found if isinstance(found, dict) else {}

    def has(self, path: tuple[str, ...]) -> bool:
        """Tell whether the section at ``path`` is present and not null."""
        return self._at(path) is not None

    def uses(self, component: Component) -> bool:
        """Tell whether ``component`` is enabled, so that its settings apply.

        As in Go, an API, an informer and the allocator need their sections. Go does not start without
        any informer. The oldest folders of this program have none, and run with all defaults.
        """
        if component in INFORMERS or component is BALANCED:
            return self.has(component.path) or not self.has_informer()
        return self.has(component.path) or component.path[0] != "api"

    def has_informer(self) -> bool:
        return any(self.has(informer.path) for informer in INFORMERS)

    def set(self, component: tuple[str, ...], key: str, value: JSONValue) -> None:
        """Set a value without checking it; ``load_config`` does that."""
        self._object_at(component)[key] = value

    def update(self, settings: Mapping[str, JSONValue]) -> None:
        """Set values by their full names, such as ``cluster.peername``.

        Raises:
            ConfigError: a name is that of no setting, or a value is not allowed.

        """
        known = {f"{c.name}.{s.key}": (c, s) for c in COMPONENTS for s in c.settings}
        findings = Findings()
        for name, value in settings.items():
            with findings.checking(self.path, name):
                if name not in known:
                    example = probably_meant(name, known) or "cluster.peername"
                    raise ValueError(f"is no setting; write a full name such as {example}")
                component, setting = known[name]
                check(setting, value)
                self.add_section(component)
                self.set(component.path, setting.key, value)
        findings.raise_refusals()

    def add_section(self, component: Component) -> None:
        """Add the section of ``component`` with its defaults, unless it is present."""
        added = [component]
        if component in INFORMERS and not self.has_informer():
            added = [*INFORMERS, BALANCED]  # One informer alone would switch the others off.
        for each in added:
            if not self.has(each.path):
                self._add_defaults(each)

    def has_api(self, name: str) -> bool:
        """Tell whether ``api.<name>`` is present and not null, which switches that API on as in Go."""
        return self.has(("api", name))

    def keep_api_access(self, earlier: ServiceJSON) -> None:
        """Take the passwords of the APIs from ``earlier``, and keep off what was off there."""
        if users := earlier.table(RAFT_NODE.path).get("api_users"):
            self.set(RAFT_NODE.path, "api_users", users)
        proxy = earlier.table(IPFSPROXY.path)
        if proxy.get("basic_auth_credentials") or (users and earlier.has(IPFSPROXY.path)):
            self._object_at(IPFSPROXY.path).update(proxy)
        for name in list(self.table(("api",))):
            path = ("api", name)
            old = earlier.table(path)
            if not earlier.has_api(name):
                del self.table(("api",))[name]
            if passwords := old.get("basic_auth_credentials"):
                self.set(path, "basic_auth_credentials", passwords)
            if old.get("http_listen_multiaddress") == []:
                self.set(path, "http_listen_multiaddress", [])

    def values(self, component: Component, environ: Mapping[str, str]) -> dict[str, Any]:
        """Return the checked values of one component. Raises ConfigError for a fault in any component."""
        reader = SettingsReader(self, environ)
        tables = reader.read_all()
        reader.findings.raise_refusals()
        return tables[component.path]

    def fit_lease(self) -> bool:
        """Lower a new peer's lease if it exceeds the heartbeat timeout, and tell whether it did."""
        table = self.table(RAFT.path)
        heartbeat, lease = str(table.get("heartbeat_timeout")), str(table.get(LEASE.key))
        with suppress(ValueError):  # A key is absent, or ``load_config`` reports its value.
            if 0 < parse_duration(heartbeat) < parse_duration(lease) == NEW_LEASE_S:
                table[LEASE.key] = min(heartbeat, str(LEASE.default), key=parse_duration)
                return True
        return False

    def write(self) -> None:
        """Write the file atomically, with mode 0600."""
        self.fit_lease()  # Go would refuse the file otherwise.
        replace_private_file(self.path, json_text(self.document, indent=2) + "\n")

    def _add_defaults(self, component: Component) -> None:
        defaults = {s.key: s.default for s in component.settings if not s.is_optional}
        self._object_at(component.path).update(defaults)

    def _at(self, path: tuple[str, ...]) -> JSONValue:
        found: JSONValue = self.document
        for name in path:
            found = found.get(name) if isinstance(found, dict) else None
        return found

    def _object_at(self, path: tuple[str, ...]) -> dict[str, JSONValue]:
        table = self.document
        for name in path:
            below = table.get(name)
            if not isinstance(below, dict):
                below = table[name] = {}
            table = below
        return table
