"""Replaces the operating system's lookups, so that no test asks a name server."""

import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from unittest.mock import patch

_HANG_S = 30


@dataclass
class Names:
    """A name that ends in ``.hangs.test`` gets no answer before ``release`` is set."""

    addresses: dict[str, list[str]] = field(default_factory=lambda: {"here.test": ["127.0.0.1"]})
    asked: list[str] = field(default_factory=list)
    release: threading.Event = field(default_factory=threading.Event)


@contextmanager
def fake_names() -> Iterator[Names]:
    names, real = Names(), socket.getaddrinfo

    def getaddrinfo(host, port, family=0, type=0, proto=0, flags=0):  # noqa: A002
        def numeric(address):
            return real(address, port, family, type, proto, flags | socket.AI_NUMERICHOST)

        name = host.decode() if isinstance(host, bytes) else host
        if flags & socket.AI_NUMERICHOST or not name.endswith(".test"):
            return numeric(host)
        names.asked.append(name)
        if name.endswith(".hangs.test"):
            names.release.wait(_HANG_S)
        if name not in names.addresses:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return [each for address in names.addresses[name] for each in numeric(address)]

    with patch("socket.getaddrinfo", getaddrinfo):
        try:
            yield names
        finally:
            names.release.set()
