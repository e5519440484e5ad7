"""Runs a Go or Python test peer as a process, and sends it commands as JSON lines.

The Go peer (``go/peer``) and the Python peer (``python_peer``) take the same flags and commands.
"""

import hashlib
import json
import os
import shutil
import signal
from collections import deque
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, fields, replace
from pathlib import Path
from typing import Any, Final

import trio

from keys.identity import Identity
from raft_over_libp2p.types import Index, LogEntry, LogType, ServerID, Term
from tests.support.paths import PROJECT
from tests.support.processes.launcher import Process, launch
from tests.support.processes.namespaces import Namespace

_READY_TIMEOUT_S: Final = 20.0
"""A Go peer needs 20 ms. A Python peer imports libp2p first, which may take 5 s on a busy machine."""
_COMMAND_TIMEOUT_S: Final = 20.0
_KEPT_LOG_LINES: Final = 200
_MAX_LINE_BYTES: Final = 64 << 20
"""A dump of 20 000 entries is the longest answer."""


class PeerError(Exception):
    """A command failed or got no answer. The message contains the end of the peer's log."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PeerOptions:
    """The command line of a peer. Each field is the flag of the same name. None omits the flag.

    Durations have Go's format (``"300ms"``). The Raft timeouts are shorter than hashicorp/raft's
    defaults, to keep tests short. Only the leader lease is longer, because a leader steps down if a busy
    machine gives it no processor time for that long.
    """

    voters: Sequence[str] = ()
    """IDs of the first voters, in order, including this peer. If empty, the peer waits to be added."""
    mode: str = "raft"
    """``raft``: a plain server that records applied commands. ``cluster``: a consensus component."""
    secret: str | None = None
    security: str | None = None
    never_dial: str | None = None
    """Comma-separated IDs of peers that this peer does not dial, because they dial it."""
    identity: str | None = None
    """Path of an ``identity.json``. Without it, the key is derived from the peer's name."""
    store: str | None = None
    record: bool | None = None
    heartbeat_timeout: str = "800ms"
    election_timeout: str = "800ms"
    leader_lease_timeout: str = "800ms"
    commit_timeout: str = "20ms"
    max_append_entries: int | None = None
    trailing_logs: int | None = None
    snapshot_threshold: int | None = None
    snapshot_interval: str | None = None
    network_timeout: str | None = None
    pre_vote_disabled: bool | None = None
    wait_for_leader_timeout: str | None = None
    commit_retries: int | None = None
    commit_retry_delay: str | None = None
    replace_on_restore: bool | None = None
    """A snapshot replaces a Go peer's pins (mode ``cluster``). IPFS Cluster merges it into them."""
    lose_snapshot_answers: bool | None = None
    """Drop this peer's responses to InstallSnapshot until the command ``lose_no_more`` (mode ``raft``)."""
    trace: str | None = None
    """File for the trace of a Python peer (mode ``raft``)."""
    decodes_after: str | None = None
    """A path. In the mode ``raft``, a Python peer blocks while decoding a snapshot until that file exists."""
    log: str = "warn"

    def flags(self) -> list[str]:
        """Return the flags of all options but ``voters``."""
        names = (option.name for option in fields(self) if option.name != "voters")
        values = ((name, getattr(self, name)) for name in names)
        return [_flag(name, value) for name, value in values if value is not None]


@dataclass(frozen=True, slots=True)
class PeerStatus:
    """The status that a peer reports. ``leader`` is empty if the peer knows no leader."""

    state: str
    term: Term
    leader: str
    last_index: Index
    commit_index: Index
    applied_index: Index
    configuration: list[dict[str, str]]
    connected: list[str]
    dialled: list[str] = field(default_factory=list)
    """Peers to which this peer opened a connection. Only Go peers report them."""


def seed_of(name: str) -> bytes:
    """Return the Ed25519 seed of the peer called ``name``. It is the same in every run."""
    return hashlib.sha256(f"test peer {name}".encode()).digest()


def id_of(name: str) -> ServerID:
    """Return the server ID of the peer called ``name``."""
    return ServerID(str(Identity(seed_of(name)).peer_id))


