"""``pin_many`` and ``unpin_many``.

Invariants, besides those of :mod:`node.api.pin_lists`:

1. Each item that is taken from the caller's iterable gets one outcome, in the order of the items.
2. No request is under way while the caller has an outcome. A caller that stops leaves nothing running.
3. At most one batch of items is in memory.
"""

# ruff: noqa: ARG002 - the primitive ignores its arguments until a subclass provides it

from __future__ import annotations

import warnings
import weakref
from collections.abc import AsyncGenerator, AsyncIterable, Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING, Literal

from node import limits
from node.api.batches import Batches
from node.api.calls import Calls
from node.api.errors import ClusterError, InvalidRequest, NotDone, Unsupported
from node.api.pin_lists import ONLY_NAME, groups
from node.api.pin_names import names_of
from node.api.pin_query import (
    EXPIRE_IN,
    CIDLike,
    MemberLike,
    PinFields,
    checked_fields,
    checked_metadata,
    checked_path,
    checked_text,
    text_of_cid,
)
from node.api.results import Result, SearchHit
from node.escaping import escape_controls
from pinstate.pin import Pin, PinMode, PinType, check_field_types
from pinstate.pin_json import pin_to_json

if TYPE_CHECKING:
    from keys.peer_id import PeerMultiaddr


class PinOutcome(Result, frozen=True, kw_only=True):
    """What became of one item of ``pin_many`` or ``unpin_many``."""

    cid: str
    """The item as text."""
    outcome: Literal["done", "not-done", "unknown"]
    error: ClusterError | None = None
    """A :class:`NotDone` or an :class:`OutcomeUnknown`, unless the change is done."""

    @property
    def is_done(self) -> bool:
        """Whether the change is committed."""
        return self.outcome == "done"

    def __str__(self) -> str:
        reason = f" ({self.error})" if self.error else ""
        return escape_controls(f"{self.cid}: {self.outcome}{reason}")


class BulkCalls(Calls):
    """The methods of ``Cluster`` that change many pins."""

    def pin_many(
        self,
        items: Iterable[CIDLike] | AsyncIterable[CIDLike],
        *,
        name: str = "",
        replication: int | tuple[int, int] | None = None,
        holders: Sequence[MemberLike] = (),
        metadata: Mapping[str, str] | None = None,
        expire_in_s: float | None = None,
        mode: PinMode = PinMode.RECURSIVE,
        origins: Sequence[str | PeerMultiaddr] = (),
        keep_names: bool = False,
        timeout_s: float | None = None,
    ) -> AsyncGenerator[PinOutcome]:
        """Pin each of ``items`` while you iterate, and yield their outcomes in the same order.

        Items are taken and sent in batches of up to 500. If you stop early, the rest of the batch may be
        pinned. If ``items`` raises an error, that follows the outcomes of the earlier items. Every other
        failure is in the outcome of an item.

        The options are those of :meth:`pin`, and ``timeout_s`` applies to each item. A CID that is pinned
        already keeps its names. ``name`` keeps the options that are not given, but ``mode`` always applies.
        A call with options and no name could be an edit or a second job, so it is refused for a CID that is
        pinned only under other names. A path is pinned as by :meth:`pin`.

        An item that is a ``Pin`` has its own name and metadata. Its replication factors, expiry and origins
        apply unless the call has that option, and a direct ``Pin`` stays direct. A pinned CID keeps its
        date, unless it gets a new name, mode, expiry or ``holders``.
        """
        given = checked_fields(
            name, replication, holders, metadata, expire_in_s, origins, keep_names=keep_names
        )
        if mode not in tuple(PinMode):
            raise InvalidRequest(f"mode must be a PinMode, not {mode!r:.40}")
        common = {key: value for key, value in given.items() if value}
        common["mode"] = PinMode(mode).name.lower()
        return self._change_many("POST", items, partial(_fields_to_pin, common), timeout_s)

    def unpin_many(
        self, items: Iterable[CIDLike] | AsyncIterable[CIDLike], *, timeout_s: float | None = None
    ) -> AsyncGenerator[PinOutcome]:
        """Remove the pin of each of ``items`` while you iterate, as :meth:`pin_many` adds them.

        A CID that is not in the pinset has the outcome ``not-done``, with the error :class:`NotFound`.
        A ``Pin`` or a hit of a search removes only its name, as in :meth:`unpin`.
        """
        return self._change_many("DELETE", items, _fields_to_unpin, timeout_s)

    def _change_many(
        self,
        method: str,
        items: Iterable[CIDLike] | AsyncIterable[CIDLike],
        fields_of: Callable[[object], PinFields],
        timeout_s: float | None,
    ) -> AsyncGenerator[PinOutcome]:
        """Check the arguments at once. The result warns if it is dropped before its first step."""
        call_s = self._call_s(timeout_s)
        batches = Batches(items, limits.MAX_CLIENT_LIST_PINS, self._now, self._run_blocking)

        async def outcomes() -> AsyncGenerator[PinOutcome]:
            forgotten.detach()
            while batch := await batches.take():
                checked = [_checked(fields_of, item) for item in batch]
                unsent = groups([pin for pin in checked if not isinstance(pin, ClusterError)])
                errors: list[ClusterError | None] = []
                for item, pin in zip(batch, checked, strict=True):
                    if isinstance(pin, ClusterError):
                        yield _outcome(_text_of(item), pin)
                        continue
                    errors = errors or await self._errors_of(method, next(unsent), call_s)
                    yield _outcome(item if isinstance(item, str) else pin["cid"], errors.pop(0))

        started = outcomes()
        called = "pin_many" if method == "POST" else "unpin_many"
        message = f"{called}() changed nothing, because its result was never iterated"
        forgotten = weakref.finalize(started, warnings.warn, message, RuntimeWarning, stacklevel=2)
        return started

    async def _errors_of(
        self, method: str, group: Sequence[PinFields], timeout_s: float
    ) -> list[ClusterError | None]:
        try:
            return await self._change_group(method, group, timeout_s)
        except ClusterError as error:
            return [error] * len(group)

    async def _change_group(
        self, method: str, group: Sequence[PinFields], timeout_s: float
    ) -> list[ClusterError | None]:
        """``POST`` or ``DELETE /pins`` for one of the ``groups`` of a list; return the error of each pin."""
        raise Unsupported(f"{type(self).__name__} cannot change many pins at once")


