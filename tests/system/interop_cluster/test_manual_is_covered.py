"""Each section of the operator's manual has a test, or is known to need none."""

import importlib
import re
from pathlib import Path

from tests.support.paths import PROJECT

_HERE = Path(__file__).parent
_DOCS = PROJECT / "docs/guide"
_PAGES = ("members.md", "pins.md", "access.md", "recover.md", "beside-go.md")
_PROCEDURES_OF_OTHER_PAGES = {
    "deploy.md": {"Settings", "Wide networks"},
    "monitor.md": {"Status and web page"},
    "storage.md": {"Kubos that cannot reach each other"},
    "space.md": {"Pins during a garbage collection"},
    "troubleshooting.md": {"Different pinsets"},
    "upgrading.md": {"Restarting and upgrading"},
}
_TESTED_ELSEWHERE = {
    "scenarios/content/test_adoption.py": {"Adopted copies"},
    "scenarios/content/test_groups.py": {"Groups"},
    "system/interop_cluster/test_addresses.py": {"WebSocket", "/dnsaddr"},
    "system/interop_cluster/test_bootstrap.py": {"Adding and removing members"},
    "system/interop_cluster/test_proxy.py": {
        "The IPFS proxy",
        "Who may use the proxy",
        "Commands of the cluster",
    },
    "system/interop_cluster/test_sockets.py": {"Unix sockets"},
    "system/interop_cluster/test_takeover.py": {"Who leads"},
    "unit/node/http/test_other_accounts.py": {"Without a password"},
    "unit/node/http/test_request_log.py": {"Who changed what"},
    "unit/node/http/test_roles.py": {"Tokens", "The role of each route"},
}
"""Files below ``tests/``, each with the sections whose subject it tests."""
_INTRODUCTIONS = {
    "Founding a cluster",
    "Lost and wrong folders",
    "Export, import and cleanup",
    "Staging clusters and cloned machines",
    "Operating a mixed cluster",
    "From CRDT",
}
"""The procedures of these sections are in their subsections."""
_WITHOUT_PROCEDURE = {
    "Limits of a list of founders",
    "Host names",
    "The cluster's ID",
    "What cannot be detected",
    "What is refused",
    "Refused settings",
    "Files and their owners",
    "Who can read the content",
    "Limits and errors of the proxy",
    "Why it is safe",
    "Time and space",
    "Spreadsheets",
    "What a Go member weakens",
    "Space and status",
    "Clients of a Go daemon",
    "Slow links and disks",
    "Recipes for ipfs-cluster-service",
}


def _headings(page: str) -> list[str]:
    return re.findall(r"(?m)^##+ (.+)$", (_DOCS / page).read_text())


def test_every_procedure_of_the_manual_is_named_by_a_test() -> None:
    sections = [heading for page in _PAGES for heading in _headings(page)]
    for page, procedures in _PROCEDURES_OF_OTHER_PAGES.items():
        sections += procedures.intersection(_headings(page))
    named = {
        heading
        for file in _HERE.glob("test_manual_*.py")
        for name, test in vars(importlib.import_module(f"{__package__}.{file.stem}")).items()
        if name.startswith("test_")
        for heading in getattr(test, "procedures", ())
    }

    known = named.union(_INTRODUCTIONS, _WITHOUT_PROCEDURE, *_TESTED_ELSEWHERE.values())

    assert known == set(sections)
    assert [] == [file for file in _TESTED_ELSEWHERE if not (PROJECT / "tests" / file).is_file()]
