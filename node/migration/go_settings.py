"""Adapts service.json where IPFS Cluster would read it differently."""

from __future__ import annotations

import json
from typing import Final

from node.config.schema import JSONValue
from node.migration.peer_folder import text_of

_GO_INFORMER: Final[JSONValue] = {"disk": {"metric_ttl": "30s", "metric_type": "freespace"}}
"""Go's default. Go does not start without an informer, and earlier versions of this program wrote none."""
_INFORMER_NOTE: Final = (
    "service.json has no informer, and ipfs-cluster-service does not start without one. Its "
    "default (disk, freespace) is added."
)


def settings_for_go(content: bytes) -> tuple[bytes, list[str]]:
    """Return the service.json for a Go peer, and a note for each change to ``content``."""
    document = json.loads(content)
    notes = []
    if not document.get("informer"):
        document["informer"] = _GO_INFORMER
        notes.append(_INFORMER_NOTE)
    apis = document.get("api") or {}
    for name in ("restapi", "pinsvcapi"):
        api = apis.get(name) or {}
        has_no_address = "http_listen_multiaddress" in api and not api["http_listen_multiaddress"]
        if has_no_address and not api.get("basic_auth_credentials"):
            del apis[name]
            notes.append(
                f"api.{name} has no address, so ipfs-cluster-service would serve it on the default "
                "port, without a password. The section is removed from service.json."
            )
    return text_of(document) if notes else content, notes
