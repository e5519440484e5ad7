"""Checks the value of one setting and converts it."""

import re
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from ipaddress import IPv4Address
from typing import Final, TypeAlias

from keys.errors import InvalidPeerID
from keys.peer_id import PeerID
from node.config.auth_secret import authorization_of
from node.config.durations import parse_duration
from node.config.endpoint import parse_endpoint
from node.config.schema import JSONValue, Kind, Setting
from node.config.sections.content import MANAGED
from node.config.users import User, users_from_text, users_of
from pinstate.multiaddr_check import parse_multiaddr

_Check: TypeAlias = Callable[[Setting, JSONValue], object]

_MAX_PORT: Final = 65535
_HEX_SECRET: Final = re.compile(r"[0-9a-fA-F]{64}")
SECRET_KINDS: Final = frozenset(
    {Kind.SECRET, Kind.AUTH_SECRET, Kind.PRIVATE_KEY, Kind.CREDENTIALS, Kind.USERS}
)
_HEADER_NAME: Final = re.compile(r"[0-9A-Za-z!#$%&'*+.^_`|~-]+")
_HEADER_VALUE: Final = re.compile(r"[\t\x20-\x7e\x80-\xff]*")
_ZERO_DURATION: Final = re.compile(r"[-+]?(0|([0.]+[nuµμm]?[smh])+)")
_PERCENTAGE: Final = re.compile(r"\s*([0-9]{1,9}(\.[0-9]{1,20})?)\s*%?\s*")
_MAX_PERCENT: Final = 100
_OCTAL: Final = re.compile(r"[-+]?0[0-9_]+")
_EXAMPLE_PORTS: Final = {
    Kind.OPTIONAL_MULTIADDR: 5001,
    Kind.IPFS_ADDRESS: 5001,
    Kind.HTTP_ADDRESS: 8888,
    Kind.HTTP_ADDRESSES: 9094,
}
_MAX_SHOWN_CHARS: Final = 80
_SHORTEST_S: Final = 0.001
"""The shortest allowed duration. Go allows any positive one, but a shorter one would busy the event loop."""


def check(setting: Setting, value: JSONValue) -> object:
    """Check ``value`` and return it with durations in seconds and lists as tuples.

    Raises:
        ValueError: the value is not allowed. The message contains no secret or password.

    """
    check_kind, _ = _KINDS[setting.kind]
    return check_kind(setting, setting.default if is_unset(setting, value) else value)


def is_unset(setting: Setting, value: JSONValue) -> bool:
    """Tell whether ``value`` leaves the setting as it was, as most zero values do in Go."""
    if setting.kind is Kind.DURATION and isinstance(value, str):
        return not value or (setting.is_unset_when_zero and bool(_ZERO_DURATION.fullmatch(value)))
    if setting.kind is Kind.PERCENTAGE:
        return value is None or value == ""
    if value is None:
        return setting.is_unset_when_zero or setting.kind in {Kind.NUMBER, Kind.DURATION}
    return setting.is_unset_when_zero and not value and type(value) is type(setting.default)


def from_environment(setting: Setting, text: str) -> JSONValue:
    """Convert the text of an environment variable to JSON. Lists are comma-separated.

    Raises:
        ValueError: ``text`` cannot be converted.

    """
    _, parse = _KINDS[setting.kind]
    if parse is None:
        raise ValueError("cannot be set by an environment variable")
    try:
        return parse(text)
    except ValueError:
        raise _not_allowed(setting, text) from None


# As in Go's strconv.ParseBool.
TRUE_TEXTS: Final = frozenset({"1", "t", "T", "true", "TRUE", "True"})
FALSE_TEXTS: Final = frozenset({"0", "f", "F", "false", "FALSE", "False"})


def _flag_from_text(text: str) -> JSONValue:
    if text not in TRUE_TEXTS | FALSE_TEXTS:
        raise ValueError(text)
    return text in TRUE_TEXTS


def _number_from_text(text: str) -> JSONValue:
    """Convert ``text`` like Go's ``strconv.ParseInt`` with base 0."""
    return int(text, 8 if _OCTAL.fullmatch(text) else 0)


def _list_from_text(text: str) -> JSONValue:
    return [part.strip() for part in text.split(",") if part.strip()]


def _pairs_from_text(text: str) -> JSONValue:
    """Convert ``user:password,...`` or ``name:tag,...``."""
    pairs = (pair.partition(":") for pair in text.split(",") if pair.strip())
    return {name: value for name, _, value in pairs}


