"""Clusters of real daemons: ``raft-node`` or ``ipfs-cluster-service``."""

import hashlib
import json
import re
import signal
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any, ClassVar, Final

import httpx

from benchmarks.http_calls import call, port_of
from benchmarks.http_load import send_pins
from benchmarks.results import OURS
from benchmarks.usage import processor_s
from benchmarks.validity import SETTLE_S, InvalidRun, State, check_states
from tests.support.processes.daemons import Daemon
from tests.support.processes.go_build import build_cluster_daemon
from tests.support.processes.python_peer.load_meter import Figures, LoadMeter
from tests.support.waiting import until

_START_S: Final = 180.0
_POLL_S: Final = 0.02


class DaemonCluster(ABC):
    """Starts daemons, sends them pins, and checks their pinsets. ``made_peers`` stops them."""

    name: ClassVar[str]
    _STOP: ClassVar[signal.Signals]

    def __init__(self, daemons: Sequence[Daemon], patience_s: float = _START_S) -> None:
        self.daemons = list(daemons)
        self.patience_s = patience_s
        """The limit of each wait."""
        self.pins = 0
        """The number of pins that every daemon must have."""
        self._leader: Daemon | None = None
        self._ended_processor_s = 0.0

    def add(self, daemon: Daemon) -> None:
        """Launch ``daemon``, and count it among the running ones."""
        self.launch(daemon)
        self.daemons.append(daemon)

    def join(self, daemon: Daemon) -> None:
        """Launch the empty ``daemon``, which asks the leader to add it."""
        daemon.program = tuple(self._program())
        daemon.set_join(self.known_leader)
        self.add(daemon)
        daemon.arguments = ()

    def remove(self, daemon: Daemon) -> None:
        """End the process of ``daemon``. It stays a member."""
        self._ended_processor_s += processor_s(daemon)
        self.daemons.remove(daemon)
        if daemon.process is not None:
            daemon.process.send_signal(self._STOP)
            daemon.process.wait()

    def processor_s(self) -> float:
        """Return the processor time of all daemons so far."""
        return self._ended_processor_s + sum(map(processor_s, self.daemons))

    def launch(self, daemon: Daemon) -> None:
        """Start the process of ``daemon`` without waiting for it."""
        daemon.program, daemon.may_fork = tuple(self._program()), False
        daemon.start()

    def start(self) -> None:
        for daemon in self.daemons:
            self.launch(daemon)
        self.wait_until_ready()

    def wait_until_ready(self) -> None:
        for daemon in self.daemons:
            self.wait_until(daemon, self.is_ready)

    def wait_until(
        self, daemon: Daemon, holds: Callable[[Daemon], object], pause_s: float = _POLL_S
    ) -> None:
        def look() -> object:
            if daemon.process is None or daemon.process.poll() is not None:
                raise InvalidRun(f"{self.name}: a daemon has ended: {daemon.said()[-400:]}")
            with suppress(httpx.TransportError, InvalidRun):
                return holds(daemon)
            return False

        try:
            until(look, within_s=self.patience_s, every_s=pause_s)
        except AssertionError as error:
            raise InvalidRun(
                f"{self.name}: a daemon is not ready: {daemon.said()[-400:]}"
            ) from error

    def leader(self) -> Daemon:
        leaders = [daemon for daemon in self.daemons if self._is_leader(daemon)]
        if len(leaders) != 1:
            raise InvalidRun(f"{self.name}: the cluster lost its leader")
        return leaders[0]

    def wait_for_leader(self) -> Daemon:
        self.wait_until(self.daemons[0], lambda _: self.leader())
        self._leader = self.leader()
        return self._leader

    @property
    def known_leader(self) -> Daemon:
        """The result of the last :meth:`wait_for_leader`. Reading it adds no time to a measurement."""
        return self._leader or self.wait_for_leader()

    def follower(self) -> Daemon:
        return next(daemon for daemon in self.daemons if not self._is_leader(daemon))

    def load(self, daemon: Daemon, connections: int, meter: LoadMeter) -> Figures:
        """Send pins to ``daemon``."""
        try:
            figures = send_pins(port_of(daemon.url), connections, meter)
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
    def term(self) -> int:
        """Return the highest term of the daemons."""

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
    _STOP = signal.SIGKILL

    def term(self) -> int:
        return max((self._status(daemon)["term"] for daemon in self.daemons), default=0)

    def _status(self, daemon: Daemon) -> dict[str, Any]:
        return dict(json.loads(call(port_of(daemon.url), "GET /raft/status")))

    def is_ready(self, daemon: Daemon) -> bool:
        status = self._status(daemon)
        return bool(status["leader"] and status["applied_index"]) and status["pins"] >= self.pins

    def _program(self) -> Sequence[str]:
        return Daemon.program

    def _is_leader(self, daemon: Daemon) -> bool:
        return bool(self._status(daemon)["role"] == "Leader")

    def _state(self, daemon: Daemon) -> State:
        with daemon.http() as http:
            status = http.get("/raft/status?digest=true", timeout=_START_S).json()
        return State(status["pins"], status["digest"])


class GoDaemons(DaemonCluster):
    name = "Go"
    _STOP = signal.SIGTERM  # A killed Go peer may panic when it replays its log.

    def launch(self, daemon: Daemon) -> None:
        # With the default, a Go peer gives up while it installs a large snapshot.
        daemon.environment["CLUSTER_RAFT_WAITFORLEADERTIMEOUT"] = "10m"
        super().launch(daemon)

    def term(self) -> int:
        logs = "".join(daemon.said() for daemon in self.daemons)
        return max(map(int, re.findall(r"election won: term=(\d+)", logs)), default=0)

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


CLUSTERS: Final[dict[str, type[DaemonCluster]]] = {
    PythonDaemons.name: PythonDaemons,
    GoDaemons.name: GoDaemons,
}
