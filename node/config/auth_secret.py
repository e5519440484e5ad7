"""Converts an ``AuthSecret`` of Kubo's ``API.Authorizations`` to the header that Kubo expects."""

import base64


def authorization_of(secret: str) -> str:
    """Return the value of the header Authorization, or "" for an empty ``secret``.

    Raises:
        ValueError: Kubo would accept no request with ``secret``. The message does not contain it.

    """
    if not secret:
        return ""
    scheme, colon, value = secret.partition(":")
    if not colon:
        scheme, value = "bearer", secret
    if scheme == "basic" and ":" in value and value.isprintable():
        value = base64.b64encode(value.encode()).decode()
    is_header = value.isascii() and value.isprintable() and not value.endswith(" ")
    if scheme not in {"basic", "bearer"} or not (value and is_header):
        raise ValueError("not an AuthSecret")
    return f"{scheme.title()} {value}"
