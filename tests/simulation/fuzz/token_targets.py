"""The fuzz target of the tokens of the HTTP APIs."""

import base64

from node.http.tokens import bearer_token, parse_token
from tests.simulation.fuzz.target import Target

_HEADER, _, _SIGNATURE = bearer_token("ann", "secret").encode().split(b".")


def token(data: bytes) -> None:
    """No token has the signature of a password that did not sign it."""
    assert not parse_token(data).is_signed_with("other")


def claims(data: bytes) -> None:
    token(b".".join([_HEADER, base64.urlsafe_b64encode(data).rstrip(b"="), _SIGNATURE]))


TARGETS = (
    Target("token", token, lambda: [bearer_token("ann", "secret", 2**31).encode()], (ValueError,)),
    Target("token-claims", claims, lambda: [b'{"iss":"ann","exp":1.5,"nbf":1}'], (ValueError,)),
)
