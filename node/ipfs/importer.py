"""Has the IPFS daemon cut uploaded files into blocks, with the same CIDs as IPFS Cluster's importer."""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterable, Mapping
from contextlib import aclosing
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, Final

from node.errors import IPFSError
from node.ipfs.folders import Folders
from node.ipfs.multipart import NO_FILE, BadUpload, boundary_of, checked_body
from node.ipfs.refusals import blaming_the_client, explaining_damage
from node.rpc.iteration import closing
from pinstate.cid import parse_cid

if TYPE_CHECKING:
    from node.ipfs.daemon import IPFSDaemon

MAX_ROOTS: Final = 100_000
"""Files and folders of one upload that have no folder around them. Each gets a pin."""
MAX_FOLDERS: Final = 1_000_000


@dataclass(frozen=True, slots=True, kw_only=True)
class ImportOptions:
    """How files become blocks. The defaults are those of IPFS Cluster."""

    chunker: str = "size-262144"
    cid_version: int = 0
    hash: str = "sha2-256"
    has_raw_leaves: bool = False
    is_trickle: bool = False
    is_wrapped: bool = False
    """Whether a new folder contains all files."""
    is_nocopy: bool = False
    reports_progress: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class Progress:
    """How much of a file was read."""

    name: str
    read_bytes: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Imported:
    """A file or folder. No pin protects its blocks yet."""

    name: str
    cid: bytes
    size_bytes: int
    is_root: bool
    """Whether no folder of the upload contains it. A root comes right after its contents."""
    car_bytes: int = 0
    """The total size of the blocks in an uploaded CAR file, without their CIDs. 0 for other uploads."""


async def import_files(
    ipfs: IPFSDaemon, body: AsyncIterable[bytes], content_type: str, options: ImportOptions
) -> AsyncGenerator[Imported | Progress]:
    """Store the files of a multipart ``body``. The results are valid only if this ends without error.

    Raises:
        BadUpload, IPFSError: and the errors of ``body``.

    """
    boundary = boundary_of(content_type)
    checked = checked_body(body, boundary)
    answers = ipfs.add(checked, f'multipart/form-data; boundary="{boundary}"', query_of(options))
    roots, is_complete = 0, False
    folders, parents = Folders(ipfs), set[int]()
    async with aclosing(checked), closing(answers):
        with blaming_the_client(), explaining_damage():
            async for answer in answers:
                item = _read(answer, options)
                if isinstance(item, Imported):
                    is_complete = item.is_root
                    roots += item.is_root
                    # Kubo's answer does not say whether an item is a folder, so look it up among the parents
                    # of earlier items. ``parents`` holds hashes of paths to save memory.
                    if hash(item.name) in parents and (new := await folders.settle(item.cid)):
                        item = replace(item, cid=new.cid, size_bytes=new.size_bytes)
                    if not item.is_root:
                        parents.add(hash(item.name.rpartition("/")[0]))
                if roots > MAX_ROOTS:
                    raise BadUpload(f"more than {MAX_ROOTS} files need a folder around them")
                if len(parents) > MAX_FOLDERS:
                    raise BadUpload(f"the upload has more than {MAX_FOLDERS} folders")
                yield item
    if not is_complete:
        raise BadUpload(NO_FILE)


def query_of(options: ImportOptions) -> dict[str, str]:
    """Name every option, because the daemon takes the others from its ``Import`` settings."""
    flags = {
        "pin": False,
        "fast-provide-wait": False,
        "progress": options.reports_progress,
        "nocopy": options.is_nocopy,
        "raw-leaves": options.has_raw_leaves,
        "trickle": options.is_trickle,
        "wrap-with-directory": options.is_wrapped,
    }
    return {
        "chunker": options.chunker,
        "cid-version": str(options.cid_version),
        "hash": options.hash,
        "max-file-links": "174",
        "max-directory-links": "0",
        "max-hamt-fanout": "256",
        **{name: str(value).lower() for name, value in flags.items()},
    }


def _read(answer: Mapping[str, Any], options: ImportOptions) -> Imported | Progress:
    name = str(answer.get("Name", ""))
    try:
        if not answer.get("Hash"):
            return Progress(name=name, read_bytes=int(answer.get("Bytes", 0)))
        return Imported(
            name=name,
            cid=parse_cid(str(answer["Hash"])),
            size_bytes=int(answer.get("Size", 0)),
            is_root=not name if options.is_wrapped else "/" not in name,
        )
    except (TypeError, ValueError) as error:
        raise IPFSError(f"the IPFS daemon gave an unexpected answer to add: {error}") from error
