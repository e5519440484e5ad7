"""``pin/add``, ``pin/rm``, ``pin/update`` and ``pin/ls``, which act on the cluster's pinset.

These commands never change a pin of the IPFS daemon themselves. The tracker does that, so a user's own
pin on the daemon stays. All paths of a command are resolved before the first change.
"""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Final

import trio
from starlette.requests import Request
from starlette.types import ASGIApp

from node.api.pin_names import as_named
from node.consensus.interface import pinset_of
from node.consensus.loading import until_loaded
from node.content.cluster_pins import NotPinned
from node.http.backend import Backend
from node.http.body import read_body
from node.http.errors import EXPECTED_ERRORS, APIError, Failure
from node.http.json_objects import json_response
from node.http.pin_options import amend_of
from node.http.proxy.command import Command, with_lines_of
from node.http.proxy.limits import MAX_ARGUMENTS_BYTES, REPLACED_PIN_S
from node.http.proxy.listing import Listing, type_of
from node.http.proxy.replies import streamed
from pinstate.cid import cid_text, cid_texts
from pinstate.log_op import LogOp
from raft_over_libp2p.errors import ProposalRefused

_NOT_PINNED: Final = "not pinned or pinned indirectly"
"""Kubo's error message. Client programs match on this exact text."""


class PinCommands:
    """The commands below ``pin``."""

    def __init__(self, backend: Backend) -> None:
        self._pins = backend.pins
        self._backend = backend
        self._timeout_s = backend.config.operation_timeout_s

    async def add(self, command: Command, request: Request) -> ASGIApp:
        """Commit a pin for each argument. Like ``POST /pins``, this does not wait for the content."""
        mode = command.text("type") or command.text("mode") or "recursive"
        if not command.flag("recursive", "r", default=True):
            mode = "direct"
        named = command.changed({"mode": mode, "name": command.text("name", "n")})
        timeout_s = command.timeout_s(self._timeout_s)
        options = await self._backend.pin_options(named.query, timeout_s)
        cids = await self._required_cids(command, request)

        async def pin(cid: bytes) -> LogOp:
            wanted, amend = options.replace(cid=cid), amend_of(named.query)
            return LogOp.pin(
                await self._pins.pin(wanted, timeout_s=timeout_s, amend=amend, waits=False)
            )

        await self._until_shown(await _change_each(cids, pin, "pinned"), timeout_s)
        return json_response({"Pins": cid_texts(cids)})

    async def remove(self, command: Command, request: Request) -> ASGIApp:
        """Remove the pin of each argument from the pinset."""
        is_recursive = command.flag("recursive", "r", default=True)
        timeout_s = command.timeout_s(self._timeout_s)
        cids = await self._required_cids(command, request)

        async def unpin(cid: bytes) -> LogOp:
            if not is_recursive:
                pin = (await self._pins.latest_state(timeout_s=timeout_s)).get(cid)
                if pin and type_of(pin) != "direct":
                    raise APIError(500, f"{cid_text(cid)} is pinned recursively")
            try:
                return LogOp.unpin(await self._pins.unpin(cid, timeout_s=timeout_s, waits=False))
            except NotPinned:
                raise APIError(500, _NOT_PINNED) from None

        await self._until_shown(await _change_each(cids, unpin, "unpinned"), timeout_s)
        return json_response({"Pins": cid_texts(cids)})

    async def _until_shown(self, ops: Sequence[LogOp], timeout_s: float) -> None:
        """Wait until this peer shows ``ops``. A wait after each commit would add up this peer's lag."""
        deadline = trio.current_time() + timeout_s
        for op in ops:
            await self._backend.consensus.until_applied(op, deadline)

    async def update(self, command: Command, _request: Request) -> ASGIApp:
        """Pin the second path with the options of the first.

        Unless ``unpin=false`` is given, the old pin is removed once the new content is stored.
        """
        if len(command.arguments) != 2:  # noqa: PLR2004 - the old and the new path
            raise APIError(400, 'the two arguments "from-path" and "to-path" are required')
        is_unpinned, timeout_s = (
            command.flag("unpin", default=True),
            command.timeout_s(self._timeout_s),
        )
        options = await self._backend.pin_options(command.query, timeout_s)
        old, new = [await self._resolve(path) for path in command.arguments]
        model = (await self._pins.latest_state(timeout_s=timeout_s)).get(old)
        if model is None or type_of(model) != "recursive":
            raise APIError(500, "'from' cid was not recursively pinned already")  # the text of Kubo
        if new != old:
            pin = options.replace(cid=new)
            if is_unpinned and not pin.expire_at:  # A replacement would not inherit it.
                pin = pin.replace(expire_at=as_named(model, pin.name or model.name).expire_at)
            change = self._pins.replace if is_unpinned else self._pins.update
            await change(old, pin, timeout_s=timeout_s)
            with trio.move_on_after(REPLACED_PIN_S), suppress(ProposalRefused):  # This peer stops.
                while is_unpinned and self._pins.find(old):
                    await self._backend.consensus.raft.changed()
        return json_response({"Pins": cid_texts([old, new])})

    async def ls(self, command: Command, _request: Request) -> ASGIApp:
        """List this peer's copy of the pinset, or the pins of the arguments."""
        self._backend.check_not_removed()
        now_ns = await self._pins.time_for_date() if command.text("name", "n") else 0
        listing = Listing.of(command, now_ns)
        cids = {await self._resolve(path): path for path in command.arguments}
        await until_loaded(self._backend.consensus, cids or None)
        state = pinset_of(self._backend.consensus)
        return streamed(listing.lines(state, cids))

    async def _required_cids(self, command: Command, request: Request) -> Sequence[bytes]:
        """Return the CIDs of the arguments in the URL and in the body."""
        content_type = request.headers.get("content-type", "")
        if content_type.lower().startswith("multipart/"):
            request.state.max_body_bytes = MAX_ARGUMENTS_BYTES  # The server reads this value.
            if body := await read_body(request):
                command = with_lines_of(command, body, content_type)
        if not command.arguments:
            raise APIError(400, 'argument "ipfs-path" is required')  # the text of Kubo
        return [await self._resolve(path) for path in command.arguments]

    async def _resolve(self, path: str) -> bytes:
        """Return the CID of ``path``: a CID, ``<CID>/a/b``, ``/ipfs/<CID>/a/b`` or ``/ipns/<name>``."""
        relative = path.strip("/")
        has_namespace = relative.startswith(("ipfs/", "ipns/", "ipld/"))
        return await self._backend.resolve(relative if has_namespace else f"ipfs/{relative}")


async def _change_each(
    cids: Sequence[bytes], change: Callable[[bytes], Awaitable[LogOp]], done: str
) -> list[LogOp]:
    """Change the pins in order, and return the operations. An error reports how many pins were changed."""
    unique, ops = [*dict.fromkeys(cids)], []
    for count, cid in enumerate(unique):
        try:
            ops.append(await change(cid))
        except EXPECTED_ERRORS as error:
            if not count:
                raise
            failure = Failure.of(error)
            raise APIError(
                failure.status,
                f"{cid_text(cid)}: {failure.message}; the first {count} of {len(unique)} CIDs were {done}",
                outcome="unknown",
            ) from error
    return ops