class PeerProcess:
    """A peer that can be killed and started again with the same folder and port.

    ``nursery`` runs the tasks that read the output of the process. They end after :meth:`kill`, or
    when the nursery is cancelled.
    """

    def __init__(
        self,
        name: str,
        command: Sequence[str],
        folder: Path,
        nursery: trio.Nursery,
        options: PeerOptions,
        *,
        namespace: Namespace | None = None,
        may_fork: bool = True,
    ) -> None:
        self.name = name
        self.options = options
        self.id = id_of(name)
        self.addresses: list[str] = []
        self._command = tuple(command)
        self._namespace = namespace
        self._may_fork = may_fork
        self._folder = folder
        self._nursery = nursery
        self._process: Process | None = None
        self._known: dict[str, str] = {}
        self._next_request = 0
        self._sending = trio.Lock()
        self._answers: dict[int, _Answer] = {}
        self._ready = _Answer()
        self._ended = trio.Event()
        """Set when the output of the process has been read to its end."""
        self._log: deque[str] = deque(maxlen=_KEPT_LOG_LINES)

    @property
    def has_ended(self) -> bool:
        """Whether the process has ended, by itself or by :meth:`kill`."""
        return self._ended.is_set()

    @property
    def address(self) -> str:
        """The first listening multiaddr, with ``/p2p/ID``."""
        return self.addresses[0]

    @property
    def is_running(self) -> bool:
        """Whether the peer was started, and not killed since."""
        return self._process is not None

    async def start(self) -> None:
        """Start the process, and wait until the peer listens.

        After :meth:`kill` or :meth:`quit`, the peer can be started again. It then listens on its
        former port, and dials the peers that :meth:`connect` was called for.

        Raises:
            PeerError: the process ended, or the peer was not ready within 20 s.

        """
        self._ready = _Answer()
        self._ended = trio.Event()
        self._process, pipes = await trio.to_thread.run_sync(self._launch)
        self._stdin, stdout, stderr = map(trio.lowlevel.FdStream, pipes)
        logged = trio.Event()
        self._nursery.start_soon(self._read_log, stderr, logged)
        self._nursery.start_soon(self._read_answers, stdout, logged)
        ready = await self._await(self._ready, "start", _READY_TIMEOUT_S)
        self.id = ServerID(ready["id"])  # differs from id_of(name) if options.identity is set
        self.addresses = list(ready["addrs"])

    def _launch(self) -> tuple[Process, list[int]]:
        """Return the new process, and our ends of its standard streams."""
        (its_in, our_in), (our_out, its_out), (our_log, its_log) = (os.pipe() for _ in range(3))
        with (
            os.fdopen(its_in) as stdin,
            os.fdopen(its_out, "w") as out,
            os.fdopen(its_log, "w") as log,
        ):
            process = launch(
                [*self._command, *self._arguments()], out, log,
                stdin=stdin, cwd=PROJECT, namespace=self._namespace, may_fork=self._may_fork,
            )  # fmt: skip
        return process, [our_in, our_out, our_log]

    def _arguments(self) -> list[str]:
        arguments = [_flag("data", self._folder), *self.options.flags()]
        if self.options.identity is None:
            arguments.append(_flag("seed", seed_of(self.name).hex()))
        if self.addresses:
            arguments.append(_flag("listen", self.address.partition("/p2p/")[0]))
        peers = dict.fromkeys(self.options.voters, "") | self._known
        if peers:
            arguments.append(_flag("peers", ",".join(f"{id_}@{at}" for id_, at in peers.items())))
            arguments.append(_flag("bootstrap", bool(self.options.voters)))
        return arguments

    async def ask(self, cmd: str, timeout_s: float = _COMMAND_TIMEOUT_S, **arguments: Any) -> Any:
        """Send one command and return its result. ``go/peer/commands.go`` lists the commands.

        Raises:
            PeerError: the command failed or timed out, or the process ended.

        """
        self._running()
        stdin = self._stdin
        self._next_request += 1
        number = self._next_request
        answer = self._answers[number] = _Answer()
        line = json.dumps({"id": number, "cmd": cmd, **arguments}).encode() + b"\n"
        try:
            async with self._sending:
                await stdin.send_all(line)
            return await self._await(answer, cmd, timeout_s)
        except (trio.BrokenResourceError, trio.ClosedResourceError) as error:
            raise self._failure(f"{cmd}: it has ended") from error
        finally:
            self._answers.pop(number, None)

    async def status(self) -> PeerStatus:
        return PeerStatus(**await self.ask("status"))

    async def wait(
        self,
        *,
        state: str = "",
        leader: bool = False,
        leader_is_not: str = "",
        applied: int = 0,
        term: int = 0,
        servers: Mapping[ServerID, str] | None = None,
        timeout_s: float = 10.0,
    ) -> PeerStatus:
        """Return the status as soon as all given conditions hold at the same time.

        ``servers`` is the whole latest configuration (suffrage by ID). ``applied`` and ``term`` are
        minimums.
        """
        result = await self.ask(
            "wait",
            timeout_s + 5,
            state=state,
            leader=leader or bool(leader_is_not),
            applied=applied,
            term=term,
            servers=servers,
            timeout_ms=round(timeout_s * 1000),
            **{"not": leader_is_not},
        )
        return PeerStatus(**result)

    def remember(self, peer: ServerID, address: str) -> None:
        """Pass the address of ``peer`` to the process at each start."""
        self._known[peer] = address

    async def connect(self, peer: ServerID, address: str) -> None:
        """Dial ``peer``, and keep its address for restarts."""
        self.remember(peer, address)
        await self.ask("connect", peer=peer, address=address)

    async def apply(self, *data: bytes, extensions: bytes = b"") -> list[Index]:
        """Propose all ``data`` at once, and return the indexes when this peer has applied them.

        Each entry contains ``extensions``, as with hashicorp/raft's ``ApplyLog``.
        """
        result = await self.ask(
            "apply", data=[item.hex() for item in data], extensions=extensions.hex()
        )
        return [Index(index) for index in result["indexes"]]

    async def dump(self, first: int = 0, last: int = 0) -> list[LogEntry]:
        """Return the entries ``first`` to ``last`` (inclusive) of the log store. 0 means no bound."""
        result = await self.ask("dump", first=first, last=last)
        return [
            LogEntry(
                Index(entry["index"]),
                Term(entry["term"]),
                LogType(entry["type"]),
                _from_hex(entry["data"]),
                _from_hex(entry["extensions"]),
                _from_hex(entry["appended_at"]),
            )
            for entry in result["entries"]
        ]

    async def applied(self) -> list[tuple[Index, Term, bytes]]:
        """Return the applied commands, oldest first (mode ``raft``)."""
        result = await self.ask("state")
        return [
            (Index(entry["index"]), Term(entry["term"]), _from_hex(entry["data"]))
            for entry in result["applied"]
        ]

    async def restored(self) -> list[Index]:
        """Return the index of the last command in each snapshot restored since the start."""
        return [Index(index) for index in (await self.ask("state"))["restored"]]

    async def kill(self) -> None:
        """Send SIGKILL, and wait until the process has ended. Does nothing if it does not run."""
        if self._process is None:
            return
        process, stdin, self._process = self._process, self._stdin, None
        process.kill()
        with trio.CancelScope(shield=True):
            await trio.to_thread.run_sync(process.wait)
            await self._ended.wait()
            await stdin.aclose()

    async def wipe(self) -> None:
        """Kill the process and delete its folder. After a restart, the blank peer waits for a leader."""
        await self.kill()
        await trio.to_thread.run_sync(shutil.rmtree, self._folder)
        self.options = replace(self.options, voters=())

    async def quit(self, timeout_s: float = _COMMAND_TIMEOUT_S) -> None:
        """Shut the peer down gracefully, and wait until the process has ended."""
        await self.ask("quit", timeout_s)
        await self.kill()

    def pause(self) -> None:
        """Stop the process (SIGSTOP) until :meth:`resume`. Its connections stay open."""
        self._running().send_signal(signal.SIGSTOP)

    def resume(self) -> None:
        self._running().send_signal(signal.SIGCONT)

    def log(self) -> str:
        """Return the last lines of the peer's log."""
        return "\n".join(self._log)

    def _running(self) -> Process:
        if self._process is None:
            raise PeerError(f"peer {self.name} is not running")
        return self._process

    async def _await(self, answer: _Answer, what: str, timeout_s: float) -> Any:
        with trio.move_on_after(timeout_s) as scope:
            await answer.event.wait()
        if scope.cancelled_caught:
            raise self._failure(f"{what}: no answer within {timeout_s} s")
        if answer.error is not None:
            raise self._failure(f"{what}: {answer.error}")
        return answer.result

    def _failure(self, what: str) -> PeerError:
        log = self.log()
        return PeerError(f"peer {self.name}: {what}" + (f"\nits log:\n{log}" if log else ""))

    async def _read_answers(self, stdout: trio.abc.ReceiveStream, logged: trio.Event) -> None:
        try:
            async with stdout:
                await self._read_lines(stdout)
            await logged.wait()  # the log may contain the reason for the end
        finally:
            for answer in [self._ready, *self._answers.values()]:
                answer.fail("it has ended")
            self._ended.set()

    async def _read_lines(self, stdout: trio.abc.ReceiveStream) -> None:
        buffer = bytearray()
        async for chunk in stdout:
            buffer += chunk
            *lines, rest = buffer.split(b"\n") if b"\n" in chunk else [buffer]
            buffer = bytearray(rest)
            for line in lines:
                self._take(json.loads(line))
            if len(buffer) > _MAX_LINE_BYTES:
                raise self._failure("an answer has no end")

    def _take(self, message: dict[str, Any]) -> None:
        if message.get("event") == "ready":
            self._ready.finish(message)
            return
        answer = self._answers.get(message["id"])
        if answer is None:  # the command has timed out
            return
        if "error" in message:
            answer.fail(message["error"])
        else:
            answer.finish(message["result"])

    async def _read_log(self, stderr: trio.abc.ReceiveStream, logged: trio.Event) -> None:
        async with stderr:
            unfinished = ""
            async for chunk in stderr:
                *lines, unfinished = (unfinished + chunk.decode(errors="replace")).split("\n")
                self._log.extend(lines)
        logged.set()


