"""The loads of a pin's whole life: uploading, pinning, fetching, moving and removing."""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from time import perf_counter
from typing import Final, NamedTuple, TypeVar

from benchmarks.content_cluster import RAFT_NODE, ContentCluster
from benchmarks.holders import Holder, on_each, wait_for_pins
from benchmarks.http_calls import FORM, call, form_of_tree, port_of
from benchmarks.results import OURS
from benchmarks.steps import Steps
from benchmarks.validity import InvalidRun

_CLIENTS: Final = 32
_FILES_PER_FOLDER: Final = 100
_FILE_BYTES: Final = 4000
_PIN_BYTES: Final = 200

T = TypeVar("T")
U = TypeVar("U")


class Prepared(NamedTuple):
    """A load whose data is ready. Both functions raise ``InvalidRun`` if the result is wrong."""

    run: Callable[[], float]
    """Returns the seconds from the first request until the content is held, or gone."""
    check: Callable[[], None]


class Loads:
    """Prepares loads for one cluster. All requests go to the leader."""

    def __init__(self, cluster: ContentCluster, steps: Steps, limit_s: float) -> None:
        self._cluster = cluster
        self._holders = cluster.holders
        self._port = port_of(cluster.peers[0].url)
        self._is_ours = cluster.daemons.name == OURS
        self._steps = steps
        self._limit_s = limit_s
        self._removable: list[str] = []
        """The pins of earlier loads. A removal takes these first, which shortens its preparation."""

    def pins(self, count: int, clients: int = _CLIENTS) -> Prepared:
        """Pin blocks that each Kubo has already."""
        files = _store(count, self._holders)

        def pin() -> Iterable[str]:
            self._change("POST", files, clients=clients)
            self._removable += files
            return files

        return self._until_held(pin, files, self._holders)

    def fetch(self, count: int) -> Prepared:
        """Pin blocks that only the leader's Kubo has, for the two other peers."""
        files = _store(count, self._holders[:1])
        return self._until_held(partial(self._pin_on_followers, files), files, self._holders[1:])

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
        files = _store(count, self._holders[1:])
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

    def uploads(self, count: int, size_bytes: int, clients: int = 1) -> Prepared:
        """Upload each file in a request of its own."""
        return self._upload([{str(n): os.urandom(size_bytes)} for n in range(count)], clients)

    def files(self, count: int) -> Prepared:
        """Upload files without a folder. Go pins one root for each request, so it gets one for each."""
        if not self._is_ours:
            return self.uploads(count, _FILE_BYTES)
        return self._upload([{str(n): os.urandom(_FILE_BYTES) for n in range(count)}])

    def folder(self, count: int) -> Prepared:
        """Upload one folder, which has ``count`` files in its subfolders."""
        entries: dict[str, bytes | None] = {"site": None}
        for number in range(count):
            subfolder = f"site/{number // _FILES_PER_FOLDER}"
            entries |= {subfolder: None, f"{subfolder}/{number}": os.urandom(_FILE_BYTES)}
        return self._upload([entries])

    def folder_apart(self, count: int) -> Prepared:
        """Upload a folder, and check that no Kubo could fetch it from another."""
        folder = self.folder(count)

        def check() -> None:
            if any(on_each(self._holders, Holder.is_connected)):
                raise InvalidRun("the Kubo daemons are connected to each other")
            folder.check()

        return Prepared(folder.run, check)

    def _upload(self, trees: Sequence[Mapping[str, bytes | None]], clients: int = 1) -> Prepared:
        """Send a request for each tree. The names at the top of all trees must differ."""
        forms, files = [form_of_tree(tree) for tree in trees], dict[str, bytes]()

        def upload() -> Iterable[str]:
            send = partial(self._write, "POST /add?stream-channels=false")
            answers = map(json.loads, _each(send, forms, clients))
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
            return roots

        return self._until_held(upload, files, self._holders)

    def _until_held(
        self,
        send: Callable[[], Iterable[str]],
        files: Mapping[str, bytes],
        holders: Sequence[Holder],
    ) -> Prepared:
        def check() -> None:
            on_each(holders, lambda holder: holder.check_held(files))

        return Prepared(partial(self._time, send, holders), check)

    def _time(
        self, send: Callable[[], Iterable[str]], holders: Sequence[Holder], *, pinned: bool = True
    ) -> float:
        """Call ``send``, and wait for the pins that it returns."""
        began = perf_counter()
        cids = list(send())
        return wait_for_pins(holders, cids, pinned=pinned, began=began, limit_s=self._limit_s)

    def _pin_on_followers(self, cids: Iterable[str]) -> Iterable[str]:
        followers = ",".join(peer.peer_id for peer in self._cluster.peers[1:])
        return self._change("POST", cids, f"?replication=2&user-allocations={followers}")

    def _change(
        self, method: str, cids: Iterable[str], query: str = "", clients: int = _CLIENTS
    ) -> Iterable[str]:
        _each(lambda cid: self._write(f"{method} /pins/{cid}{query}"), cids, clients)
        return cids

    def _write(self, request: str, form: bytes | None = None) -> bytes:
        headers = FORM if form else None
        send = partial(call, self._port, request, form, headers, limit_s=self._limit_s)
        return self._steps.writes.timed(send)

    def _command(self, *arguments: str, stdin: str = "") -> None:
        command = [RAFT_NODE, "--host", self._cluster.peers[0].url, *arguments]
        try:
            subprocess.run(
                command,
                input=stdin,
                text=True,
                capture_output=True,
                timeout=self._limit_s,
                check=True,
            )
        except (subprocess.CalledProcessError, subprocess.TimeoutExpired) as error:
            raise InvalidRun(f"{error} {(error.stderr or '')[-400:]!r}") from error


def _store(count: int, holders: Sequence[Holder]) -> dict[str, bytes]:
    """Give all ``holders`` the same new files of one block, and return the files by their CIDs."""
    files = [os.urandom(_PIN_BYTES) for _ in range(count)]
    return on_each(holders, lambda holder: holder.store(files))[0]


def _each(send: Callable[[T], U], items: Iterable[T], clients: int) -> list[U]:
    with ThreadPoolExecutor(clients) as threads:
        return list(threads.map(send, items))
