"""Uploads a folder without the files that have not changed since its last such upload.

The peer first imports the changed files, without a pin. The client then writes the folders, and uploads them
as a CAR. The peer checks, sends and confirms the DAG of that CAR like that of any other upload. Invariants:

1. A file is skipped only if it has the stamp that it had while an earlier upload read it.
2. The CAR goes only to a peer that refuses an incomplete DAG. A Go peer would pin one, and report success.
3. If a peer refuses either request, all files are uploaded. The result of that upload is the caller's.
4. An upload with a pipe or stream skips nothing, because the whole upload of 3 could not read it again.
"""

import os
from collections import defaultdict
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple, TypeAlias

from node.api.errors import NotDone, OutcomeUnknown, Unsupported
from node.api.known_files import KnownFile, KnownFiles, Listing
from node.api.pin_query import CHECKED_ADD_PATH
from node.api.sizes import size_text
from node.api.upload import Added, RunBlocking, part_of_bytes
from node.api.upload_parts import FILE, FOLDER, Part
from node.ipld.car_writer import encode_header, encode_section
from node.ipld.dag_pb import Link
from node.ipld.folder_writer import folder_blocks
from pinstate.cid import parse_cid

Send: TypeAlias = Callable[[str, Mapping[str, str], Sequence[Part]], Awaitable[Added]]
"""Uploads parts to a path of the API, with a query."""

_WRAP: Final = "wrap-with-directory"
_ONLY_IMPORT: Final = {"no-pin": "true", "local": "true", _WRAP: "true"}


class Changes(NamedTuple):
    """The result of an upload that may have skipped files."""

    added: Added
    """If files were skipped, it has lines only for the other files and for the root."""
    summary: str
    warning: str = ""


class _NoShortcut(Exception):
    """No file can be skipped. The message says why."""


