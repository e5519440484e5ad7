"""Counts the passed and failed tests of a run."""

from collections import defaultdict

import pytest


class CaseCount:
    """A pytest plugin that counts passed and failed tests.

    A test also fails if its setup or teardown fails.
    """

    def __init__(self) -> None:
        self.passed: set[str] = set()
        """Node IDs. A test that failed in its teardown is in both sets."""
        self.failed: set[str] = set()
        self.seconds: defaultdict[str, float] = defaultdict(float)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self.seconds[report.nodeid] += report.duration
        if report.failed:
            self.failed.add(report.nodeid)
        elif report.when == "call" and report.passed:
            self.passed.add(report.nodeid)

    def __str__(self) -> str:
        passed, failed = len(self.passed - self.failed), len(self.failed)
        return f"interop: {passed + failed} cases, {passed} passed, {failed} failed"
