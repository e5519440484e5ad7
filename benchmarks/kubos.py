"""Real Kubos, and the cheapest way to read from them."""

import json
import os
import re
import selectors
import shutil
import socket
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final

from benchmarks.http_calls import FORM, call, form_of, port_of
from benchmarks.plan import scratch_folder
from benchmarks.prepared_pinset import PreparedPinset
from benchmarks.validity import InvalidRun
from node.work.batches import batched
from tests.support.processes.go_build import build_ipfs
from tests.support.processes.kubo import Kubo

_EXPORT: Final = (
    b"POST /api/v0/dag/export?offline=true&arg=%b HTTP/1.1\r\n"
    b"Host: 127.0.0.1\r\nContent-Length: 0\r\n\r\n"
)
_END: Final = b"\r\n0\r\n\r\n"
_ERROR: Final = re.compile(rb"^HTTP/1.1 [^2]|\r\n0\r\nX-Stream-Error")
_EDGE_BYTES: Final = 1024
_READ_BYTES: Final = 1 << 20
_TIMEOUT_S: Final = 60.0
_PINS_PER_CALL: Final = 500


@contextmanager
def running_kubos(
    folder: Path,
    count: int,
    *,
    are_apart: bool = False,
    address: str = "127.0.0.1",
    holding: PreparedPinset | None = None,
    sync_blocks: bool = False,
) -> Iterator[list[Kubo]]:
    """Yield daemons that are connected to each other at ``address``, or else listen for no other.

    Each has the pins of ``holding``. As usual, they have no swarm key. With ``sync_blocks``, they
    sync each block that they write.
    """
    with ExitStack() as stack:
        kubos: list[Kubo] = []
        for number in range(count):
            path = folder / f"kubo-{number}"
            kubo = Kubo(build_ipfs(), path, address=address, has_swarm_key=False)
            if holding:
                fill_repository(path, holding)
            if sync_blocks:
                _sync_blocks(path)
            if are_apart:
                kubo.run("config", "--json", "Addresses.Swarm", "[]")
            stack.enter_context(kubo)
            for other in () if are_apart else kubos:
                kubo.connect(other)
            kubos.append(kubo)
        yield kubos


def _sync_blocks(repository: Path) -> None:
    file = repository / "config"
    config = json.loads(file.read_text())
    stores = (mount.get("child", mount) for mount in config["Datastore"]["Spec"]["mounts"])
    [blocks] = (store for store in stores if store["type"] == "flatfs")
    blocks["sync"] = True
    file.write_text(json.dumps(config))


def fill_repository(path: Path, pinset: PreparedPinset) -> None:
    """Give the new repository at ``path`` the blocks and pins of ``pinset``."""
    # Kubo never changes the file of a block, so all repositories can share these files.
    for name, copy in (("blocks", os.link), ("datastore", shutil.copy)):
        shutil.rmtree(path / name)
        shutil.copytree(_repository(pinset) / name, path / name, copy_function=copy)


def _repository(pinset: PreparedPinset) -> Path:
    """Return the repository of a Kubo that holds ``pinset``, and create it first if it is missing."""
    if not (repository := pinset.folder / "kubo").exists():
        with scratch_folder() as folder, running_kubos(folder, 1) as [kubo]:
            port, put = port_of(kubo.api_multiaddr), "POST /api/v0/block/put?cid-codec=raw"
            for blocks in batched(pinset.blocks(), _PINS_PER_CALL):
                call(port, put, form_of(blocks), FORM)
            for cids in batched(map(pinset.cid, range(pinset.pins)), _PINS_PER_CALL):
                call(port, f"POST /api/v0/pin/add?arg={'&arg='.join(cids)}")
            kubo.stop()
            kubo.folder.rename(repository)
    return repository


def export_all(port: int, cids: Sequence[str], at_once: int) -> int:
    """Export ``cids``, and return the number of bytes received. The answers are not even parsed."""
    waiting, buffer, total_bytes = list(cids), memoryview(bytearray(_READ_BYTES)), 0
    with selectors.DefaultSelector() as selector, ExitStack() as stack:
        for _ in range(min(at_once, len(waiting))):
            connection = stack.enter_context(socket.create_connection(("127.0.0.1", port)))
            selector.register(connection, selectors.EVENT_READ, (connection, bytearray()))
            connection.sendall(_EXPORT % waiting.pop().encode())
        while selector.get_map():
            if not (ready := selector.select(_TIMEOUT_S)):
                raise InvalidRun(f"an export sent nothing for {_TIMEOUT_S:g} s")
            for key, _ in ready:
                connection, tail = key.data
                total_bytes += (size := connection.recv_into(buffer))
                tail[:] = tail[-len(_END) :] + buffer[max(0, size - _EDGE_BYTES) : size]
                if not size or _ERROR.search(tail):
                    raise InvalidRun(f"an export failed: {bytes(tail[-300:])!r}")
                if tail.endswith(_END) and waiting:
                    tail.clear()
                    connection.sendall(_EXPORT % waiting.pop().encode())
                elif tail.endswith(_END):
                    selector.unregister(connection)
    return total_bytes
