"""``add``, and ``block/put`` and ``dag/put`` with ``pin=true``: store content, and pin it in the cluster.

The IPFS daemon is told not to pin. Its own pin would have no name, so the peer would take it for the
user's, and never remove it. ``node.content.transfer.uploads`` makes the pins instead, as for ``POST /add``.
A response names no CID until all content is stored.
"""

from collections.abc import AsyncGenerator, AsyncIterable, Mapping
from contextlib import aclosing
from dataclasses import replace
from typing import Any, Final

from starlette.requests import Request
from starlette.types import ASGIApp

from node import limits
from node.account.space import GuardedBody
from node.errors import IPFSError
from node.http.backend import Backend
from node.http.body import BodyStream
from node.http.errors import APIError
from node.http.json_objects import JSONObject, Lines
from node.http.proxy.command import Command
from node.http.proxy.replies import streamed
from node.http.request_notes import note_subject
from node.http.upload.request import UploadRequest, upload_request
from node.http.upload.uploader import Uploader, with_failure
from node.ipfs.commands import checked
from node.ipfs.importer import MAX_ROOTS, query_of
from node.ipfs.multipart import NO_FILE, BadUpload, boundary_of, checked_body
from node.rpc.iteration import closing
from node.work.batches import batched
from pinstate.cid import cid_text, parse_cid

_UNSUPPORTED_FLAGS: Final = ("inline", "preserve-mode", "preserve-mtime")
_UNSUPPORTED_VALUES: Final = (
    "mode", "mtime", "mtime-nsecs", "max-file-links", "max-directory-links", "max-hamt-fanout",
)  # fmt: skip
"""Options of Kubo that change the CID, and that the cluster's uploads lack."""
_WITHOUT_EFFECT: Final = frozenset({"0", "recursive", "direct"})
"""Values of ``_UNSUPPORTED_VALUES`` options that are accepted and ignored.

"recursive" and "direct" are values of IPFS Cluster's own ``mode`` option, which an upload ignores.
"""


class UploadCommands:
    """The commands that store content on the peer's own IPFS daemon."""

    def __init__(self, backend: Backend) -> None:
        self._uploader = Uploader(backend)
        self._uploads = backend.content.uploads
        self._room = backend.content.upload_room
        self._ipfs = backend.ipfs
        self._account = backend.account
        self._backend = backend

    async def add(self, command: Command, request: Request) -> ASGIApp:
        """Handle ``add`` like ``POST /add``. Accepts the options of both Kubo and IPFS Cluster."""
        _refuse_unsupported(command)
        upload = replace(
            await upload_request(_in_cluster_names(command).query, self._backend),
            timeout_s=command.timeout_s(self._backend.config.operation_timeout_s),
        )
        is_silent = command.flag("silent")
        if command.flag("only-hash", "n"):
            return streamed(self._hash(upload, request, is_silent=is_silent))
        content_type = request.headers.get("content-type", "")
        body = BodyStream(request)
        lines = with_failure(self._uploader.store(upload, content_type, body, scope=request.scope))
        return streamed(_as_kubo(lines, is_silent=is_silent))

    async def _hash(
        self, upload: UploadRequest, request: Request, *, is_silent: bool
    ) -> AsyncGenerator[Lines]:
        """Yield the CIDs that an upload would have. The daemon stores nothing."""
        options = {"only-hash": "true", "silent": str(is_silent).lower()}
        async with aclosing(
            self._run("add", query_of(upload.importing) | options, request)
        ) as lines:
            async for line in lines:
                yield [line]

    async def put(self, command: Command, request: Request) -> ASGIApp:
        """Store each part of the body as a block, and pin each block recursively."""
        return streamed(with_failure(self._put(command, request)))

    async def _put(self, command: Command, request: Request) -> AsyncGenerator[list[JSONObject]]:
        self._backend.pins.check_may_write()
        is_local = command.flag("local")
        timeout_s = command.timeout_s(self._backend.config.operation_timeout_s)
        pin = await self._backend.pin_options(command.query, timeout_s)
        unpinned = command.changed({"pin": "false", "encoding": "json", "enc": None, "local": None})
        lines: list[JSONObject] = []
        roots: dict[bytes, None] = {}
        await self._room.check(pin, is_local=is_local)
        async with self._room.uploading():
            async with aclosing(
                self._run(command.name, dict(unpinned.options), request)
            ) as answers:
                async for answer in answers:
                    with checked(command.name, answer):
                        roots[parse_cid(answer.get("Key") or answer["Cid"]["/"])] = None
                    lines.append(answer)
                    if len(lines) > MAX_ROOTS:
                        raise BadUpload(f"the body has more than {MAX_ROOTS} blocks")
            if not roots:
                raise BadUpload(NO_FILE)
            note_subject(request.scope, *map(cid_text, roots))
            for root in roots:
                await self._fetch_links(root, timeout_s)
            await self._uploads.store([*roots], pin, is_local=is_local, timeout_s=timeout_s)
        for batch in batched(lines, limits.MAX_STREAM_CHUNK_PINS):
            yield batch

    async def _fetch_links(self, root: bytes, timeout_s: float) -> None:
        """Fetch the content that a new block links to, as Kubo does for a pin. Other members may hold it."""
        try:
            with self._account.writing():
                await self._ipfs.fetch_dag(root, timeout_s=timeout_s)
        except IPFSError as error:
            raise APIError(
                502, f"nothing was pinned, because a block or its links cannot be read: {error}"
            ) from error

    async def _run(
        self, name: str, options: Mapping[str, str], request: Request
    ) -> AsyncGenerator[dict[str, Any]]:
        """Yield the daemon's answers to a command with the multipart body of ``request``."""
        boundary = boundary_of(request.headers.get("content-type", ""))
        pieces: AsyncIterable[bytes] = BodyStream(request)
        if options.get("only-hash") != "true":
            pieces = GuardedBody(pieces, self._account)
        body = checked_body(pieces, boundary)
        answers = self._ipfs.upload(
            name, body, f'multipart/form-data; boundary="{boundary}"', options
        )
        async with aclosing(body), closing(answers):
            async for answer in answers:
                yield answer


