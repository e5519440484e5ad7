"""The loads of a pin's whole life: uploading, pinning, fetching, reading, healing, moving and removing."""

import json
import os
import subprocess
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from time import perf_counter
from typing import Final, NamedTuple, TypeAlias

from benchmarks.content_cluster import CALLS, RAFT_NODE, ContentCluster
from benchmarks.holders import Holder, on_each, wait_for_pins
from benchmarks.http_calls import FORM, call, form_of_tree, port_of
from benchmarks.http_load import random_cid, send_each
from benchmarks.plan import Plan
from benchmarks.results import OURS, Metric, Results
from benchmarks.steps import Steps, wait_until_idle
from benchmarks.validity import InvalidRun
from tests.support.processes.daemons import Daemon
from tests.support.processes.go_build import build_cluster_ctl, build_ipfs

_FOLDER: Final = "site"
_LARGE_FILE: Final = "file"
_CLIENTS: Final = 32
_FILE_BYTES: Final = 4000
_FILES_PER_SUBFOLDER: Final = 100
_FILES_PER_CHANGE: Final = 100
"""A second version changes one of so many files."""
_REMEMBERED_AFTER_S: Final = 2.1
"""``add --skip-unchanged`` does not remember a younger file."""
_PIN_BYTES: Final = 200
_CHUNK_BYTES: Final = 256 * 1024
_LIVE_PER_DEAD: Final = 4
_STATUS_PAUSE_S: Final = 0.005
_LIMIT_S: Final = 300.0
"""For a load of the usual size. A stalled pin begins again after two minutes, and must be timed."""
IDLE_LOADS: Final = 7.5
"""In multiples of ``Plan.seconds``. That is 15 s, the interval of the metrics."""

_Tree: TypeAlias = Mapping[str, bytes | None]
"""The content of each file in an upload, by its path. A folder has the value None."""


class _Upload(NamedTuple):
    root: str
    tree: _Tree


class Prepared(NamedTuple):
    """A load whose data is ready. Both functions raise ``InvalidRun`` if the result is wrong."""

    run: Callable[[], float]
    """Returns the seconds from the first request until the content is held, or gone."""
    check: Callable[[], None] = lambda: None


@dataclass(frozen=True, slots=True)
class Load:
    """A row of a table."""

    title: str
    """Has a field for the size."""
    size: int
    prepare: Callable[[Loads, int], Prepared]

    def metric(self, plan: Plan) -> Metric:
        return Metric(self.title.format(plan.size(self.size)), "s")


