"""Lets the package ``multiaddr`` accept host names with an underscore, such as ``ipfs_host``.

Docker gives containers such names, and Go accepts them. The package refuses them by the rules of IDNA
whenever it reads or prints an address, also inside py-libp2p. Importing this module replaces its
codec for names. The package then accepts more names, and encodes all others as before.

The change applies to the whole process. A subclass of ``Multiaddr`` would not do, because py-libp2p
creates and prints addresses itself.
"""

from multiaddr.codecs import CODEC_CACHE, domain
from multiaddr.protocols import Protocol


class _HostNameCodec(domain.Codec):  # type: ignore[misc]  # The package has no type annotations.
    def to_bytes(self, proto: Protocol, string: str) -> bytes:
        super().to_bytes(proto, string.replace("_", "x"))
        return string.encode()

    def to_string(self, proto: Protocol, buf: bytes) -> str:
        super().to_string(proto, buf.replace(b"_", b"x"))
        return buf.decode()


CODEC_CACHE["domain"] = _HostNameCodec()
