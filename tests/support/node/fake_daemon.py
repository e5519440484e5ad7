"""The HTTP API of a Go peer, which answers each request as a real one did."""

import json
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer
from typing import Any, NamedTuple
from urllib.parse import parse_qsl, urlsplit

from node.rpc.pin_status import CLOCK_CID
from pinstate.cid import cid_text
from pinstate.pin_fields import time_text
from tests.support.paths import VECTORS

EXAMPLES = VECTORS / "fixtures/ipfs-cluster/service/rest-examples.json"
_ROUTE_CHECK = "GET /raft/keep-names/add"


class Request(NamedTuple):
    name: str
    """Method and path."""
    query: dict[str, str]
    headers: dict[str, str]
    body: bytes


class Answer(NamedTuple):
    body: bytes | Iterable[bytes] = b""
    """An iterable is sent in chunks. If it raises, the connection is closed without the last chunk."""
    status: int = 200
    headers: tuple[tuple[str, str], ...] = ()


def ndjson(*items: object) -> Answer:
    return Answer(b"".join(json.dumps(item).encode() + b"\n" for item in items))


@dataclass
class FakeDaemon:
    url: str = ""
    answers: dict[str, Answer | Callable[[Request], Answer]] = field(default_factory=dict)
    """By method and path. The last one wins over the recorded answer of a real peer."""
    requests: list[Request] = field(default_factory=list)
    """Without the questions for the time, and without the tries of a route for names that it lacks."""
    clock_offsets_s: tuple[int | None, ...] = (0,)
    """How far each member's clock is ahead of this machine's. None is a member that does not answer."""

    def example(self, name: str) -> Any:
        """Return a recorded answer."""
        return json.loads(json.loads(EXAMPLES.read_bytes())[name]["body"].splitlines()[0])

    def take_uploads_as_python(self, answer: Answer) -> None:
        self.answers |= {_ROUTE_CHECK: Answer(status=204), "POST /raft/keep-names/add": answer}

    def answer(self, request: Request) -> Answer:
        if request.name == f"GET /pins/{cid_text(CLOCK_CID)}":
            return ndjson({"peer_map": dict(enumerate(map(_clock_status, self.clock_offsets_s)))})
        is_try = request.query.get("keep-names") == "false" and request.name not in self.answers
        if not is_try and request.name != _ROUTE_CHECK:
            self.requests.append(request)
        found = self.answers.get(request.name, Answer(b'{"code":404,"message":"not found"}', 404))
        return found if isinstance(found, Answer) else found(request)


def _clock_status(offset_s: int | None) -> dict[str, str]:
    status = "cluster_error" if offset_s is None else "unpinned"
    return {"status": status, "timestamp": time_text(time.time_ns() + (offset_s or 0) * 10**9)}


def _read_body(handler: BaseHTTPRequestHandler) -> bytes:
    if "Transfer-Encoding" not in handler.headers:
        return handler.rfile.read(int(handler.headers.get("Content-Length", 0)))
    chunks = []
    while size := int(handler.rfile.readline(), 16):
        chunks.append(handler.rfile.read(size + 2)[:-2])
    handler.rfile.readline()
    return b"".join(chunks)


def _send(handler: BaseHTTPRequestHandler, answer: Answer) -> None:
    handler.send_response(answer.status)
    for header in answer.headers:
        handler.send_header(*header)
    if isinstance(answer.body, bytes):
        handler.send_header("Content-Length", str(len(answer.body)))
        handler.end_headers()
        handler.wfile.write(answer.body)
        return
    handler.send_header("Transfer-Encoding", "chunked")
    handler.end_headers()
    for chunk in answer.body:
        handler.wfile.write(b"%x\r\n%s\r\n" % (len(chunk), chunk))
    handler.wfile.write(b"0\r\n\r\n")


@contextmanager
def fake_daemon() -> Iterator[FakeDaemon]:
    """Serve a fake daemon on a free port."""
    daemon = FakeDaemon()
    for example in json.loads(EXAMPLES.read_bytes()).values():
        name = example["request"].partition("?")[0]
        daemon.answers.setdefault(name, Answer(example["body"].encode(), example["status"]))

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        disable_nagle_algorithm = True

        def handle_request(self) -> None:
            target = urlsplit(self.path)
            body = _read_body(self)
            headers = {name.lower(): value for name, value in self.headers.items()}
            query = dict(parse_qsl(target.query))
            request = Request(f"{self.command} {target.path}", query, headers, body)
            _send(self, daemon.answer(request))

        do_GET = do_POST = do_DELETE = handle_request  # noqa: N815 - names of http.server

        def log_message(self, *_: object) -> None:
            pass

    # An HTTPServer would look up the name of its address, which can take many seconds on macOS.
    class Server(ThreadingTCPServer):
        daemon_threads = True

        def handle_error(self, *_: object) -> None:
            pass  # A client may disconnect during an upload.

    with Server(("127.0.0.1", 0), Handler) as server:
        daemon.url = f"http://127.0.0.1:{server.server_address[1]}"
        thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01})
        thread.start()
        try:
            yield daemon
        finally:
            server.shutdown()
            thread.join()
