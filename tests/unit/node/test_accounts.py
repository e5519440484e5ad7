"""The kernel tells which account has opened a connection."""

import os
import socket
import sys
from contextlib import contextmanager

import pytest

from node.accounts import account_of, can_tell_accounts
from tests.support.node.folder_owners import USER, needs_root

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux tells the account")


@contextmanager
def connection(client, host="127.0.0.1", dialled=None):
    """Yield the server's end of a connection of the socket ``client``."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    with client, socket.create_server((host, 0), family=family) as listener:
        client.connect((dialled or host, listener.getsockname()[1]))
        with listener.accept()[0] as accepted:
            yield accepted


@pytest.mark.parametrize(
    ("family", "host", "dialled"),
    [
        (socket.AF_INET, "127.0.0.1", None),
        (socket.AF_INET, "127.0.0.2", None),
        (socket.AF_INET6, "::1", None),
        (socket.AF_INET6, "127.0.0.1", "::ffff:127.0.0.1"),  # Java's clients connect like this.
    ],
)
def test_own_connection_has_the_own_account(family, host, dialled):
    with connection(socket.socket(family), host, dialled) as accepted:
        assert os.geteuid() == account_of(accepted)


def test_client_that_is_bound_to_the_loopback_interface_has_its_account():
    client = socket.socket()
    client.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"lo")
    with connection(client) as accepted:
        assert os.geteuid() == account_of(accepted)


def test_unix_socket_has_the_own_account():
    ours, theirs = socket.socketpair()
    with ours, theirs:
        assert os.geteuid() == account_of(ours)


@pytest.mark.root
@needs_root
def test_socket_of_another_account_has_that_account():
    client = socket.socket()
    os.fchown(client.fileno(), USER, USER)
    with connection(client) as accepted:
        assert USER == account_of(accepted)


def test_client_that_has_only_ended_its_request_keeps_its_account():
    with connection(client := socket.socket()) as accepted:
        client.shutdown(socket.SHUT_WR)
        assert os.geteuid() == account_of(accepted)


def test_closed_client_is_not_taken_for_root():
    with connection(client := socket.socket()) as accepted:
        client.sendall(b"DELETE /pins/x HTTP/1.0\r\n\r\n")
        client.close()
        assert account_of(accepted) is None


def test_system_without_the_kernels_service_cannot_tell(monkeypatch):
    assert can_tell_accounts()
    monkeypatch.setattr("node.accounts._NETLINK_SOCK_DIAG", 31)  # No kernel has this protocol.
    assert not can_tell_accounts()