def _not_allowed(setting: Setting, value: object, allowed: str | None = None) -> ValueError:
    shown = "the value (not shown)" if setting.kind in SECRET_KINDS else f"{value!r}"
    if len(shown) > _MAX_SHOWN_CHARS:
        shown = shown[:_MAX_SHOWN_CHARS] + "..."
    return ValueError(f"{shown} is not allowed; it must be {allowed or setting.kind.value}")


def _check_type(setting: Setting, value: JSONValue) -> object:
    value = setting.default if value is None else value  # As in Go, null means the default.
    if not isinstance(value, type(setting.default)):
        raise _not_allowed(setting, value)
    return value


def _number(setting: Setting, value: JSONValue) -> int:
    if isinstance(value, bool) or not isinstance(value, int):
        raise _not_allowed(setting, value)
    if setting.minimum is not None and value < setting.minimum:
        raise _not_allowed(setting, value, f"a whole number of at least {setting.minimum:g}")
    return value


def _percentage(setting: Setting, value: JSONValue) -> float:
    if str(value).lower() in {"off", "false"}:
        return 0.0
    if not (match := _PERCENTAGE.fullmatch(str(value))):
        raise _not_allowed(setting, value)
    percent = float(match[1])
    if 0 < percent < 1:  # It could mean 0.9 % or 90 %.
        hint = f"a percentage from 1 to 100, not a fraction; for {percent:.0%}, write {percent * 100:.0f}"
        raise _not_allowed(setting, value, hint if percent >= 1 / _MAX_PERCENT else None)
    if percent > _MAX_PERCENT:
        raise _not_allowed(setting, value)
    return percent


def _duration(setting: Setting, value: JSONValue) -> float:
    if setting.is_off_when_zero and type(value) is int and value == 0:
        return 0.0
    if not isinstance(value, str):
        raise _not_allowed(setting, value)
    seconds = parse_duration(value)
    if setting.is_off_when_zero and seconds == 0:
        return 0.0
    if seconds > 0:
        seconds = max(seconds, _SHORTEST_S)
    if setting.minimum is not None and seconds < setting.minimum:
        off = ', or "0s" for off' if setting.is_off_when_zero else ""
        raise _not_allowed(setting, value, f"a duration of at least {setting.minimum:g} s{off}")
    return seconds


def _texts(setting: Setting, value: JSONValue) -> tuple[str, ...]:
    if value is None or value == "":
        return ()
    values = [value] if isinstance(value, str) else value
    if not isinstance(values, list):
        raise _not_allowed(setting, value)
    texts = tuple(text for text in values if isinstance(text, str))
    if len(texts) != len(values):
        raise _not_allowed(setting, value)
    return texts


def _multiaddr(text: str) -> str:
    if _is_plain_tcp_address(text):  # This saves each command the import of the multiaddr package.
        return text
    try:
        return str(parse_multiaddr(text))
    except ValueError as error:
        raise ValueError(f"{error}; write, for example, /ip4/127.0.0.1/tcp/9096") from error


def _is_plain_tcp_address(text: str) -> bool:
    """Tell whether ``text`` has the form ``/ip4/ADDRESS/tcp/PORT``, with no leading zeros."""
    match text.split("/"):
        case ["", "ip4", host, "tcp", port]:
            with suppress(ValueError):
                return (
                    str(IPv4Address(host)) == host
                    and 0 <= int(port) <= _MAX_PORT
                    and str(int(port)) == port
                )
    return False


def _multiaddrs(setting: Setting, value: JSONValue) -> tuple[str, ...]:
    return tuple(map(_multiaddr, _texts(setting, value)))


def _http_address(setting: Setting, value: JSONValue) -> str:
    if not isinstance(value, str):
        raise _not_allowed(setting, value)
    parse_endpoint(value, example_port=_EXAMPLE_PORTS[setting.kind])
    return value


def _http_addresses(setting: Setting, value: JSONValue) -> tuple[str, ...]:
    return tuple(_http_address(setting, text) for text in _texts(setting, value))


def _daemon_address(setting: Setting, value: JSONValue) -> str:
    address = "" if value == "" else _http_address(setting, value)
    if address and getattr(parse_endpoint(address), "port", None) == 0:
        raise ValueError("no daemon can listen on port 0; write the port that it reports")
    return address


def _ipfs_address(setting: Setting, value: JSONValue) -> str:
    return MANAGED if value == MANAGED else _daemon_address(setting, value)


def _one_of(allowed: tuple[str, ...], setting: Setting, value: JSONValue) -> str:
    if value not in allowed:
        raise _not_allowed(setting, value)
    return str(value)


