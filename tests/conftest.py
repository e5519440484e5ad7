"""Settings for the whole test suite: log segments, Hypothesis, stages, systems and skipped tests."""

import gc
import os
import signal
import sys
from collections.abc import Iterator

import pytest
from hypothesis import HealthCheck, settings
from hypothesis.internal.entropy import deterministic_PRNG

from raft_over_libp2p import limits
from tests.simulation.model.tlc import is_java_here

# Each log preallocates a segment, so the real 16 MiB would add up to gigabytes of memory and files.
# The stores read this limit when they are imported. Daemons in other processes keep the real size.
limits.SEGMENT_BYTES = 64 * limits.KIB

# Hypothesis generates the same examples on every run, so that every failure can be reproduced.
settings.register_profile(
    "project",
    deadline=None,
    derandomize=True,
    database=None,
    suppress_health_check=[HealthCheck.too_slow],
)
settings.load_profile("project")

# The tests of Ctrl-C need Python's handler of SIGINT. Python does not install it if SIGINT is ignored,
# as it is when a script starts pytest with `&`.
signal.signal(signal.SIGINT, signal.default_int_handler)

if sys.platform == "darwin":
    # The usual temporary folder of macOS is too long for the Unix sockets that tests put in tmp_path.
    os.environ.setdefault("PYTEST_DEBUG_TEMPROOT", "/tmp")  # noqa: S108 - pytest checks the owner

    @pytest.fixture(scope="session", autouse=True)
    def _temporary_files_have_our_group(tmp_path_factory: pytest.TempPathFactory) -> None:
        """On macOS, a new file gets the group of its folder, and the user is not in the group of /tmp."""
        os.chown(tmp_path_factory.getbasetemp(), -1, os.getegid())


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Iterator[None]:
    """Exclude the collected tests from garbage collection.

    They take 400 MB, and repeated scans of them double the processor time of many tests.
    """
    # Hypothesis creates its generator at the first use, and warns unless the collector sees an object
    # that refers to it. Since Python 3.14, that object would be frozen by then.
    with deterministic_PRNG():
        pass
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


def pytest_itemcollected(item: pytest.Item) -> None:
    """Leave each test outside of ``tests/unit`` to ``make test-all``, since ``make test`` never sees it."""
    if not item.nodeid.startswith("tests/unit/"):
        item.add_marker(pytest.mark.slow)


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Deselect Linux's tests on other systems, and skip tests that need TLC if Java or Maven is missing."""
    if sys.platform != "linux":
        left_out = [item for item in items if item.get_closest_marker("linux")]
        items[:] = [item for item in items if not item.get_closest_marker("linux")]
        config.hook.pytest_deselected(items=left_out)
    judged = [item for item in items if item.get_closest_marker("tlc") is not None]
    if judged and not is_java_here():
        for item in judged:
            item.add_marker(pytest.mark.skip(reason="TLC needs java and mvn"))


@pytest.hookimpl(trylast=True)
def pytest_sessionfinish(session: pytest.Session, exitstatus: int) -> None:
    """Fail the run if a test was skipped in CI, where all tools are installed."""
    reporter = session.config.pluginmanager.get_plugin("terminalreporter")
    if not os.environ.get("CI") or reporter is None or hasattr(session.config, "workerinput"):
        return
    if reporter.stats.get("skipped") and exitstatus == pytest.ExitCode.OK:
        session.exitstatus = pytest.ExitCode.TESTS_FAILED


def pytest_terminal_summary(terminalreporter) -> None:
    """Print the processor time, and list the tests that were skipped in CI."""
    terminalreporter.write_line(f"processor time: {sum(os.times()[:4]):.0f} s")
    if os.environ.get("CI"):
        for report in terminalreporter.stats.get("skipped", ()):
            terminalreporter.write_line(
                f"FAILED (skipped in CI): {report.nodeid}: {report.longrepr}"
            )