class _Answer:
    """The result or the error of one command. Only the first one is kept."""

    def __init__(self) -> None:
        self.event = trio.Event()
        self.result: Any = None
        self.error: str | None = None

    def finish(self, result: Any) -> None:
        if not self.event.is_set():
            self.result = result
            self.event.set()

    def fail(self, error: str) -> None:
        if not self.event.is_set():
            self.error = error
            self.event.set()


@asynccontextmanager
async def open_peers() -> AsyncIterator[Callable[..., PeerProcess]]:
    """Yield a constructor of ``PeerProcess`` that needs no nursery. The peers end with the block."""
    made: list[PeerProcess] = []
    async with trio.open_nursery() as nursery:

        def make(
            name: str, command: Sequence[str], folder: Path, options: PeerOptions, **more: Any
        ) -> PeerProcess:
            made.append(PeerProcess(name, command, folder, nursery, options, **more))
            return made[-1]

        try:
            yield make
        finally:
            for peer in made:
                await peer.kill()
            nursery.cancel_scope.cancel()


async def introduce(*peers: PeerProcess) -> None:
    """Connect all pairs of ``peers``. Each peer keeps the addresses for restarts."""
    for peer in peers:
        for other in peers:
            if other is not peer:
                await peer.connect(other.id, other.address)


def _flag(name: str, value: object) -> str:
    text = str(value).lower() if isinstance(value, bool) else str(value)
    return f"--{name.replace('_', '-')}={text}"


def _from_hex(text: str | None) -> bytes:
    """Decode nil as empty, because BoltDB returns an empty payload as nil."""
    return bytes.fromhex(text or "")