def _tags(setting: Setting, value: JSONValue) -> dict[str, str]:
    pairs = {} if value is None else value
    if not isinstance(pairs, dict):
        raise _not_allowed(setting, value)
    tags = {name: text or "" for name, text in pairs.items() if isinstance(text, str | None)}
    if len(tags) != len(pairs):
        raise _not_allowed(setting, value)
    return tags


def _peer_ids(setting: Setting, value: JSONValue) -> object:
    return tuple(_peer_id(setting, text) for text in _texts(setting, value))


def _optional_peer_ids(setting: Setting, value: JSONValue) -> object:
    if value == "":
        # An empty string is ambiguous: it could mean null or the empty list.
        raise _not_allowed(setting, value)
    return None if value is None else _peer_ids(setting, value)


def _peer_id(setting: Setting, text: str) -> str:
    try:
        return str(PeerID.parse(text))
    except InvalidPeerID as error:
        raise _not_allowed(setting, text) from error


def _secret(setting: Setting, value: JSONValue) -> str:
    if value is None or value == "":
        return ""
    if not isinstance(value, str) or not _HEX_SECRET.fullmatch(value):
        raise _not_allowed(setting, value)
    return value.lower()


def _auth_secret(setting: Setting, value: JSONValue) -> str:
    # A secret from a file ends in a line end.
    secret = str(_check_type(setting, value)).rstrip("\r\n")
    try:
        authorization_of(secret)
    except ValueError:
        raise _not_allowed(setting, value) from None
    return secret


def _credentials(setting: Setting, value: JSONValue) -> dict[str, str] | None:
    if value is None:
        return None
    pairs = value if isinstance(value, dict) else {}
    credentials = {user: password for user, password in pairs.items() if isinstance(password, str)}
    if not credentials or len(credentials) != len(pairs):
        raise _not_allowed(setting, value)
    if not all(map(all, credentials.items())):
        raise ValueError("a user name or a password is empty; give each user a password")
    return credentials


def _users(setting: Setting, value: JSONValue) -> dict[str, User]:
    if value is None:
        return {}
    # An empty object could mean that nobody may use the APIs, or that everybody may.
    if not isinstance(value, dict) or not value:
        raise _not_allowed(setting, value)
    return users_of(value)


def _headers(setting: Setting, value: JSONValue) -> dict[str, tuple[str, ...]]:
    if value is None:
        return {}
    if not isinstance(value, dict):
        raise _not_allowed(setting, value)
    headers = {name: _texts(setting, texts) for name, texts in value.items()}
    for name, texts in headers.items():
        if not _HEADER_NAME.fullmatch(name) or not all(map(_HEADER_VALUE.fullmatch, texts)):
            raise _not_allowed(setting, {name: list(texts)})
    return headers


_KINDS: Final[dict[Kind, tuple[_Check, Callable[[str], JSONValue] | None]]] = {
    Kind.TEXT: (_check_type, str),
    Kind.SECRET: (_secret, str),
    Kind.AUTH_SECRET: (_auth_secret, str),
    Kind.PRIVATE_KEY: (_check_type, str),
    Kind.TEXTS: (_texts, _list_from_text),
    Kind.MULTIADDRS: (_multiaddrs, _list_from_text),
    Kind.OPTIONAL_MULTIADDR: (_daemon_address, str),
    Kind.IPFS_ADDRESS: (_ipfs_address, str),
    Kind.IPFS_NETWORK: (partial(_one_of, ("private", "public")), str),
    Kind.HTTP_ADDRESS: (_http_address, str),
    Kind.HTTP_ADDRESSES: (_http_addresses, _list_from_text),
    Kind.PEER_IDS: (_peer_ids, _list_from_text),
    Kind.OPTIONAL_PEER_IDS: (_optional_peer_ids, _list_from_text),
    Kind.FLAG: (_check_type, _flag_from_text),
    Kind.NUMBER: (_number, _number_from_text),
    Kind.PERCENTAGE: (_percentage, str),
    Kind.DURATION: (_duration, str),
    Kind.CREDENTIALS: (_credentials, _pairs_from_text),
    Kind.USERS: (_users, users_from_text),
    Kind.HEADERS: (_headers, _pairs_from_text),
    Kind.OBJECT: (_check_type, None),
    Kind.TAGS: (_tags, _pairs_from_text),
    Kind.DISK_METRIC: (partial(_one_of, ("freespace", "reposize")), str),
    Kind.LOG_LEVEL: (partial(_one_of, ("debug", "info", "warning", "error")), str),
}
"""For each kind: the check of a value, and the parser of an environment variable, if one can set it."""