@dataclass(eq=False, repr=False)
class ChangedFiles:
    """One upload of ``_parts``."""

    _parts: Sequence[Part]
    _query: Mapping[str, str]
    _known: KnownFiles
    _send: Send
    _run_blocking: RunBlocking

    async def upload(self) -> Changes:
        """Upload what has changed, or else everything. Raises the errors of ``_send``."""
        top = self._parts[0]
        # The path / has no name, so its entries could not be told from those of a wrapping folder.
        has_folder = top.name and (_WRAP in self._query or top.kind == FOLDER)
        if not has_folder or not all(map(_can_be_read_again, self._parts)):
            added = await self._send("/add", self._query, self._parts)
            return Changes(
                added, "skipped no file, because only folders without pipes are compared"
            )
        listing = await self._run_blocking(self._known.load)
        unchanged = await self._run_blocking(partial(self._unchanged, listing))
        try:
            added = await self._send_changes(unchanged, listing.root)
            summary = self._summary(unchanged)
        except _NoShortcut as reason:
            added, unchanged = await self._send("/add", self._query, self._parts), {}
            summary = f"skipped no file, because {reason}"
        warning = await self._run_blocking(partial(self._save, added, unchanged))
        lines = [line | {"name": _valid_text(str(line.get("name", "")))} for line in added.lines]
        return Changes(added._replace(lines=lines), summary, warning)

    def _unchanged(self, listing: Listing) -> dict[str, KnownFile]:
        found = ((part, listing.files.get(os.fsencode(part.name))) for part in self._parts)
        return {part.name: known for part, known in found if known and known.stamp == part.stamp}

    async def _send_changes(self, unchanged: Mapping[str, KnownFile], like: bytes) -> Added:
        """Pin the folder without reading the ``unchanged`` files. ``like`` is its earlier root."""
        if not unchanged:
            raise _NoShortcut(
                "none is known to be unchanged" if like else "no earlier upload is on record"
            )
        changed = [p for p in self._parts if p.kind != FOLDER and p.name not in unchanged]
        try:
            imported = await self._import(changed)
            root, car = await self._run_blocking(partial(self._car, imported, unchanged, like))
            query = {**self._query, "format": "car", _WRAP: "false"}
            pinned = (await self._send(CHECKED_ADD_PATH, query, [part_of_bytes(car)])).lines[-1]
        except Unsupported as error:
            raise _NoShortcut("the daemon is a Go peer or of an earlier release") from error
        except NotDone as error:
            # Without a status, no peer has refused. A whole upload would fail in the same way.
            if not error.status:
                raise
            raise _NoShortcut("the peer refused an upload of only the changes") from error
        name = "" if _WRAP in self._query else self._parts[0].name
        pinned = {key: pinned[key] for key in pinned if key != "bytes"}
        lines = [line | {"allocations": pinned.get("allocations")} for line in imported.lines]
        empty = [p for p in self._parts if p.kind in {FILE, FOLDER} and not p.expected_bytes]
        return Added(
            [*lines, pinned | {"name": name, "size": root.size_bytes}], empty, imported.stamps
        )

    async def _import(self, changed: Sequence[Part]) -> Added:
        """Put the blocks of ``changed`` on the peer's IPFS daemon. Return a line for each part."""
        if not changed:
            return Added([], [], {})
        # The parts get numbers as names, because JSON alters a name that is not UTF-8.
        numbered = [part._replace(name=str(number)) for number, part in enumerate(changed)]
        try:
            added = await self._send(CHECKED_ADD_PATH, {**self._query, **_ONLY_IMPORT}, numbered)
        except OutcomeUnknown as error:
            # This request pins nothing, so its unknown outcome is not that of the upload.
            raise _NoShortcut("the upload of the changed files broke off") from error
        by_number = {line.get("name"): line for line in added.lines}
        lines = [by_number.get(str(n), {}) | {"name": part.name} for n, part in enumerate(changed)]
        stamps = {changed[int(number)].name: stamp for number, stamp in added.stamps.items()}
        return Added(lines, [], stamps)

    def _car(
        self, imported: Added, unchanged: Mapping[str, KnownFile], like: bytes
    ) -> tuple[Link, bytes]:
        """Return the root, and a CAR with all folders."""
        links = {name: Link(b"", known.cid, known.dag_bytes) for name, known in unchanged.items()}
        entries, blocks = defaultdict[str, list[Link]](list), dict[bytes, bytes]()

        def write(folder: str) -> Link:
            for link, data in folder_blocks(entries.pop(folder, []), like):
                blocks[link.cid] = data
            return link

        try:
            links |= {line["name"]: _link_of(line) for line in imported.lines}
            for part in reversed(self._parts):  # In this order, a folder follows its entries.
                link = write(part.name) if part.kind == FOLDER else links[part.name]
                parent, _, name = part.name.rpartition("/")
                entries[parent].append(Link(os.fsencode(name), link.cid, link.size_bytes))
            root = write("") if _WRAP in self._query else link
        except ValueError as error:
            raise _NoShortcut(f"the folders could not be written ({error})") from error
        return root, encode_header(root.cid) + b"".join(map(encode_section, blocks.items()))

    def _summary(self, unchanged: Mapping[str, KnownFile]) -> str:
        sizes = [part.expected_bytes for part in self._parts if part.name in unchanged]
        total = sum(part.kind == FILE for part in self._parts)
        return f"skipped {len(sizes)} of {total} files ({size_text(sum(sizes))}) as unchanged"

    def _save(self, added: Added, unchanged: Mapping[str, KnownFile]) -> str:
        """Remember the files for the next upload. Return a warning if that fails."""
        files = {os.fsencode(name): known for name, known in unchanged.items()}
        for line in added.lines:
            # JSON turns bytes that are not UTF-8 into U+FFFD, so such a line may be that of another file.
            name = str(line.get("name"))
            if name in added.stamps and (unchanged or "\ufffd" not in name):
                with suppress(ValueError):
                    files[os.fsencode(name)] = KnownFile(added.stamps[name], *_link_of(line)[1:])
        try:
            self._known.save(Listing(_link_of((added.lines or [{}])[-1]).cid, files))
        except (OSError, ValueError) as error:
            return (
                f"cannot remember the files ({error}), so the next upload sends them again. "
                "XDG_CACHE_HOME chooses the folder for that list"
            )
        return ""


def _valid_text(name: str) -> str:
    """Replace the bytes of ``name`` that are not UTF-8, as the answer to a whole upload does."""
    return name.encode(errors="surrogateescape").decode(errors="replace")


def _can_be_read_again(part: Part) -> bool:
    return isinstance(part.content, bytes | Path) and not part.is_pipe


def _link_of(line: Mapping[str, Any]) -> Link:
    """Return the link to what a line of the answer describes, or raise ValueError."""
    match {"size": 0, **line}:
        case {"cid": str(cid), "size": int(size_bytes)} if 0 <= size_bytes < 2**63:
            return Link(b"", parse_cid(cid), size_bytes)
    raise ValueError("the daemon's answer lacks a CID or a size")
