"""The secret of a cluster: the pre-shared key (PSK) of its private libp2p network."""

import hmac
import re
import secrets
from typing import Final, NoReturn

from keys.errors import InvalidClusterSecret

SECRET_BYTES: Final = 32
_HEX: Final = re.compile(r"[0-9a-fA-F]*\Z")


class ClusterSecret:
    """A cluster's secret. No repr, log line, traceback or pickle shows it.

    Only :meth:`reveal` and :meth:`reveal_hex` return it, so a search for these names finds all
    code that uses it.

    Raises:
        InvalidClusterSecret: the secret does not have 32 bytes. The message does not show it.

    """

    __slots__ = ("_secret",)
    _secret: bytes

    def __init__(self, secret: bytes) -> None:
        length = len(secret)
        if length == SECRET_BYTES:
            self._secret = bytes(secret)
        # A traceback may show local variables.
        del secret
        if length != SECRET_BYTES:
            raise InvalidClusterSecret(
                f"a cluster secret must have {SECRET_BYTES} bytes, not {length}"
            )

    @staticmethod
    def generate() -> ClusterSecret:
        """Return a new random secret."""
        return ClusterSecret(secrets.token_bytes(SECRET_BYTES))

    @staticmethod
    def from_hex(text: str) -> ClusterSecret:
        """Return the secret from 64 hex digits, as in service.json and CLUSTER_SECRET.

        Raises:
            InvalidClusterSecret: ``text`` has another length or is not hex. The message does not
                show it.

        """
        length, is_hex = len(text), _HEX.match(text) is not None
        if is_hex and length == 2 * SECRET_BYTES:
            return ClusterSecret(bytes.fromhex(text))
        del text
        expected = f"a cluster secret must have {2 * SECRET_BYTES} hex digits"
        if not is_hex:
            raise InvalidClusterSecret(f"{expected}; this one has other characters")
        raise InvalidClusterSecret(f"{expected}, not {length}")

    def reveal(self) -> bytes:
        """Return the 32 bytes."""
        return self._secret

    def reveal_hex(self) -> str:
        """Return the secret as 64 lower-case hex digits, for service.json."""
        return self._secret.hex()

    def __eq__(self, other: object) -> bool:
        return isinstance(other, ClusterSecret) and hmac.compare_digest(self._secret, other._secret)

    def __hash__(self) -> int:
        return hash((ClusterSecret, self._secret))

    def __repr__(self) -> str:
        return "ClusterSecret(<hidden>)"

    def __getstate__(self) -> NoReturn:
        raise TypeError("a ClusterSecret cannot be pickled or copied")

    def __reduce__(self) -> NoReturn:
        raise TypeError("a ClusterSecret cannot be pickled or copied")
