"""The usage of a small cluster."""

from typing import Any


def view(name: str, **fields: object) -> dict[str, Any]:
    """Return a member that has pinned 50 of 100 bytes, and has 20 bytes of garbage."""
    sizes = {"limit_bytes": 100, "used_bytes": 70, "free_bytes": 30, "pinned_bytes": 50}
    state = {"is_reachable": True, "ipfs": "ok", "ipfs_id": f"kubo-{name}", "unsized_pins": 0}
    return {"id": name, "name": name, **state, **sizes, **fields}


NO_SIZES = {"pinned_bytes": None, "unsized_pins": None}
NOTHING = NO_SIZES | dict.fromkeys(("limit_bytes", "used_bytes", "free_bytes"))
