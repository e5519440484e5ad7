"""Fuzz targets of the IPFS proxy: the requests of its clients, and the responses of the IPFS daemon."""

import trio
from trio.testing import MockClock

from node.http.errors import APIError
from node.http.proxy.command import Command, command_in, plain_path, with_lines_of
from tests.simulation.fuzz.target import Target
from tests.support.node.fakes import CID_V0
from tests.support.node.proxy_rig import OK, Rig, form, request_bytes

_NAMES = ("pin/rm", "block/put")


def command(data: bytes) -> None:
    """What the daemon gets is read in the same way as what the client sent."""
    raw_path, _, query = data.partition(b"?")
    path = plain_path(raw_path)
    assert path == plain_path(path)
    if found := command_in(path, query, _NAMES):
        assert found == command_in(*found.target.split(b"?"), _NAMES)
        found.flag("pin")
        found.timeout_s(1)


def arguments(data: bytes) -> None:
    found = with_lines_of(Command("pin/rm", (), ()), data, "multipart/form-data; boundary=end")
    assert all(line and "\n" not in line for line in found.arguments)


def response(data: bytes) -> None:
    """The client gets a response in any case."""
    received = trio.run(
        Rig(response=data).send, request_bytes("cat"), clock=MockClock(autojump_threshold=0)
    )
    assert received.startswith(b"HTTP/1.1 ")


TARGETS = (
    Target(
        "proxy-command",
        command,
        lambda: [
            f"/api/v0/pin/rm/{CID_V0}?arg=%2Fipns%2Fa&r=false&timeout=2h".encode(),
            b"/api/v0/block%2Fput?pin=true&mhlen=-1",
            b"/api/v0/cat/?arg=a",
        ],
        (APIError,),
    ),
    Target("proxy-arguments", arguments, lambda: [form(f"{CID_V0}\r\nb\n".encode())], (APIError,)),
    Target(
        "proxy-response",
        response,
        lambda: [
            OK,
            b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.0 200 OK\r\nConnection: a\r\n\r\nab",
            b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n0\r\nError: b\r\n\r\n",
        ],
        (),
    ),
)
