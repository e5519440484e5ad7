"""A stand-in for fastecdsa. libp2p always imports it, but calls it only for the obsolete handshake SECIO."""

from types import SimpleNamespace

curve = SimpleNamespace(Curve=object)
point = SimpleNamespace(Point=object)
keys = SimpleNamespace()
