"""Stand-ins for the API of Kubo. Without any IPFS daemon, Go peers never become ready."""

from __future__ import annotations

import itertools
import json
import multiprocessing
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs

from benchmarks.generated_dag import GeneratedDag
from benchmarks.http_calls import call, port_of
from benchmarks.prepared_pinset import PreparedPinset
from keys.identity import Identity
from pinstate.cid import parse_cid

_Query = Mapping[str, list[str]]


class _Server(ThreadingHTTPServer):
    request_queue_size = 256

    def __init__(
        self,
        prepared: PreparedPinset | None,
        number: int,
        dags: Sequence[GeneratedDag],
        daemons: int,
    ) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.answers = {
            "id": {"ID": _peer_id(number), "Addresses": []},
            "swarm/peers": {"Peers": [{"Peer": _peer_id(n)} for n in range(daemons)]},
            "repo/stat": {"RepoSize": 0, "StorageMax": 10**12},
        }
        self.prepared = prepared
        self.added: dict[str, str] = {}
        """The name of each pin that was made since the start."""
        self.dags = dags
        self.commands = itertools.count()
        self.reads: list[None] = []
        """One item for each block that was read. Threads may append to a list at once."""


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: _Server

    def do_POST(self) -> None:
        command, _, text = self.path.removeprefix("/api/v0/").partition("?")
        query, prepared = parse_qs(text), self.server.prepared
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        counts = {
            "diag/cmds": [{"ID": next(self.server.commands)}],
            "stand-in/reads": len(self.server.reads),
        }
        if command in {"block/get", "dag/export"}:  # No client parses an export.
            self._read(_cids(query)[0])
        elif command in counts:
            self._send(_lines(counts[command]))
        elif not command.startswith("pin/"):
            self._send(_lines(self.server.answers.get(command, {})))
        elif prepared is None and "arg" in query:
            self.rfile.read()  # Returns when the peer closes the connection.
        elif prepared is None:
            self._send(b"")
        elif command == "pin/add" and query.get("recursive") != ["false"]:
            self.server.added |= dict.fromkeys(_cids(query), query.get("name", [""])[0])
            self._send(_lines({"Pins": _cids(query)}))
        elif command == "pin/ls" and "arg" in query:
            self._list_some(prepared, query)
        elif command == "pin/ls" and query.get("stream") == ["true"]:
            self._list_all(prepared, query)
        elif command == "pin/ls" and not _wants_recursive(query):
            self._send(_lines({}))
        else:
            self._fail(f"the stand-in for Kubo does not support {self.path[:100]}")

    def _read(self, cid: str) -> None:
        prepared = self.server.prepared
        generated = filter(None, (dag.block(parse_cid(cid)) for dag in self.server.dags))
        data = next(generated, None) or (prepared.block(cid) if prepared else None)
        if data is None:  # A peer must not take this for damage.
            self._fail("the stand-in for Kubo knows only the blocks of prepared pins")
        else:
            self.server.reads.append(None)
            self._send(data)

    def _list_some(self, prepared: PreparedPinset, query: _Query) -> None:
        """Answer as Kubo does, which stops at the first CID that is not pinned."""
        found, error = [], ""
        for cid in _cids(query):
            if not (_wants_recursive(query) and (cid in self.server.added or cid in prepared)):
                error = f"path '{cid}' is not pinned"
                break
            found.append(cid)
        if found and query.get("stream") == ["true"]:
            self._send(self._stream(found, query), error)
        elif error:
            self._fail(error)
        else:
            self._send(_lines({"Keys": {cid: self._describe(cid, query) for cid in found}}))

    def _list_all(self, prepared: PreparedPinset, query: _Query) -> None:
        if not _wants_recursive(query):
            self._send(b"")
            return
        added = self._stream([cid for cid in list(self.server.added) if cid not in prepared], query)
        self.send_response_only(200)
        self.send_header("Content-Length", str(prepared.listing.stat().st_size + len(added)))
        self.end_headers()
        with prepared.listing.open("rb") as file:
            self.connection.sendfile(file)
        self.wfile.write(added)

    def _stream(self, cids: list[str], query: _Query) -> bytes:
        return _lines(*({"Cid": cid, **self._describe(cid, query)} for cid in cids))

    def _describe(self, cid: str, query: _Query) -> dict[str, str]:
        name = self.server.added.get(cid, "") if query.get("names") == ["true"] else ""
        return {"Type": "recursive", "Name": name}

    def _fail(self, message: str) -> None:
        self._send(_lines({"Message": message, "Code": 0, "Type": "error"}), status=500)

    def _send(self, body: bytes, late_error: str = "", status: int = 200) -> None:
        head = b"HTTP/1.1 %d \r\nContent-Type: application/json\r\n" % status
        trailer = b"X-Stream-Error: %b\r\n" % late_error.encode() if late_error else b""
        unsent = b"%bTransfer-Encoding: chunked\r\n\r\n%b" % (head, _chunk(body))
        self.wfile.write(b"%b0\r\n%b\r\n" % (unsent, trailer))

    def handle(self) -> None:
        with suppress(ConnectionError):  # Peers are killed.
            super().handle()


def _peer_id(number: int) -> str:
    return str(Identity(number.to_bytes(32)).peer_id)


def _chunk(data: bytes) -> bytes:
    return b"%x\r\n%b\r\n" % (len(data), data) if data else b""


def _cids(query: _Query) -> list[str]:
    return [path.removeprefix("/ipfs/") for path in query["arg"]]


def _wants_recursive(query: _Query) -> bool:
    return query.get("type", ["all"])[0] in {"all", "recursive"}


def _lines(*answers: object) -> bytes:
    return "".join(json.dumps(answer) + "\n" for answer in answers).encode()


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
    with _Server(holding, number, dags, daemons) as server:
        process = multiprocessing.get_context("fork").Process(
            target=server.serve_forever, daemon=True
        )
        process.start()
        try:
            yield f"/ip4/127.0.0.1/tcp/{server.server_port}"
        finally:
            process.kill()
            process.join()
