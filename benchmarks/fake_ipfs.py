"""The API of an IPFS daemon that is healthy, but never finishes a pin.

Every peer queues its pins, and spends no time on IPFS. If pins finished at once, a peer could gain
throughput by letting its queue grow. Without any IPFS daemon, Go peers never become ready.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from typing import Final

from keys.identity import Identity

_RESPONSES: Final = {
    "id": json.dumps({"ID": str(Identity(bytes(32)).peer_id), "Addresses": []}),
    "repo/stat": json.dumps({"RepoSize": 0, "StorageMax": 10**12}),
    "pin/ls": "",
}


class _Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        command, _, query = self.path.removeprefix("/api/v0/").partition("?")
        if command.startswith("pin/") and "arg=" in query:
            self.rfile.read()  # Returns when the peer closes the connection.
            return
        body = _RESPONSES.get(command, "{}").encode()
        self.send_response_only(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.send_header("Connection", "close")
        self.end_headers()
        self.wfile.write(body)

    def handle(self) -> None:
        with suppress(ConnectionError):  # Peers are killed.
            super().handle()


class _Server(ThreadingHTTPServer):
    request_queue_size = 128


@contextmanager
def fake_ipfs() -> Iterator[str]:
    """Serve the API on loopback, and yield its multiaddr."""
    with _Server(("127.0.0.1", 0), _Handler) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"/ip4/127.0.0.1/tcp/{server.server_port}"
        finally:
            server.shutdown()
