"""CLUSTER_ID and CLUSTER_PRIVATEKEY, which replace the two fields of identity.json as in Go."""

import json
from collections.abc import Callable, Mapping
from typing import Final

from keys.errors import InvalidIdentity
from keys.identity import Identity
from node.errors import ConfigError

_ID: Final = "CLUSTER_ID"
_KEY: Final = "CLUSTER_PRIVATEKEY"
IDENTITY_VARIABLES: Final = frozenset({_ID, _KEY})
"""The variables that override identity.json. They do not set the obsolete keys of ``cluster``."""


def identity_of_environment(
    environ: Mapping[str, str], stored: Callable[[], Identity]
) -> Identity | None:
    """Return the identity in the variables, or None if both are missing or empty.

    One variable alone must agree with the ``stored`` identity.

    Raises:
        ConfigError: the key is malformed or does not belong to the ID. The message shows no key.

    """
    given = [name for name in (_ID, _KEY) if environ.get(name, "").strip()]
    if not given:
        return None
    is_complete = len(given) == len(IDENTITY_VARIABLES)
    try:
        return Identity.from_json(_as_json(environ, None if is_complete else stored()))
    except InvalidIdentity as error:
        advice = "" if is_complete else f". Set both {_ID} and {_KEY}, or neither"
        raise ConfigError("environment", " and ".join(given), f"{error}{advice}") from None


def _as_json(environ: Mapping[str, str], stored: Identity | None) -> str:
    fields = json.loads(stored.to_json()) if stored else {}
    for field, name in (("id", _ID), ("private_key", _KEY)):
        # A Kubernetes secret often ends in a line break, and `base64` breaks long lines.
        fields[field] = "".join(environ.get(name, "").split()) or fields[field]
    return json.dumps(fields)
