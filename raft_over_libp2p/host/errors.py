"""Errors of the swarm. This module does not import libp2p, so fast commands can use it."""


class DialFailed(Exception):
    """No connection to the peer was made; the message gives the reason for each address."""


class ListenFailed(Exception):
    """The swarm cannot listen on an address; the message gives the address and the reason."""

    def __init__(self, *args: object, address: str = "", errno: int | None = None) -> None:
        """``errno`` is set if the operating system has refused ``address``."""
        self.address = address
        self.errno = errno
        super().__init__(*args)