class Loads:
    """Prepares and measures loads on one cluster. Requests go to the leader, unless stated."""

    def __init__(
        self,
        cluster: ContentCluster,
        plan: Plan,
        results: Results,
        series: str = "",
        *,
        waits_for_statuses: bool = False,
    ) -> None:
        """``series`` replaces the name of the contender in ``results``.

        With ``waits_for_statuses``, content is held only when the peers report it as pinned.
        A Kubo may list a pin before its peer has made the blocks durable.
        """
        self._cluster = cluster
        self._plan = plan
        self._results = results
        self._series = series or cluster.daemons.name
        self._holders = cluster.holders
        self._port = port_of(cluster.peers[0].url)
        self._is_ours = cluster.daemons.name == OURS
        self.steps = Steps(cluster.daemons, results, self._series, {CALLS: cluster.calls_to_kubo})
        self._limit_s = _LIMIT_S * max(1, plan.content_percent / 100)
        self._removable: list[str] = []
        """The pins of earlier loads. A later load takes these first, which shortens its preparation."""
        self._uploaded: dict[str, _Upload] = {}
        """The latest folder and the latest large file that were uploaded for all members, by their names."""
        self._waits_for_statuses = waits_for_statuses

    def measure(self, load: Load, stuck_after_s: float = 0) -> float | None:
        """Run ``load``, and return its time. None if it failed, or made no pin in ``stuck_after_s``."""
        metric, usual_limit_s = load.metric(self._plan), self._limit_s
        try:
            run, check = load.prepare(self, self._plan.size(load.size))
        except InvalidRun as error:
            self._results.fail(metric, self._series, str(error))
            print(f"  {self._series}, {metric.name}: FAILED in the preparation: {error}")
            return None
        wait_until_idle(self._cluster.daemons)
        self._limit_s = stuck_after_s or usual_limit_s
        took_s = self.steps.run(
            metric, run, with_writes=False, check=check, may_stick=bool(stuck_after_s)
        )
        self._limit_s = usual_limit_s
        return took_s

    def measure_idle(self, seconds: float) -> None:
        """Record what all peers together cost while no client sends a request."""
        counters = {
            ("processor time", "s per minute"): self._cluster.daemons.processor_s,
            (CALLS, "per second"): self._cluster.calls_to_kubo,
        }
        before = [count() for count in counters.values()]
        time.sleep(seconds)
        for ((name, unit), count), old, period_s in zip(
            counters.items(), before, (60, 1), strict=True
        ):
            metric = Metric(f"idle: {name}", unit)
            self._results.add(metric, self._series, (count() - old) * period_s / seconds)

    def dead_pins(self, count: int, clients: int, peer: int = 0) -> Prepared:
        """Pin CIDs that nobody provides. The load ends with the last answer."""
        cids, port = _unknown_cids(count), port_of(self._cluster.peers[peer].url)

        def pin() -> float:
            began = perf_counter()
            self._change("POST", cids, clients=clients, port=port)
            return perf_counter() - began

        return Prepared(pin, lambda: self._write(f"GET /allocations/{cids[0]}"))

    def among_dead(self, count: int) -> Prepared:
        """Pin blocks that each Kubo has already, with a dead pin before every fourth."""
        files, mixed = store_files(count, self._holders), list[str]()
        for number, cid in enumerate(files):
            mixed += [*_unknown_cids(number % _LIVE_PER_DEAD == 0), cid]

        def pin() -> Iterable[str]:
            self._change("POST", mixed)
            return files

        return self._until_held(pin, files, self._holders)

    def statuses(self, count: int) -> Prepared:
        """Ask for the statuses of pins, one after another. Each member must report its copy."""
        if (lacking := count - len(self._removable)) > 0:
            self.pins(lacking).run()
        answers: list[bytes] = []

        def ask() -> float:
            began = perf_counter()
            answers.extend(call(self._port, f"GET /pins/{cid}") for cid in self._removable[:count])
            return perf_counter() - began

        def check() -> None:
            for answer in answers:
                if answer.count(b'"status":"pinned"') != len(self._holders):
                    raise InvalidRun(f"a status lacks a copy: {answer[:400]!r}")

        return Prepared(ask, check)

    def pins(self, count: int, clients: int = _CLIENTS) -> Prepared:
        """Pin blocks that each Kubo has already."""
        if self._cluster.has_stand_ins:
            files = dict.fromkeys(_unknown_cids(count), b"")
        else:
            files = store_files(count, self._holders)

        def pin() -> Iterable[str]:
            self._change("POST", files, clients=clients)
            self._removable += files
            return files

        return self._until_held(pin, files, self._holders)

    def fetch(self, count: int) -> Prepared:
        """Pin blocks that only the leader's Kubo has, for the two other peers."""
        files = store_files(count, self._holders[:1])
        return self._until_held(partial(self._pin_on_followers, files), files, self._holders[1:])

    def fetch_for_all(self, count: int) -> Prepared:
        """Pin blocks that only the leader's Kubo has, for all peers."""
        files = store_files(count, self._holders[:1])
        return self._until_held(partial(self._change, "POST", files), files, self._holders)

    def removal(self, count: int) -> Prepared:
        """Remove pins that each Kubo holds. Go has no request for a list, so it gets many clients."""
        if (lacking := count - len(self._removable)) > 0:
            self.pins(lacking).run()
        cids, self._removable = self._removable[:count], self._removable[count:]

        def remove() -> Iterable[str]:
            if not self._is_ours:
                return self._change("DELETE", cids)
            self._command("pin", "rm", "-", stdin="\n".join(cids))
            return cids

        def check() -> None:
            on_each(self._holders, lambda holder: holder.check_gone(cids))

        return Prepared(partial(self._time, remove, self._holders, pinned=False), check)

    def drain(self, count: int) -> Prepared:
        """Move the pins of the last peer to the leader. Go does that only when it removes the peer."""
        files = store_files(count, self._holders[1:])
        self._time(partial(self._pin_on_followers, files), self._holders[1:])
        leaving = self._cluster.peers[-1]
        if not self._is_ours:  # A removed Go peer ends, so it cannot be measured.
            self._cluster.daemons.daemons.remove(leaving)

        def move() -> Iterable[str]:
            if self._is_ours:
                self._command("peers", "drain", leaving.peer_id)
            else:
                call(self._port, f"DELETE /peers/{leaving.peer_id}", limit_s=self._limit_s)
            return files

        return self._until_held(move, files, self._holders[:-1])

    def uploads(
        self, count: int, size_bytes: int = 10_000, clients: int = 1, copies: int = 0
    ) -> Prepared:
        """Upload each file in a request of its own. A client of Go then waits for ``copies``."""
        trees = [{str(n): os.urandom(size_bytes)} for n in range(count)]
        return self._upload(trees, clients, copies)

    def large_upload(self, size_mb: int) -> Prepared:
        return self._upload([file_of(size_mb)])

    def files(self, count: int) -> Prepared:
        """Upload files without a folder. Go pins one root for each request, so it gets one for each."""
        if not self._is_ours:
            return self.uploads(count, _FILE_BYTES)
        return self._upload([{str(n): os.urandom(_FILE_BYTES) for n in range(count)}])

    def folder(self, count: int) -> Prepared:
        """Upload one folder, which has ``count`` files in its subfolders."""
        return self._upload([folder_of(count, _FILES_PER_SUBFOLDER)])

    def second_version(self, count: int) -> Prepared:
        """Upload a folder that all members hold again, with new content in 1 % of its files."""
        return self._upload([next_version(self._held_folder(count).tree)])

    def large_version(self, size_mb: int) -> Prepared:
        """Add a folder of 100 files again with each program's command, after one file has changed."""
        tree = folder_of(
            _FILES_PER_CHANGE, _FILES_PER_SUBFOLDER, size_mb * 10**6 // _FILES_PER_CHANGE
        )
        peer, files = self._cluster.peers[0], dict[str, bytes]()
        place = peer.folder.with_name("versions")
        if self._is_ours:
            cache = f"XDG_CACHE_HOME={place / 'cache'}"
            command = ["env", cache, RAFT_NODE, "--host", peer.url, "add", "--skip-unchanged"]
        else:
            command = [
                str(build_cluster_ctl()),
                "--host",
                f"/ip4/127.0.0.1/tcp/{self._port}",
                "add",
            ]

        def save(version: _Tree, older: _Tree) -> None:
            for path, file in version.items():
                if file is None:
                    (place / path).mkdir(parents=True, exist_ok=True)
                elif file is not older.get(path):
                    (place / path).write_bytes(file)

        def add(version: _Tree) -> Iterable[str]:
            root = self._output(*command, "-r", "-Q", str(place / _FOLDER)).strip()
            files.clear()
            files.update(_files(root, version))
            return [root]

        save(tree, {})
        time.sleep(_REMEMBERED_AFTER_S)
        self._time(partial(add, tree), self._holders)
        save(second := next_version(tree), tree)
        return self._until_held(partial(add, second), files, self._holders)

    def folder_apart(self, count: int) -> Prepared:
        """Upload a folder, and check that no Kubo could fetch it from another."""
        return self._apart(self.folder(count))

    def fetch_apart(self, count: int) -> Prepared:
        return self._apart(self.fetch_for_all(count))

    def _apart(self, load: Prepared) -> Prepared:
        def check() -> None:
            if any(on_each(self._holders, Holder.connections)):
                raise InvalidRun("the Kubos are connected to each other")
            load.check()

        return Prepared(load.run, check)

    def get(self, tree: _Tree) -> Prepared:
        """Save content at the member that does not hold it. A user of Go asks that member's Kubo."""
        return self._get(self._upload_for_two(tree), tree)

    def get_held_folder(self, count: int) -> Prepared:
        """Save a folder at a member that holds it, and that did not get the upload."""
        return self._get(*self._held_folder(count))

    def get_held_file(self, size_mb: int) -> Prepared:
        """Save a large file at a member that holds it, and that did not get the upload."""
        return self._get(*self._held(_LARGE_FILE, partial(self.large_upload, size_mb)))

    def _held_folder(self, count: int) -> _Upload:
        return self._held(_FOLDER, partial(self.folder, count))

    def _held(self, name: str, upload: Callable[[], Prepared]) -> _Upload:
        """Return what an earlier load has uploaded as ``name``. Without one, run ``upload`` first."""
        if name not in self._uploaded:
            upload().run()
        return self._uploaded[name]

    def _get(self, root: str, tree: _Tree) -> Prepared:
        """Save ``root`` at the last member, on that member's disk."""
        peer = self._cluster.peers[-1]
        target = peer.folder.resolve().with_name(root)
        if self._is_ours:
            program = [RAFT_NODE, "--host", peer.url]
        else:
            program = [str(build_ipfs()), "--api", self._cluster.kubos[-1].api_multiaddr]

        def check() -> None:
            saved = {
                path: path.read_bytes() for path in [target, *target.rglob("*")] if path.is_file()
            }
            if saved != {target.parent / path: file for path, file in _files(root, tree).items()}:
                raise InvalidRun(f"`get` saved other content for {root}")

        return Prepared(partial(self._run, *program, "get", root, "-o", str(target)), check)

    def healing(self, size_mb: int) -> Prepared:
        """Restore the chunks that a holder's disk has lost. Go does not heal, so its Kubo is asked."""
        blocks = partial(self._cluster.kubos[1].folder.glob, "blocks/*/*.data")
        before, tree = set(blocks()), file_of(size_mb)
        root = self._upload_for_two(tree)
        lost = [path for path in set(blocks()) - before if path.stat().st_size >= _CHUNK_BYTES]
        if len(lost) != size_mb * 10**6 // _CHUNK_BYTES:
            raise InvalidRun(f"the file of {size_mb} MB has {len(lost)} whole chunks")
        for path in lost:
            path.unlink()

        def heal() -> float:
            began = perf_counter()
            if self._is_ours:
                self._command("pin", "verify", root)
            else:
                self._holders[1].fetch(root)
            while not all(path.exists() for path in lost):
                if perf_counter() - began > self._limit_s:
                    raise InvalidRun(f"chunks of {root} are still lost after {self._limit_s:g} s")
                time.sleep(0.01)
            return perf_counter() - began

        return Prepared(heal, lambda: self._holders[1].check_held(_files(root, tree)))

    def _upload_for_two(self, tree: _Tree) -> str:
        """Return the root of ``tree`` when the leader and the first follower hold it."""
        request = f"POST /add?stream-channels=false&{_allocation(self._cluster.peers[:2])}"
        root = str(json.loads(self._write(request, form_of_tree(tree)))[-1]["cid"])
        self._time(lambda: [root], self._holders[:2])
        return root

    def _upload(self, trees: Sequence[_Tree], clients: int = 1, copies: int = 0) -> Prepared:
        """Send a request for each tree. The names at the top of all trees must differ."""
        forms, files = [form_of_tree(tree) for tree in trees], dict[str, bytes]()

        def send(form: bytes) -> list[dict[str, str]]:
            answer = list(json.loads(self._write("POST /add?stream-channels=false", form)))
            if copies and not self._is_ours:  # Our answer already means that two peers hold it.
                self._wait_for_copies(answer[-1]["cid"], copies)
            return answer

        def upload() -> Iterable[str]:
            answers = _each(send, forms, clients)
            cids = {added["name"]: added["cid"] for answer in answers for added in answer}
            roots = []
            for path, file in (entry for tree in trees for entry in tree.items()):
                top, slash, rest = path.partition("/")
                if top not in cids:
                    raise InvalidRun(f"the answer to an upload has no CID for {top}")
                if not slash:
                    roots.append(cids[top])
                if file is not None:
                    files[cids[top] + slash + rest] = file
            for name in cids.keys() & {_FOLDER, _LARGE_FILE}:  # These are uploaded alone.
                self._uploaded[name] = _Upload(cids[name], trees[0])
            return roots

        return self._until_held(upload, files, self._holders)

    def _copies(self, cid: str) -> int:
        return call(self._port, f"GET /pins/{cid}").count(b'"status":"pinned"')

    def _wait_for_copies(self, cid: str, copies: int) -> None:
        give_up_at = perf_counter() + self._limit_s
        while self._copies(cid) < copies:
            if perf_counter() > give_up_at:
                raise InvalidRun(f"{cid} lacks its {copies} copies after {self._limit_s:g} s")
            time.sleep(_STATUS_PAUSE_S)

    def _until_held(
        self,
        send: Callable[[], Iterable[str]],
        files: Mapping[str, bytes],
        holders: Sequence[Holder],
    ) -> Prepared:
        def check() -> None:
            if not self._cluster.has_stand_ins:  # A stand-in has no content.
                on_each(holders, lambda holder: holder.check_held(files))

        return Prepared(partial(self._time, send, holders), check)

    def _time(
        self, send: Callable[[], Iterable[str]], holders: Sequence[Holder], *, pinned: bool = True
    ) -> float:
        """Call ``send``, and wait for the pins that it returns."""
        began = perf_counter()
        cids = list(send())
        took_s = wait_for_pins(holders, cids, pinned=pinned, began=began, limit_s=self._limit_s)
        if pinned and self._waits_for_statuses:
            return self._wait_for_statuses(cids, len(holders)) - began
        return took_s

    def _wait_for_statuses(self, cids: Sequence[str], copies: int) -> float:
        """Return when the last copy was reported. The answers that only confirm this add no time."""
        self._wait_for_copies(cids[-1], copies)
        reported_at = perf_counter()
        for cid in reversed(cids[:-1]):
            if self._copies(cid) < copies:
                self._wait_for_copies(cid, copies)
                reported_at = perf_counter()
        return reported_at

    def _pin_on_followers(self, cids: Iterable[str]) -> Iterable[str]:
        return self._change("POST", cids, f"?{_allocation(self._cluster.peers[1:])}")

    def _change(
        self,
        method: str,
        cids: Iterable[str],
        query: str = "",
        clients: int = _CLIENTS,
        port: int = 0,
    ) -> Iterable[str]:
        requests = (f"{method} /pins/{cid}{query}".encode() for cid in cids)
        times = send_each(port or self._port, clients, requests)
        self.steps.writes.took_s += [answered - sent for sent, answered in times]
        return cids

    def _write(self, request: str, form: bytes | None = None) -> bytes:
        headers = FORM if form else None
        send = partial(call, self._port, request, form, headers, limit_s=self._limit_s)
        return self.steps.writes.timed(send)

    def _command(self, *arguments: str, stdin: str = "") -> None:
        self._run(RAFT_NODE, "--host", self._cluster.peers[0].url, *arguments, stdin=stdin)

    def _run(self, *command: str, stdin: str = "") -> float:
        began = perf_counter()
        self._output(*command, stdin=stdin)
        return perf_counter() - began

    def _output(self, *command: str, stdin: str = "") -> str:
        try:
            return subprocess.run(
                command,
                input=stdin,
                text=True,
                capture_output=True,
                timeout=self._limit_s,
                check=True,
            ).stdout
        except (subprocess.CalledProcessError, subprocess.TimeoutExpired) as error:
            raise InvalidRun(f"{error} {(error.stderr or '')[-400:]!r}") from error


