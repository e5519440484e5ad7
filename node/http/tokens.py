"""Tokens that stand in for a user's password: JSON Web Tokens with the algorithm HS256.

A token names its user, and not the role, so a changed role applies to all tokens. A new password makes
them invalid.

A token without an expiry is signed with the password. IPFS Cluster creates the same one, so it is valid
at all peers with the same users.

A token with an expiry is signed with a key that is derived from the password, so IPFS Cluster refuses it.
A Go peer checks the expiry, but its ``POST /token`` would exchange the token for one that never expires
(``GenerateTokenHandler``).
"""

import base64
import hmac
import math
import re
from dataclasses import dataclass
from typing import Final, Literal

import msgspec

_TOKEN: Final = re.compile(rb"(([\w-]+)\.([\w-]+))\.([\w-]{43})")


class _Header(msgspec.Struct, forbid_unknown_fields=True):
    alg: Literal["HS256"]
    typ: str = ""


class _Claims(msgspec.Struct, omit_defaults=True):
    iss: str
    exp: float | None = None
    nbf: float | None = None


@dataclass(frozen=True, slots=True, repr=False)
class Token:
    """A token whose signature is not checked yet. Times are in seconds since 1970 UTC."""

    user: str
    not_before_s: float
    expires_s: float
    """Infinite if the token does not expire."""
    signed: bytes
    signature: bytes
    """The signature, in base64url."""

    def is_signed_with(self, password: str) -> bool:
        """Check the signature in constant time. As in Go, the password itself may sign an expiry."""
        matches = [
            hmac.compare_digest(self.signature, _signature(key, self.signed))
            for key in (password.encode(), _key_for_expiry(password))
        ]
        return any(matches)


def parse_token(text: bytes) -> Token:
    """Decode ``text``. Raises ValueError if it is no token, or has another algorithm than HS256."""
    parts = _TOKEN.fullmatch(text)
    if parts is None:
        raise ValueError("not a JSON Web Token with a signature of HS256")
    try:
        msgspec.json.decode(_from_base64url(parts[2]), type=_Header)
        claims = msgspec.json.decode(_from_base64url(parts[3]), type=_Claims)
    except (msgspec.DecodeError, RecursionError) as error:
        raise ValueError("the header or the claims of the token are malformed") from error
    return Token(
        user=claims.iss,
        not_before_s=-math.inf if claims.nbf is None else claims.nbf,
        expires_s=math.inf if claims.exp is None else claims.exp,
        signed=parts[1],
        signature=parts[4],
    )


def bearer_token(user: str, password: str, expires_s: int | None = None) -> str:
    """Return a token of ``user`` that is valid until ``expires_s``, in seconds since 1970 UTC."""
    parts = _Header("HS256", "JWT"), _Claims(user, expires_s)
    signed = b".".join(_base64url(msgspec.json.encode(part)) for part in parts)
    key = password.encode() if expires_s is None else _key_for_expiry(password)
    return (signed + b"." + _signature(key, signed)).decode("ascii")


def _key_for_expiry(password: str) -> bytes:
    # The signed part of a token has no space, so this key is not the signature of any token.
    return hmac.digest(password.encode(), b"token with an expiry", "sha256")


def _signature(key: bytes, signed: bytes) -> bytes:
    return _base64url(hmac.digest(key, signed, "sha256"))


def _base64url(data: bytes) -> bytes:
    return base64.urlsafe_b64encode(data).rstrip(b"=")


def _from_base64url(text: bytes) -> bytes:
    return base64.urlsafe_b64decode(text + b"==")