def _refuse_unsupported(command: Command) -> None:
    if command.text("to-files") is not None:
        raise APIError(
            400,
            "the cluster does not support to-files: add the content without it, and then run "
            "`ipfs files cp /ipfs/CID PATH`",
        )
    given = [name for name in _UNSUPPORTED_FLAGS if command.flag(name)]
    given += [n for n in _UNSUPPORTED_VALUES if (command.text(n) or "0") not in _WITHOUT_EFFECT]
    if not command.flag("empty-dirs", "E", default=True):
        given.append("empty-dirs=false")
    if given:
        raise APIError(
            400,
            f"the cluster does not support {', '.join(given)}: add the content at Kubo's own API "
            "with --pin=false, and then pin it here",
        )


def _in_cluster_names(command: Command) -> Command:
    """Return ``command`` with Kubo's options translated to those of ``POST /add``."""
    has_other_hash = (command.text("hash") or "sha2-256").lower() != "sha2-256"
    version = command.text("cid-version") or ("1" if has_other_hash else "0")
    flags = {
        "no-pin": command.flag("no-pin") or not command.flag("pin", default=True),
        "wrap-with-directory": command.flag("wrap-with-directory", "w"),
        "progress": command.flag("progress", "p"),
        "nocopy": command.flag("nocopy"),
        "raw-leaves": command.flag("raw-leaves", default=version == "1" or command.flag("nocopy")),
        "stream-channels": True,  # Kubo always streams its response.
    }
    return command.changed(
        {
            "name": command.text("pin-name") or command.text("name"),
            "layout": "trickle" if command.flag("trickle", "t") else command.text("layout"),
            "chunker": command.text("chunker", "s"),
            "cid-version": version,
            "timeout": None,
            **{name: str(value).lower() for name, value in flags.items()},
        }
    )


async def _as_kubo(
    batches: AsyncGenerator[list[JSONObject]], *, is_silent: bool
) -> AsyncGenerator[Lines]:
    async with aclosing(batches):
        async for batch in batches:
            # Drop the failure line, because ``streamed`` adds one in Kubo's format.
            if not is_silent:
                yield [_added(line) for line in batch if "message" not in line]


def _added(line: JSONObject) -> JSONObject:
    if not line["cid"]:
        return {"Name": line["name"], "Bytes": line.get("bytes", 0)}
    return {"Name": line["name"], "Hash": line["cid"], "Size": str(line.get("size", 0))}
