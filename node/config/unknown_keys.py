"""Decides whether an unknown key in the configuration is a warning or an error.

IPFS Cluster skips every unknown key, so this program only warns about one. The exception is a name that
was probably meant as a guard: a setting that protects the cluster or its content. To skip that name
would start the peer without the protection that the operator asked for.
"""

import difflib
import re
from collections.abc import Collection, Iterable, Iterator
from typing import Final

from node.config.schema import JSONValue

PROTECTIONS: Final = frozenset(
    {
        "secret", "basic_auth_credentials", "ssl_cert_file", "ssl_key_file", "follower_mode",
        "unpin_disable", "founders", "api_users",
    }
)  # fmt: skip
"""The security and safety settings that are off by default. One in the wrong section is an error."""
GUARDS: Final = PROTECTIONS | {
    "listen_multiaddress", "http_listen_multiaddress", "trusted_peers", "previous_secret",
}  # fmt: skip

_RETIRED: Final = frozenset({"api.restapi.listen_multiaddress", "cluster.replication_factor"})
"""Obsolete keys of IPFS Cluster. They resemble current keys, but are not treated as misspellings."""
_LONGEST_NAME_CHARS: Final = 40
"""Longest key that a message shows. A longer one could be a misplaced secret, which has 64 characters."""
_MIN_SIMILARITY: Final = 0.8
_MIN_PREFIX_CHARS: Final = 7


def shown_key(key: str) -> str:
    """Return ``key`` for a message, unless it may be a misplaced secret."""
    if len(key) > _LONGEST_NAME_CHARS:
        return f"(a key of {len(key)} characters)"
    return key if key.isprintable() and key else ascii(key)


def describe_unknown(place: str, key: str, value: JSONValue, known: Collection[str]) -> str:
    """Return the words for the warning about ``key``, which is not among the ``known`` keys of ``place``.

    Raises:
        ValueError: the key was probably meant as a guard, or as a section that holds one.

    """
    name = full_name(place, key)
    if name in _RETIRED:
        return name
    if key in PROTECTIONS and value:
        raise ValueError("protects nothing in this section; move it to its own, or remove it")
    meant = probably_meant(key, known)
    if meant is None:
        return name
    if meant in GUARDS or sets_a_guard(value):
        raise ValueError(
            f"unknown key; did you mean {meant}? Correct or remove it, because the peer would run "
            "without this protection"
        )
    return f"{name} (did you mean {meant}?)"


def full_name(place: str, key: str) -> str:
    """Return the name of ``key`` in the section ``place``, which is empty at the top level."""
    return f"{place}.{shown_key(key)}" if place else shown_key(key)


def probably_meant(name: str, known: Iterable[str]) -> str | None:
    """Return the one of ``known`` that ``name`` resembles most, or None if it resembles none."""
    if len(name) > 2 * _LONGEST_NAME_CHARS:
        return None
    letters = _letters(name)
    by_letters = {_letters(key): key for key in known}
    for close in difflib.get_close_matches(letters, by_letters, n=1, cutoff=_MIN_SIMILARITY):
        return by_letters[close]
    for key_letters, key in by_letters.items():
        is_shortened = len(letters) >= _MIN_PREFIX_CHARS and key_letters.startswith(letters)
        if key in GUARDS and (is_shortened or all(word in letters for word in key.split("_"))):
            return key
    return None


def protections_in(key: str, value: JSONValue, depth: int = 2) -> Iterator[str]:
    """Yield the ``PROTECTIONS`` that the unknown ``key``, or a key nested in it, probably misspells."""
    if value and (meant := probably_meant(key, sorted(PROTECTIONS))):
        yield meant
    if isinstance(value, dict) and {"password", "role"} <= value.keys():
        yield "api_users"
    if depth and isinstance(value, dict):
        for name, below in value.items():
            yield from protections_in(name, below, depth - 1)


def sets_a_guard(value: JSONValue) -> bool:
    """Tell whether ``value`` is a section or a component in which a guard is set."""
    return sets_any(value, GUARDS, depth=2)


def sets_any(value: JSONValue, keys: Collection[str], depth: int) -> bool:
    """Tell whether one of ``keys`` is set in the first ``depth`` levels of ``value``."""
    if not isinstance(value, dict) or not depth:
        return False
    return any(
        (key.lower() in keys and bool(below)) or sets_any(below, keys, depth - 1)
        for key, below in value.items()
    )


def _letters(name: str) -> str:
    return re.sub(r"[\W_]", "", name.lower()).replace("tls", "ssl")
