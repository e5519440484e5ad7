"""Clusters of real daemons: ``raft-node`` or ``ipfs-cluster-service``."""

from __future__ import annotations

import hashlib
import re
import shutil
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import ClassVar, Final

import httpx

from benchmarks.http_load import send_pins
from benchmarks.results import OURS
from benchmarks.validity import SETTLE_S, InvalidRun, State, check_states
from tests.interop.go_build import build_cluster_daemon
from tests.interop.python_peer.load_meter import Figures, LoadMeter
from tests.system.daemons import Daemon

_LAUNCHER: Final = ("setpriv", "--pdeathsig", "KILL", "--") if shutil.which("setpriv") else ()
"""Ends a daemon even if the benchmark is killed."""
_START_S: Final = 180.0
_POLL_S: Final = 0.05


class DaemonCluster(ABC):
    """Starts daemons, sends them pins, and checks their pinsets. ``made_peers`` stops them."""

    name: ClassVar[str]

    def __init__(self, daemons: Sequence[Daemon], pins: int = 0) -> None:
        self.daemons = list(daemons)
        self.pins = pins
        """The number of pins that every daemon must have."""

    def launch(self, daemon: Daemon) -> None:
        """Start the process of ``daemon`` without waiting for it."""
        daemon.program = (*_LAUNCHER, *self._program())
        daemon.start()

    def start(self) -> None:
        for daemon in self.daemons:
            self.launch(daemon)
        self.wait_until_ready()

    def wait_until_ready(self) -> None:
        for daemon in self.daemons:
            self.wait_until(daemon, self.is_ready)

    def wait_until(self, daemon: Daemon, holds: Callable[[Daemon], object]) -> None:
        deadline = time.monotonic() + _START_S
        while time.monotonic() < deadline and daemon.process and daemon.process.poll() is None:
            with suppress(httpx.TransportError):
                if holds(daemon):
                    return
            time.sleep(_POLL_S)
        raise InvalidRun(f"{self.name}: a daemon ended or is not ready: {daemon.said()[-400:]}")

    def leader(self) -> Daemon:
        leaders = [daemon for daemon in self.daemons if self._is_leader(daemon)]
        if len(leaders) != 1:
            raise InvalidRun(f"{self.name}: the cluster lost its leader")
        return leaders[0]

    def follower(self) -> Daemon:
        return next(daemon for daemon in self.daemons if not self._is_leader(daemon))

    def load(self, daemon: Daemon, connections: int, meter: LoadMeter) -> Figures:
        """Send pins to ``daemon``."""
        try:
            figures = send_pins(int(daemon.url.rpartition(":")[2]), connections, meter)
        except InvalidRun as error:
            raise InvalidRun(f"{self.name}, {connections} connections: {error}") from error
        self.pins += figures["commits"]
        return figures

    def check(self) -> None:
        """Raise ``InvalidRun`` unless all daemons get the same pinset, with the expected size."""
        with ThreadPoolExecutor() as threads:
            check_states(self.name, list(threads.map(self._final_state, self.daemons)), self.pins)

    def _final_state(self, daemon: Daemon) -> State:
        deadline = time.monotonic() + SETTLE_S
        while (state := self._state(daemon)).writes < self.pins and time.monotonic() < deadline:
            time.sleep(_POLL_S)
        return state

    @abstractmethod
    def is_ready(self, daemon: Daemon) -> bool: ...

    @abstractmethod
    def _program(self) -> Sequence[str]: ...

    @abstractmethod
    def _is_leader(self, daemon: Daemon) -> bool: ...

    @abstractmethod
    def _state(self, daemon: Daemon) -> State: ...


class PythonDaemons(DaemonCluster):
    name = OURS

    def is_ready(self, daemon: Daemon) -> bool:
        status = daemon.status()
        return bool(status["leader"] and status["applied_index"]) and status["pins"] >= self.pins

    def _program(self) -> Sequence[str]:
        return Daemon.program

    def _is_leader(self, daemon: Daemon) -> bool:
        return bool(daemon.status()["role"] == "Leader")

    def _state(self, daemon: Daemon) -> State:
        with daemon.http() as http:
            status = http.get("/raft/status?digest=true", timeout=_START_S).json()
        return State(status["pins"], status["digest"])


class GoDaemons(DaemonCluster):
    name = "Go"

    def is_ready(self, daemon: Daemon) -> bool:
        with daemon.http() as http:  # A daemon sends its first ping when it is ready.
            return daemon.peer_id in http.get("/monitor/metrics/ping").text

    def _program(self) -> Sequence[str]:
        # By default, Go logs three lines for each pin. Only Raft's log shows which daemon leads.
        return (str(build_cluster_daemon()), "--loglevel", "error,raftlib:info")

    def _is_leader(self, daemon: Daemon) -> bool:
        return re.findall(r"entering (\w+) state", daemon.said())[-1:] == ["leader"]

    def _state(self, daemon: Daemon) -> State:
        with daemon.http() as http:
            pins = sorted(http.get("/allocations").raise_for_status().content.splitlines())
        return State(len(pins), hashlib.sha256(b"".join(pins)).hexdigest())