def _fields_to_pin(common: PinFields, item: object) -> PinFields:
    fields = common | {"cid": checked_path(item)}
    if not isinstance(item, Pin):
        return fields
    try:
        check_field_types(item)
        own = pin_to_json(item)
    except (TypeError, ValueError) as error:
        raise InvalidRequest(str(error)) from error
    if item.type not in {0, PinType.DATA}:
        raise InvalidRequest("the pin is a part of a sharded file, which only an upload can add")
    if item.name:
        fields["name"] = checked_text("name", item.name)
    if item.metadata:
        fields["metadata"] = common.get("metadata", {}) | checked_metadata(item.metadata)
    applies = {
        # ``Pin.of`` has the factors -1 by default, so they do not tell what the caller wants.
        "replication_factor_min": item.replication_factor_min > 0,
        "replication_factor_max": item.replication_factor_max > 0,
        "expire_at": item.expire_at and EXPIRE_IN not in common,
        "origins": item.origins,
    }
    direct = {"mode": "direct"} if item.mode == PinMode.DIRECT else {}
    return {key: own[key] for key in applies if applies[key]} | fields | direct


def name_to_remove(item: object) -> str | None:
    """Return the only name of an ordinary pin or a hit from the cluster. ``Pin.of`` gives no timestamp."""
    pin = item.pin if isinstance(item, SearchHit) else item
    if not (isinstance(pin, Pin) and pin.type == PinType.DATA and pin.timestamp):
        return None
    return pin.name if len(names_of(pin)) == 1 else None


def _fields_to_unpin(item: object) -> PinFields:
    cid, name = checked_path(item), name_to_remove(item)
    return {"cid": cid} if name is None else {"cid": cid, ONLY_NAME: name}


def _checked(fields_of: Callable[[object], PinFields], item: object) -> PinFields | ClusterError:
    try:
        return fields_of(item)
    except InvalidRequest as error:
        return error


def _text_of(item: object) -> str:
    try:
        return text_of_cid(item)
    except InvalidRequest:
        return f"{item!r:.80}"


def _outcome(cid: str, error: ClusterError | None) -> PinOutcome:
    if error is None:
        return PinOutcome(cid=cid, outcome="done")
    is_not_done = isinstance(error, NotDone)
    return PinOutcome(cid=cid, outcome="not-done" if is_not_done else "unknown", error=error)
