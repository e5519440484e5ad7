"""The addresses in the files of Go peers that this program skips with a warning."""

from __future__ import annotations

import re
from typing import Final

_OTHER_TRANSPORT: Final = re.compile(r"/udp/[0-9]+(/|$)|/(webrtc|p2p-circuit)(/|$)")
"""QUIC, WebTransport and WebRTC run over UDP. ``p2p-circuit`` is a relay."""
_PEER_ID_AT_END: Final = re.compile(r"/(p2p|ipfs)/[^/]+/?$")


def is_skipped(address: str, *, needs_id: bool = False) -> bool:
    """Tell whether ``address`` has a transport that this program lacks.

    With ``needs_id``, an address without a peer ID is skipped too, as in Go. The records of a
    ``/dnsaddr`` name contain the IDs.
    """
    if not address.startswith("/"):
        return False
    has_id = address.startswith("/dnsaddr/") or _PEER_ID_AT_END.search(address)
    return bool(_OTHER_TRANSPORT.search(address)) or (needs_id and not has_id)
