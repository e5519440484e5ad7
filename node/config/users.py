"""The users of the HTTP APIs and their roles: the setting ``consensus.raft_node.api_users``.

No message contains a password. A role or a malformed name is not shown either, because it may be a
password in the wrong place.
"""

import re
from dataclasses import dataclass, field
from enum import IntEnum
from typing import Final

from node.config.sections.setting import JSONValue
from node.config.unknown_keys import shown_key

API_USERS: Final = "consensus.raft_node.api_users"

_UNDECODED: Final = re.compile("[\ud800-\udfff\ufffd]")
"""The characters that stand for bytes which are not UTF-8."""


class Role(IntEnum):
    """What a user may do. Each role includes the lower ones."""

    READ = 1
    WRITE = 2
    ADMIN = 3

    def __str__(self) -> str:
        return self.name.lower()


_ROLES: Final = {str(role): role for role in Role}


@dataclass(frozen=True, slots=True)
class User:
    """The password and the role of one user."""

    password: str = field(repr=False)
    role: Role


def users_of(entries: dict[str, JSONValue]) -> dict[str, User]:
    """Return the users by their names. Raises ValueError if an entry is malformed."""
    return {name: _user(name, entry) for name, entry in entries.items()}


def _user(name: str, entry: JSONValue) -> User:
    # HTTP's basic authentication ends the name at the first colon.
    if not name or ":" in name or name != name.strip() or not name.isprintable():
        raise ValueError(
            "a user name is empty, has a colon or a control character, or a space at its start or end"
        )
    user = f"user {shown_key(name)}"
    fields = {key.casefold(): v for key, v in entry.items()} if isinstance(entry, dict) else {}
    if (
        not isinstance(entry, dict)
        or len(entry) != len(fields)
        or {*fields} != {"password", "role"}
    ):
        raise ValueError(f'{user} must be an object with exactly the keys "password" and "role"')
    password, role = fields["password"], fields["role"]
    if not isinstance(password, str) or not password:
        raise ValueError(f"the password of {user} must be a string that is not empty")
    if _UNDECODED.search(name + password):
        raise ValueError(f"the name or the password of {user} is not in UTF-8")
    if not isinstance(role, str) or role not in _ROLES:
        raise ValueError(f'the role of {user} must be "read", "write" or "admin"')
    return User(password, _ROLES[role])


def users_from_text(text: str) -> JSONValue:
    """Convert ``name:role:password,...`` to the JSON of the setting. Raises ValueError."""
    users: dict[str, JSONValue] = {}
    for entry in filter(str.strip, text.split(",")):
        name, role, password = entry.lstrip().split(":", 2)
        if name in users:
            raise ValueError("a name is given twice")
        users[name] = {"password": password, "role": role}
    return users
