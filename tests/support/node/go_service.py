"""The service.json that Go's ``init`` wrote, and changes to it."""

import json
from typing import Any

from tests.support.paths import VECTORS

_RECORDED = VECTORS / "fixtures/ipfs-cluster/service/service.json"


def go_service(patch: dict[str, Any]) -> dict[str, Any]:
    """Return the recorded file with a JSON merge patch, in which None removes a key."""
    return patched(json.loads(_RECORDED.read_text()), patch)


def patched(document: object, patch: dict[str, Any]) -> dict[str, Any]:
    result = dict(document) if isinstance(document, dict) else {}
    for key, value in patch.items():
        if value is None:
            result.pop(key, None)
        else:
            result[key] = patched(result.get(key), value) if isinstance(value, dict) else value
    return result