def file_of(size_mb: int) -> _Tree:
    return {_LARGE_FILE: os.urandom(size_mb * 10**6)}


def folder_of(files: int, per_subfolder: int, size_bytes: int = _FILE_BYTES) -> _Tree:
    entries: dict[str, bytes | None] = {_FOLDER: None}
    for number in range(files):
        subfolder = f"{_FOLDER}/{number // per_subfolder}"
        entries |= {subfolder: None, f"{subfolder}/{number}": os.urandom(size_bytes)}
    return entries


def next_version(tree: _Tree) -> _Tree:
    """Return ``tree`` with new content in 1 % of its files. The changes are spread evenly."""
    files = [(path, file) for path, file in tree.items() if file is not None]
    return {**tree, **{path: os.urandom(len(file)) for path, file in files[::_FILES_PER_CHANGE]}}


def _files(root: str, tree: _Tree) -> dict[str, bytes]:
    """Return the files of ``tree`` by their paths in IPFS. ``root`` is the CID of its only top."""
    top = next(iter(tree))
    return {root + path.removeprefix(top): file for path, file in tree.items() if file is not None}


def _allocation(peers: Sequence[Daemon]) -> str:
    return f"replication={len(peers)}&user-allocations={','.join(peer.peer_id for peer in peers)}"


def _unknown_cids(count: int) -> list[str]:
    return [random_cid().decode() for _ in range(count)]


def store_files(count: int, holders: Sequence[Holder]) -> dict[str, bytes]:
    """Give all ``holders`` the same new files of one block, and return the files by their CIDs."""
    files = [os.urandom(_PIN_BYTES) for _ in range(count)]
    return on_each(holders, lambda holder: holder.store(files))[0]


def _each[T, U](send: Callable[[T], U], items: Iterable[T], clients: int) -> list[U]:
    with ThreadPoolExecutor(clients) as threads:
        return list(threads.map(send, items))
