"""Reads the options of an upload from the query of a request."""

from dataclasses import dataclass
from typing import Final

from starlette.datastructures import QueryParams

from node.http.backend import Backend
from node.http.errors import APIError
from node.http.pin_options import flag
from node.ipfs.importer import ImportOptions
from pinstate.pin import Pin

_IGNORED: Final = frozenset({"mode", "pin-update"})
"""Options of a pin that IPFS Cluster ignores in an upload."""


@dataclass(frozen=True, slots=True, kw_only=True)
class UploadRequest:
    """What a client asks of an upload."""

    pin: Pin
    """The options of the pins, without a CID."""
    importing: ImportOptions
    is_car: bool
    """Whether the body has a CAR file. ``importing`` does not apply to one."""
    is_local: bool
    is_pinned: bool
    is_streamed: bool
    """Whether progress is reported at once, and not only after the success."""
    timeout_s: float
    """The timeout of each commit."""


async def upload_request(query: QueryParams, backend: Backend) -> UploadRequest:
    """Read the options of IPFS Cluster's ``POST /add``, or raise ``APIError`` or ``RaftError``."""
    query = QueryParams([p for p in query.multi_items() if p[0] not in _IGNORED])
    is_car = _choice(query, "format", "unixfs", "car") == "car"
    if is_car and flag(query, "wrap-with-directory"):
        raise APIError(400, "a CAR upload takes one file, which cannot be wrapped with a directory")
    return UploadRequest(
        pin=await backend.pin_options(query),
        importing=_import_options(query),
        is_car=is_car,
        is_local=flag(query, "local"),
        is_pinned=not flag(query, "no-pin"),
        is_streamed=flag(query, "stream-channels", default=True),
        timeout_s=backend.timeout_of(query),
    )


def _import_options(query: QueryParams) -> ImportOptions:
    if flag(query, "shard"):
        raise APIError(400, "shard=true is not supported: the content is stored as a whole")
    usual = ImportOptions()
    cid_version = int(_choice(query, "cid-version", "0", "1"))
    return ImportOptions(
        chunker=query.get("chunker") or usual.chunker,
        cid_version=cid_version,
        hash=query.get("hash") or usual.hash,
        has_raw_leaves=flag(query, "raw-leaves", default=cid_version > 0),
        is_trickle=_choice(query, "layout", "balanced", "trickle") == "trickle",
        is_wrapped=flag(query, "wrap-with-directory"),
        is_nocopy=flag(query, "nocopy"),
        reports_progress=flag(query, "progress"),
    )


def _choice(query: QueryParams, name: str, default: str, other: str) -> str:
    text = query.get(name) or default
    if text not in {default, other}:
        raise APIError(400, f"{name} parameter is invalid: it is {default} or {other}")
    return text
