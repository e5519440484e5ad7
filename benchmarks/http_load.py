"""Sends one HTTP request per pin. Uses plain sockets, because it shares the cores with the peers."""

import random
import selectors
import socket
from collections.abc import Iterable, Iterator
from contextlib import ExitStack
from time import perf_counter
from typing import Final

from httptools import HttpResponseParser

from benchmarks.validity import InvalidRun
from tests.support.processes.python_peer.load_meter import Figures, LoadMeter

_TIMEOUT_S: Final = 30.0
_BASE32: Final = b"abcdefghijklmnopqrstuvwxyz234567" * 8
_REQUEST: Final = b"%b HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: 0\r\n\r\n"


def random_cid() -> bytes:
    """Return the text of a new CID, without the cost of hashing and encoding."""
    return b"bafkreia%ba" % random.randbytes(50).translate(_BASE32)


class PinClient:
    """A connection with one request in flight."""

    def __init__(self, connection: socket.socket) -> None:
        self.sent_at = 0.0
        self._connection = connection
        self._parser = HttpResponseParser(self)
        self._is_complete = False

    def send(self, request: bytes) -> None:
        self._is_complete = False
        self.sent_at = perf_counter()
        self._connection.sendall(_REQUEST % request)

    def receive(self) -> bool:
        """Read once, and return whether the response is complete.

        Raises:
            InvalidRun: the pin failed.

        """
        data = self._connection.recv(4096)
        if not data:
            raise InvalidRun("a pin failed: the peer closed the connection")
        self._parser.feed_data(data)
        if self._is_complete and (status := self._parser.get_status_code()) != 200:
            body = data.split(b"\r\n\r\n", 1)[-1].decode(errors="replace")
            raise InvalidRun(f"a pin failed with status {status}: {body}")
        return self._is_complete

    def on_message_complete(self) -> None:
        self._is_complete = True


def send_each(
    port: int, connections: int, requests: Iterable[bytes]
) -> Iterator[tuple[float, float]]:
    """Send ``requests``, such as ``POST /pins/CID``. Yield when each was sent and answered."""
    unsent = iter(requests)

    def send_next(key: selectors.SelectorKey) -> None:
        if request := next(unsent, None):
            key.data.send(request)
        else:
            selector.unregister(key.fileobj)

    with selectors.DefaultSelector() as selector, ExitStack() as stack:
        for _ in range(connections):
            connection = stack.enter_context(socket.create_connection(("127.0.0.1", port)))
            selector.register(connection, selectors.EVENT_READ, PinClient(connection))
        for key in list(selector.get_map().values()):
            send_next(key)
        while selector.get_map():
            ready = selector.select(_TIMEOUT_S)
            if not ready:
                raise InvalidRun(f"a pin failed: no response for {_TIMEOUT_S:g} s")
            for key, _ in ready:
                if key.data.receive():
                    yield key.data.sent_at, perf_counter()
                    send_next(key)


def send_pins(port: int, connections: int, meter: LoadMeter) -> Figures:
    """Pin new CIDs until ``meter.end``."""

    def requests() -> Iterator[bytes]:
        while perf_counter() < meter.end:
            yield b"POST /pins/%b" % random_cid()

    for times in send_each(port, connections, requests()):
        meter.record(*times)
    return meter.figures()
