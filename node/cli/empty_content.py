"""Finds out whether pinned content has any data, with few reads."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from http import HTTPStatus
from itertools import islice
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import quote

from node.api.errors import ClusterError

if TYPE_CHECKING:
    from node.client.json_client import JSONClient

_MAX_EMPTY_BYTES: Final = 1_000_000
_MAX_EMPTY_FOLDERS: Final = 1000
"""A folder beyond one of these two limits counts as not empty, because reading all of it would take long."""
_FIRST_ENTRIES: Final = 20
"""The size of the first page that is read of each folder."""


def is_empty(client: JSONClient, cid: str, size_bytes: int | None) -> bool:
    """Tell whether ``cid`` is an empty file, or a folder that has only empty files and folders.

    Raises ``ClusterError`` if the peer cannot read it.
    """
    if (size_bytes or 0) > _MAX_EMPTY_BYTES:
        return False
    paths = [cid]
    for path in islice(paths, _MAX_EMPTY_FOLDERS):
        read = partial(client.get, f"/ipfs/{quote(path, errors='surrogateescape')}")
        try:
            # The peer reads a block for each entry, and the first entries usually decide.
            node = read({"format": "json", "limit": str(_FIRST_ENTRIES)})
            if node.get("more") and not _has_data(node):
                node = read({"format": "json"})
        except ClusterError as error:
            if error.status == HTTPStatus.UNPROCESSABLE_ENTITY:  # It is neither file nor folder.
                return False
            raise
        if _has_data(node):
            return False
        entries = node.get("entries") or []
        paths += [f"{path}/{each['name']}" for each in entries if each["kind"] == "folder"]
    return len(paths) <= _MAX_EMPTY_FOLDERS


def _has_data(node: Mapping[str, Any]) -> bool:
    items = (node, *(node.get("entries") or []))
    return any(each["kind"] != "folder" and each.get("size") != 0 for each in items)
