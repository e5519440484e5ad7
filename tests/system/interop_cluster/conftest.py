"""A network namespace for all cases, and logs of daemons in the reports of failures."""

import os
from collections.abc import Iterator

import pytest

from tests.support.processes.cluster import ADDRESS, Cluster
from tests.support.processes.go_build import (
    build_cluster_ctl,
    build_cluster_daemon,
    build_ipfs,
    go_command,
)
from tests.support.processes.namespaces import missing_for_namespaces, open_namespace
from tests.system.interop_cluster.nat import missing_for_nat

_CASE_TIMEOUT_S = 120
"""Without the start of clusters that cases share."""


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    for item in items:
        if item.get_closest_marker("ipfs_cluster") and not item.get_closest_marker("timeout"):
            item.add_marker(pytest.mark.timeout(_CASE_TIMEOUT_S, func_only=True))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Iterator[None]:
    """Add the ends of the daemons' logs to the report of a failure."""
    report = yield
    if report.failed:
        for value in getattr(item, "funcargs", {}).values():
            if isinstance(value, Cluster):
                report.sections += value.logs()
    return report


@pytest.fixture(scope="package")
def network() -> Iterator[None]:
    """Build all programs, then move the tests to a network namespace that contains only them."""
    _require("go is not installed" if go_command() is None else missing_for_namespaces())
    for build in (build_cluster_daemon, build_cluster_ctl, build_ipfs):
        build()
    namespace = open_namespace(ADDRESS)
    try:
        with namespace.entered():
            yield
    finally:
        namespace.close()


@pytest.fixture(scope="package")
def nftables(network: None) -> None:
    """Make sure that the machine can run NAT routers."""
    _require(missing_for_nat())


def _require(missing: str | None) -> None:
    if missing is not None:
        if os.environ.get("CI"):
            pytest.fail(missing)
        pytest.skip(missing)
