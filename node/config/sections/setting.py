"""The description of a setting, and functions that create the usual ones."""

from dataclasses import dataclass, replace
from enum import Enum
from typing import TypeAlias

JSONValue: TypeAlias = "str | int | float | bool | list[JSONValue] | dict[str, JSONValue] | None"


class Kind(Enum):
    """The kind of a setting's value; error messages contain the description."""

    TEXT = "a string"
    SECRET = "64 hexadecimal digits (32 bytes), as a string"  # noqa: S105
    PRIVATE_KEY = "a private key in base64, as a string"
    AUTH_SECRET = "bearer:TOKEN or basic:USER:PASSWORD, as the AuthSecret in Kubo's configuration"  # noqa: S105
    TEXTS = "a string or a list of strings"
    MULTIADDRS = "a multiaddr such as /ip4/127.0.0.1/tcp/9094, or a list of them"
    OPTIONAL_MULTIADDR = 'a multiaddr such as /ip4/127.0.0.1/tcp/5001, or "" for none'
    IPFS_ADDRESS = 'a multiaddr such as /ip4/127.0.0.1/tcp/5001, "managed", or "" for none'
    IPFS_NETWORK = '"private" or "public"'
    HTTP_ADDRESS = "a multiaddr such as /ip4/127.0.0.1/tcp/8888 or /unix/run/metrics.sock"
    HTTP_ADDRESSES = (
        "a multiaddr such as /ip4/127.0.0.1/tcp/9094 or /unix/run/api.sock, or a list of them"
    )
    PEER_IDS = "a list of peer IDs such as 12D3Koo..."
    OPTIONAL_PEER_IDS = "null, or a list of peer IDs such as 12D3Koo..."
    FLAG = "true or false"
    NUMBER = "a whole number"
    PERCENTAGE = "a percentage from 1 to 100, such as 90, or 0 for off"
    DURATION = 'a duration such as "15s", "500ms" or "2m0s"'
    CREDENTIALS = "null, or an object of user names and passwords with at least one entry"
    USERS = (
        'null, or at least one user, as in {"ann": {"password": "...", "role": "read"}}; in a '
        "variable, NAME:ROLE:PASSWORD with commas between users"
    )
    HEADERS = "an object of header names and lists of strings"
    OBJECT = "an object"
    TAGS = "an object of names and strings"
    DISK_METRIC = '"freespace" or "reposize"'
    LOG_LEVEL = '"debug", "info", "warning" or "error"'


class Effect(Enum):
    """What the daemon does about a changed value."""

    RESTART = "restart"
    RELOADED = "reloaded"
    IGNORED = "ignored"
    REFUSED = "refused"


@dataclass(frozen=True, slots=True)
class Setting:
    """One key. ``default`` is its value in service.json."""

    key: str
    kind: Kind
    default: JSONValue
    meaning: str = ""
    """For an operator. The meaning of an ignored or refused setting is that in IPFS Cluster."""
    effect: Effect = Effect.RESTART
    minimum: float | None = None
    """Smallest allowed number, or duration in seconds."""
    is_unset_when_zero: bool = False
    """0, "" and "0s" mean the default, as in Go."""
    is_optional: bool = False
    """Go omits it from the file if it is empty."""
    when_absent: JSONValue = None
    """The value to use if the section exists but lacks this key.

    Set only where Go does not use the default.
    """
    is_off_when_zero: bool = False
    """A duration of 0 is allowed although it is below ``minimum``."""
    of_new_peer: JSONValue = None
    """The value that a new peer gets in its file, if that is not ``default``."""

    @property
    def env_name(self) -> str:
        """The last part of the environment variable's name."""
        return self.key.replace("_", "").upper()


@dataclass(frozen=True, slots=True)
class Component:
    """The settings at one path in service.json, and the prefix of their environment variables."""

    path: tuple[str, ...]
    env_prefix: str
    meaning: str
    settings: tuple[Setting, ...]

    @property
    def name(self) -> str:
        return ".".join(self.path)

    @property
    def keys(self) -> tuple[str, ...]:
        return tuple(setting.key for setting in self.settings)

    def variable(self, setting: Setting) -> str:
        """Return the name of the environment variable of ``setting``."""
        return f"{self.env_prefix}_{setting.env_name}"


def duration(key: str, default: str, meaning: str, *, minimum: float = 0.001) -> Setting:
    """Return a duration. Zero means the default, unless ``minimum`` allows it."""
    return Setting(
        key, Kind.DURATION, default, meaning, minimum=minimum, is_unset_when_zero=minimum != 0
    )


def period(key: str, default: str, meaning: str) -> Setting:
    """Return a duration of background work. Zero switches that work off."""
    return Setting(key, Kind.DURATION, default, meaning, minimum=1, is_off_when_zero=True)


def count(key: str, default: int, meaning: str, *, minimum: int = 1) -> Setting:
    """Return a whole number. Zero means the default, unless ``minimum`` is 0."""
    return Setting(
        key, Kind.NUMBER, default, meaning, minimum=minimum, is_unset_when_zero=minimum != 0
    )


def flag(key: str, meaning: str, *, default: bool = False, is_optional: bool = False) -> Setting:
    return Setting(key, Kind.FLAG, default, meaning, is_optional=is_optional)


def optional_text(key: str, meaning: str) -> Setting:
    return Setting(key, Kind.TEXT, "", meaning, is_optional=True)


def with_effect(effect: Effect, *settings: Setting) -> tuple[Setting, ...]:
    return tuple(replace(setting, effect=effect) for setting in settings)
