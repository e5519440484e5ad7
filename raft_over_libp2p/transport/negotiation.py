"""Negotiate the protocol of a stream without an additional round trip, like go-libp2p.

multistream-select normally takes one round trip. If the peer is known to support the protocol, the
client sends the proposal together with its first message, and reads the response to the proposal
later. The peer may then have processed the message, unless it rejects the protocol.
"""

from typing import Final

MULTISTREAM_HEADER: Final = b"\x13/multistream/1.0.0\n"
_NOT_SUPPORTED: Final = MULTISTREAM_HEADER + b"\x03na\n"
_MAX_NAME_BYTES: Final = 126
"""The length of a longer name needs two bytes, which this module does not support."""


class NegotiationFailed(Exception):
    """The peer did not accept the protocol."""

    def __init__(self, message: str, *, is_known_refusal: bool) -> None:
        """Create the error; ``is_known_refusal`` means that the peer does not support the protocol."""
        self.is_known_refusal = is_known_refusal
        super().__init__(message)


def preamble(protocol: str) -> bytes:
    """Return the message with which both sides negotiate ``protocol``.

    Raises:
        ValueError: the protocol ID is empty or too long.

    """
    name = protocol.encode()
    if not 0 < len(name) <= _MAX_NAME_BYTES:
        raise ValueError(f"a protocol ID has 1 to {_MAX_NAME_BYTES} bytes, not {len(name)}")
    return MULTISTREAM_HEADER + bytes([len(name) + 1]) + name + b"\n"


class Negotiation:
    """The negotiation of ``protocol`` on one stream. Send ``opening`` before the first message."""

    def __init__(self, protocol: str) -> None:
        self.protocol = protocol
        self.opening = preamble(protocol)
        self._received = b""

    def take(self, data: bytes) -> bytes | None:
        """Process the next data from the peer.

        Returns None until the peer has accepted the protocol, and then the data after that
        response.

        Raises:
            NegotiationFailed: the peer did not accept the protocol.

        """
        received = self._received = self._received + data
        expected = self.opening
        if received.startswith(expected):
            return received[len(expected) :]
        if received.startswith(_NOT_SUPPORTED):
            raise NegotiationFailed(
                f"the peer does not support {self.protocol}; it processed nothing",
                is_known_refusal=True,
            )
        if expected.startswith(received) or _NOT_SUPPORTED.startswith(received):
            return None
        raise NegotiationFailed(
            f"the peer sent an invalid response to the protocol {self.protocol}: {received[:64]!r}",
            is_known_refusal=False,
        )
