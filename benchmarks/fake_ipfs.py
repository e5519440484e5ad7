"""Serves the model of Kubo to benchmarks, because a Go peer without Kubo never becomes ready."""

import multiprocessing
import socket
from collections.abc import Iterator, Sequence
from contextlib import aclosing, contextmanager
from functools import partial

import trio

from benchmarks.generated_dag import GeneratedDag
from benchmarks.http_calls import call, port_of
from benchmarks.prepared_pinset import PreparedPinset
from node.errors import IPFSError
from pinstate.cid import cid_text, cid_texts, parse_cid
from tests.support.kubo.model import Answers, KuboModel, KuboPin, Request
from tests.support.kubo.scripted import canned
from tests.support.kubo.server import serve

_PREPARED = KuboPin("recursive")


class _Pins(dict[bytes, KuboPin]):
    """Stores the pins that were made since the start. Only ``get`` also finds the prepared pins."""

    def __init__(self, prepared: PreparedPinset | None) -> None:
        self._prepared = prepared or ()

    def get(self, cid: bytes) -> KuboPin | None:
        return super().get(cid) or (_PREPARED if cid_text(cid) in self._prepared else None)


class _StandIn(KuboModel):
    """A model that keeps no blocks or prepared pins in memory, so millions of them do not delay its start."""

    def __init__(
        self,
        prepared: PreparedPinset | None,
        number: int,
        dags: Sequence[GeneratedDag],
        daemons: int,
    ) -> None:
        super().__init__(number, lambda: 0)
        self.peers = [KuboModel(each, lambda: 0) for each in range(daemons)]
        self.pins, self.max_bytes = _Pins(prepared), 10**12
        self._prepared, self._dags, self._read_count = prepared, dags, 0
        if prepared:
            # If the repository seemed smaller than its pins, a rebalance would conclude that they
            # share their blocks, and would move none.
            self.overhead_bytes = prepared.pins * len(str(prepared.pins))  # A block is its number.

    def run(self, command: str, request: Request) -> Answers:
        match command:
            case "id" | "swarm/peers" | "repo/stat":
                return super().run(command, request)
            case "block/get" | "dag/export":  # No client parses an export.
                answers = self._read(*request.arguments)
            case "diag/cmds":
                answers = canned([{"ID": self.calls.total()}])
            case "stand-in/reads":
                answers = canned(self._read_count)
            case _:
                answers = self._pin(command, request) if command.startswith("pin/") else canned({})
        self.calls[command] += 1
        return answers

    async def _read(self, text: str) -> Answers:
        generated = filter(None, (dag.block(parse_cid(text)) for dag in self._dags))
        data = next(generated, None) or (self._prepared and self._prepared.block(text))
        if data is None:  # A peer must not take this for damage.
            raise IPFSError("the stand-in for Kubo knows only the blocks of prepared pins")
        self._read_count += 1
        yield data

    async def _pin(self, command: str, request: Request) -> Answers:
        if self._prepared is None and request.arguments:
            await trio.sleep_forever()
        if command == "pin/add" and request.flag("recursive", default=True):
            pin = KuboPin("recursive", request.query.get("name", ""))
            self.pins |= {cid: pin for cid in request.cids if self.pins.get(cid) is not _PREPARED}
            yield {"Pins": cid_texts(request.cids)}
            return
        kind = "direct" if request.query.get("type") == "direct" else "recursive"
        lists_prepared = self._prepared and kind == "recursive" and not request.arguments
        if command != "pin/ls" or (lists_prepared and not request.flag("stream")):
            raise IPFSError(f"the stand-in for Kubo does not support this {command}")
        if lists_prepared:
            with self._prepared.listing.open("rb") as file:
                while lines := file.read(1 << 20):
                    yield lines
        async with aclosing(self._do_pin_ls(Request({**request.query, "type": kind}, b""))) as pins:
            async for answer in pins:
                yield answer


async def _serve(kubo: KuboModel, server: socket.socket) -> None:
    """Serve ``kubo`` until the parent process ends.

    This process may have inherited the socket to the fork server. That server kills the daemons of a
    killed benchmark only after all processes have closed the socket.
    """
    listener = trio.SocketListener(trio.socket.from_stdlib_socket(server))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(trio.serve_listeners, partial(serve, kubo), [listener])
        await trio.lowlevel.wait_readable(multiprocessing.parent_process().sentinel)
        nursery.cancel_scope.cancel()


def count_reads(multiaddr: str) -> int:
    """Return how many blocks were read from a stand-in."""
    return int(call(port_of(multiaddr), "POST /api/v0/stand-in/reads"))


@contextmanager
def fake_ipfs(
    holding: PreparedPinset | None = None,
    number: int = 0,
    dags: Sequence[GeneratedDag] = (),
    daemons: int = 0,
) -> Iterator[str]:
    """Serve the API on loopback from a process of its own, and yield its multiaddr.

    The daemon has the pins of ``holding``, and makes each further recursive pin at once. Without
    ``holding`` it never finishes a pin, so every peer queues its pins and spends no time on IPFS.
    ``number`` determines its peer ID. It has the blocks of ``holding`` and of ``dags``. It claims
    connections to the stand-ins whose numbers are below ``daemons``.
    """
    kubo = _StandIn(holding, number, dags, daemons)
    with socket.create_server(("127.0.0.1", 0), backlog=256) as server:
        process = multiprocessing.get_context("fork").Process(
            target=trio.run, args=(_serve, kubo, server), daemon=True
        )
        process.start()
        try:
            yield f"/ip4/127.0.0.1/tcp/{server.getsockname()[1]}"
        finally:
            process.kill()
            process.join()
