"""A pytest plugin that runs the tests once, and then tries each fault in a forked process."""

import gc
import os
import signal
import sys
import time
from collections import Counter, defaultdict
from collections.abc import Iterator
from pathlib import Path

import pytest
from _pytest.runner import runtestprotocol

from tests.project.mutation.probes import Fault, Probes

CAUGHT = ("caught", "hung")
_NOT_QUICK = {"slow", "go", "root", "tlc", "ipfs_cluster", "long"}
_HANG_FACTOR, _HANG_S = 3, 0.25
"""A test hangs if it needs this many times its usual processor time, plus these seconds."""
_DEADLOCK_S = 10
"""The limit for one test on the wall clock, because a deadlock never reaches the limit of processor time."""


class Trials:
    def __init__(
        self, probes: Probes, limit_s: float, earlier: dict[str, list[str]], *, only_survivors: bool
    ) -> None:
        """``earlier`` has the verdict and the test for each fault of an earlier report."""
        self._probes, self._limit_s = probes, limit_s
        self._earlier, self._only_survivors = earlier, only_survivors
        self._cost_s: dict[pytest.Item, float] = {}
        self._reaching: dict[tuple[int, bool], list[pytest.Item]] = defaultdict(list)
        self._is_sound: dict[pytest.Item, bool] = {}
        """Whether each test passes in a forked process without a fault."""
        self._has_passed = False

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        if session.testsfailed:
            raise session.Interrupted("the tests cannot be collected")
        for test in session.items:
            if _NOT_QUICK.isdisjoint(marker.name for marker in test.iter_markers()):
                self._learn(test)
        gc.freeze()  # Otherwise a fork's garbage collector would copy each page that it scans.
        counts = Counter[str]()
        for fault in self._probes.faults:
            verdict, detail = self._earlier.get(fault.name, ("", ""))
            if not (self._only_survivors and verdict in CAUGHT):
                verdict, detail = self._try(fault, first=detail)
            counts[verdict] += 1
            _say(f"{verdict}\t{fault.line}\t{fault.name}\t{detail}")
        summary = ", ".join(f"{count} {verdict}" for verdict, count in sorted(counts.items()))
        _say(f"{counts.total()} faults: {summary}; {sum(os.times()[:4]):.0f} s of processor time")
        return True

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_protocol(self, item: pytest.Item) -> bool:
        self._has_passed = not any(report.failed for report in runtestprotocol(item, log=False))
        return True

    def _passes(self, test: pytest.Item) -> bool:
        test.ihook.pytest_runtest_protocol(item=test, nextitem=None)
        return self._has_passed

    def _learn(self, test: pytest.Item) -> None:
        self._probes.seen.clear()
        began = time.process_time()
        if not self._passes(test):
            _say(f"left out, because it fails without a fault: {test.nodeid}")
            return
        self._cost_s[test] = time.process_time() - began
        for value in self._probes.seen.copy():
            self._reaching[value].append(test)

    def _try(self, fault: Fault, first: str) -> tuple[str, str]:
        if not self._affected_by(fault):
            return "unreached", "no test gives it another value"
        tests = list(self._choose(fault, first))
        while failure := self._first_failure(tests, {fault.probe: fault.forced}):
            verdict, test = failure
            if test not in self._is_sound:
                self._is_sound[test] = not self._first_failure([test], {})
            if self._is_sound[test]:
                return verdict, test.nodeid
            tests.remove(test)
        return "survived", f"{len(tests)} of {len(self._affected_by(fault))} tests"

    def _affected_by(self, fault: Fault) -> list[pytest.Item]:
        tests = self._reaching[fault.probe, not fault.forced]
        return [test for test in tests if self._is_sound.get(test, True)]

    def _choose(self, fault: Fault, first: str) -> Iterator[pytest.Item]:
        """Yield the nearest and cheapest tests that ``fault`` can affect, up to the time limit.

        A test is near if its file mirrors the fault's, or if it takes a rare branch of the same function.
        """
        nearness = defaultdict[pytest.Item, float](float)
        for other in self._probes.faults:
            if (other.file, other.function) == (fault.file, fault.function):
                for test in (tests := self._affected_by(other)):
                    nearness[test] += 1 / len(tests)

        def rank(test: pytest.Item) -> tuple[bool, bool, float]:
            mirrors = Path(fault.file).stem in test.path.stem
            return test.nodeid != first, not mirrors, self._cost_s[test] / nearness[test]

        left_s = self._limit_s
        for test in sorted(self._affected_by(fault), key=rank):
            yield test
            if (left_s := left_s - self._cost_s[test]) <= 0:
                return

    def _first_failure(
        self, tests: list[pytest.Item], forced: dict[int, bool]
    ) -> tuple[str, pytest.Item] | None:
        """Run ``tests`` in a forked process, which writes one byte for each test that passes."""
        reader, writer = os.pipe()
        if not (child := os.fork()):
            try:
                self._probes.forced = forced
                for test in tests:
                    hang_s = _HANG_FACTOR * self._cost_s[test] + _HANG_S
                    signal.setitimer(signal.ITIMER_PROF, hang_s)
                    signal.alarm(_DEADLOCK_S)
                    if not self._passes(test):
                        break
                    os.write(writer, b".")
            finally:
                os._exit(0)
        os.close(writer)
        with os.fdopen(reader, "rb") as pipe:
            passed = len(pipe.read())
        verdict = "hung" if os.WIFSIGNALED(os.waitpid(child, 0)[1]) else "caught"
        return (verdict, tests[passed]) if passed < len(tests) else None


def _say(line: str) -> None:
    sys.stdout.write(f"{line}\n")
    sys.stdout.flush()
