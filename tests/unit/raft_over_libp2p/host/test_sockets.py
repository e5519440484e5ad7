"""What the host learns from the kernel about a connection."""

import socket
import sys
from types import SimpleNamespace

import pytest

from raft_over_libp2p.host import sockets


@pytest.mark.parametrize(
    ("segment_bytes", "is_known"), [(0, False), (1448, sys.platform == "linux")]
)
def test_flight_is_unknown_without_a_segment_size(segment_bytes, is_known):
    info = sockets._TCP_INFO.pack(segment_bytes, 0, 1000, 0)
    with socket.socket() as real:
        reporting = SimpleNamespace(fileno=real.fileno, getsockopt=lambda *_: info)

        assert is_known == (sockets.flight_of(SimpleNamespace(socket=reporting)) is not None)


@pytest.mark.linux
def test_unsent_data_is_limited_on_a_python_that_lacks_the_name_of_the_option(monkeypatch):
    monkeypatch.delattr(socket, "TCP_NOTSENT_LOWAT", raising=False)
    with socket.socket() as real:
        sockets.UnsentLimit(SimpleNamespace(socket=real)).allow(1 << 20)

        assert 1 << 20 == real.getsockopt(socket.IPPROTO_TCP, 25)
