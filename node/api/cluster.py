"""The methods of a cluster, which embedded peers and HTTP clients share."""

from __future__ import annotations

import logging
import os
from abc import abstractmethod
from collections.abc import (
    AsyncGenerator,
    Awaitable,
    Callable,
    Iterable,
    Iterator,
    Mapping,
    Sequence,
)
from contextlib import aclosing, contextmanager, suppress
from datetime import date
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from node.api.bulk import BulkCalls, name_to_remove
from node.api.calls import reading
from node.api.content_calls import ContentCalls
from node.api.errors import (
    ClusterError,
    InvalidRequest,
    NotDone,
    NotFound,
    Unsupported,
    WaitFailed,
)
from node.api.events import Event
from node.api.known_files import KnownFiles
from node.api.pin_names import has_record, names_of, seen_as
from node.api.pin_query import (
    SHOW_PIN,
    CIDLike,
    MemberLike,
    checked_address,
    checked_cid,
    checked_fields,
    checked_path,
    checked_peer_id,
    checked_text,
    query_of,
)
from node.api.results import PeerInfo, PinStatus, SearchHit, SearchPage
from node.api.search_query import DEFAULT_HITS, MAX_HITS, search_query
from node.api.upkeep import UpkeepCalls
from node.api.upload import Added, Upload, log_warnings, parts_of
from node.api.upload_parts import Part
from node.api.upload_stream import Streamed
from node.api.usage_results import Usage
from node.api.waiting import FIRST_POLL_S, LAG_S, PART_TYPES, Waiter
from node.errors import Cause
from pinstate.cid import cid_text, parse_cid
from pinstate.pin import Pin, PinMode, PinType
from pinstate.pin_json import pin_from_json

if TYPE_CHECKING:
    from keys.peer_id import PeerMultiaddr


_LINEARIZABLE: Final = {"consistency": "linearizable"}
_LOCAL: Final = {"consistency": "local"}
"""A removed peer shows its own copy only to a request that names it."""
_MIN_SIZED_STATUS_S: Final = 2.0
"""A peer waits up to a second for the size of a pin."""

logger = logging.getLogger(__name__)


class Cluster(BulkCalls, ContentCalls, UpkeepCalls):
    """The pins and members of a cluster. CIDs and peer IDs are ``str``.

    A call raises :class:`NotDone` if it changed nothing, :class:`OutcomeUnknown` if the change may
    have been made, and :class:`WaitFailed` if the change was made but the holders have not followed.
    A cancelled change may have been made, too.

    ``timeout_s`` covers a whole call, including its wait. It is 60 s by default, and 600 s for
    ``add`` and with ``wait=True``. A call may take two seconds longer to learn its outcome.
    """

    async def pin(
        self,
        cid: CIDLike,
        *,
        name: str = "",
        replication: int | tuple[int, int] | None = None,
        holders: Iterable[MemberLike] | None = (),
        metadata: Mapping[str, str] | None = None,
        expire_in_s: float | None = None,
        mode: PinMode = PinMode.RECURSIVE,
        origins: Iterable[str | bytes | PeerMultiaddr] | None = (),
        adopt: bool = False,
        keep_names: bool = False,
        wait: bool = False,
        timeout_s: float | None = None,
    ) -> Pin:
        """Pin content that IPFS can find, and return the committed pin.

        An earlier pin of the CID keeps its names, and gets ``name`` as well. The result has the date and the
        expiry of ``name``. Only the pin's only name can lower its replication factors.

        Args:
            cid: A CID, or a path such as ``/ipfs/CID/a/b`` or ``/ipns/NAME``.
            name: Kept with the pin.
            replication: The number of holders, a pair of minimum and maximum, or -1 for all members.
                The default is the peer's setting.
            holders: The peer IDs of the members to prefer.
            metadata: Kept with the pin.
            expire_in_s: The cluster removes the pin after this time.
            mode: Whether to pin all linked blocks, or only the root.
            origins: Multiaddrs of IPFS peers that have the content.
            adopt: Hand the copy that this member's Kubo or store already has over to the cluster, so
                that an unpin removes it. A client asks only its first address, and needs the role
                ``admin``.
            keep_names: Refuse a daemon that cannot keep the pin's names, such as a Go daemon.
            wait: Return only when the minimum number of holders store the content, or all for -1.
            timeout_s: For the whole call.

        Raises:
            NotDone: without ``name``, also if the CID is pinned under a name with more copies or for
                longer. With ``adopt``, also if the member has no such copy.
            Unsupported: with ``adopt`` or ``keep_names``, the daemon is a Go peer or of an earlier release.
            WaitFailed: the pin is committed, but too many holders failed or the time is over.

        """
        query = query_of(
            checked_fields(
                name, replication, holders, metadata, expire_in_s, origins, keep_names=keep_names
            )
        )
        if mode not in tuple(PinMode):
            raise InvalidRequest(f"mode must be a PinMode, not {mode!r:.40}")
        query["mode"] = PinMode(mode).name.lower()
        if not isinstance(adopt, bool):
            raise InvalidRequest(f"adopt must be a bool, not {type(adopt).__name__}")
        deadline = self._deadline(timeout_s, is_long=wait)
        commit = self._adopt if adopt else self._pin
        pin = seen_as(await commit(checked_path(cid), query, self._call_s(timeout_s)), name)
        if wait:
            await self._wait_until_pinned(pin, deadline)
        return pin

    async def add(
        self,
        content: bytes | os.PathLike[str] | Streamed,
        *,
        name: str = "",
        replication: int | tuple[int, int] | None = None,
        holders: Iterable[MemberLike] | None = (),
        metadata: Mapping[str, str] | None = None,
        expire_in_s: float | None = None,
        cid_version: int = 0,
        hidden: bool = False,
        car: bool = False,
        skip_unchanged: bool = False,
        keep_names: bool = False,
        wait: bool = False,
        timeout_s: float | None = None,
    ) -> Pin:
        """Upload bytes, a stream, or the file or folder at a ``Path``, and return the committed pin.

        A stream is a binary file object or an iterable of bytes. Async peers and clients also take an
        async one. A file object is read from its position, and stays open. If a stream raises an error,
        the call raises :class:`NotDone` from it.

        Files are streamed. A folder's files whose names begin with a dot are left out unless ``hidden``
        is set, as in ``ipfs add``. A peer also leaves out its own folder, unless that is the ``content``.
        A warning is logged if entries are left out, and if the file or folder at a ``Path`` is empty.

        ``cid_version`` is 0 or 1. With ``car``, the content is a CAR file with a whole DAG, and its root is
        pinned. The other arguments are those of :meth:`pin`, but an upload never lowers a replication
        factor or shortens a life.

        With ``skip_unchanged``, a folder's files are not read if their size, inode and times are those of its
        last such upload. The CID is that of a whole upload. The number of skipped files is logged as INFO.
        The flag needs the ``Path`` of a folder, and no ``car``.

        Raises:
            WaitFailed: the pin is committed, but it could not be read back, or the wait failed.

        """
        query = query_of(
            checked_fields(
                name, replication, holders, metadata, expire_in_s, (), keep_names=keep_names
            )
        )
        if cid_version not in {0, 1}:
            raise InvalidRequest(f"cid_version must be 0 or 1, not {cid_version!r:.40}")
        query |= {"cid-version": str(int(cid_version)), SHOW_PIN: "true"}
        if skip_unchanged and (car or not isinstance(content, os.PathLike)):
            raise InvalidRequest("skip_unchanged needs the Path of a folder, and no CAR")
        if car:
            query["format"] = "car"
        deadline = self._deadline(timeout_s, is_long=True)
        parts = await parts_of(
            content, self._run_blocking, has_hidden=hidden, peer_folder=self._peer_folder
        )
        if skip_unchanged and isinstance(content, os.PathLike):
            added = await self._send_changes(content, query, parts, deadline)
        else:
            added = await self._send("/add", query, parts, deadline)
        root = added.lines[-1]["cid"]
        with _after_commit(Pin.of(parse_cid(root), name=name, metadata=metadata), "added"):
            if isinstance(content, os.PathLike):
                await self._run_blocking(partial(log_warnings, parts, added.empty_parts))
            if shown := added.lines[-1].get("pin"):
                pin = pin_from_json(shown)
            else:  # Daemons of Go and of 0.8 do not show it.
                pin = seen_as(await self._read_back(root, query, deadline), name)
        if wait:
            await self._wait_until_pinned(pin, deadline)
        return pin

    async def unpin(
        self,
        cid: CIDLike,
        *,
        name: str | None = None,
        wait: bool = False,
        force: bool = False,
        timeout_s: float | None = None,
    ) -> Pin:
        """Remove the pin of a CID or IPFS path, and return it.

        With ``name``, remove only that name, and return the pin with that name's date and expiry. The
        content stays while the pin has other names; :meth:`get` then still finds it. A ``Pin`` that
        :meth:`pin`, :meth:`add` or a search by name has returned also stands for only its name.

        With ``wait``, return only when each member reports that it no longer holds the content, unless
        another name keeps it.

        ``force`` also removes a pin with several names, a part of a sharded file that has no root, and a
        root whose parts cannot be read. It needs the role ``admin``.

        Raises:
            NotFound: the CID is not in the pinset, or its pin lacks ``name``.
            NotDone: the pin has several names, and the call has neither ``name`` nor ``force``.
            Unsupported: with ``name``, the daemon is a Go peer or of an earlier release.
            WaitFailed: the pin is removed, but a member keeps the content or cannot tell.

        """
        path = checked_path(cid)
        if name is not None and force:
            raise InvalidRequest("force removes all names, so give either name or force")
        deadline = self._deadline(timeout_s, is_long=wait)
        waiter = self._waiter(deadline)
        with reading():
            parts = await waiter.sharded_parts([path]) if wait else set()
        call_s = min(self._call_s(timeout_s), self._left_s(deadline))
        if name is None:
            pin, stays = await self._unpin_item(cid, path, call_s, force=force)
        else:
            pin, stays = await self._unpin_name(path, checked_text("name", name), call_s)
        if wait and not stays:
            cluster_dag = cid_text(pin.reference) if pin.reference else None
            sharded = {pin.cid_text: cluster_dag} if pin.type == PinType.META else {}
            with _after_commit(pin, "removed"):
                await waiter.until_removed([pin.cid_text], sharded, parts, self._left_s(deadline))
        return pin

    async def get(
        self, cid: CIDLike, *, local: bool = False, timeout_s: float | None = None
    ) -> Pin | None:
        """Return the pin of a CID, or None if the pinset has none.

        The answer includes every change that was acknowledged before the call. With ``local``, it is
        from the peer's own copy, which needs no leader and may be out of date. That copy is also read
        at a Go daemon and under a Go leader, because Go peers confirm no reads.

        Raises:
            Unavailable: no leader answers.

        """
        with reading():
            return await self._find(checked_cid(cid), self._call_s(timeout_s), is_local=local)

    async def pins(
        self, *, local: bool = False, timeout_s: float | None = None
    ) -> AsyncGenerator[Pin]:
        """Yield all pins. They are as fresh as those of :meth:`get`.

        ``timeout_s`` limits the wait for each pin, so the loop may take any time.

        Raises:
            Unavailable: no leader answers, or the list broke off.

        """
        timeout_s = self._call_s(timeout_s)
        for query in (_LOCAL,) if local else (_LINEARIZABLE, {}):
            with reading(), ignoring_go_leader():
                async with aclosing(self._pins(query, timeout_s)) as pins:
                    async for pin in pins:
                        yield pin
                return

    async def search(
        self,
        *,
        name: str | None = None,
        name_prefix: str | None = None,
        ignore_case: bool = False,
        metadata: Mapping[str, str] | None = None,
        holder: MemberLike | None = None,
        since: date | str | None = None,
        before: date | str | None = None,
        limit: int = DEFAULT_HITS,
        cursor: str | None = None,
        local: bool = False,
        timeout_s: float | None = None,
    ) -> SearchPage:
        """Return a page of the pins that meet all given conditions, as fresh as those of :meth:`get`.

        The newest pin is first. With ``name_prefix``, the pins are in the order of their names.
        With ``name`` or ``name_prefix``, the ``timestamp`` of the pin takes the place of ``created``.
        They find a pin with several names by each of them, and show it with that name's date and expiry.

        Args:
            name: The whole name.
            name_prefix: The start of the name.
            ignore_case: Applies to ``name`` and ``name_prefix``.
            metadata: The pin has all these keys with these values.
            holder: The name or ID of a peer that is to hold the content.
            since: The earliest ``created``: a ``datetime`` with a time zone, a ``date`` (0:00 UTC), or
                either one as text in RFC 3339.
            before: ``created`` is earlier than this.
            limit: The most hits on the page, up to 1000.
            cursor: That of the previous page. The conditions must be the same.
            local: As in :meth:`get`.
            timeout_s: For the whole call.

        Raises:
            Unsupported: only Go daemons or those of an earlier release answer.
            Unavailable: no leader answers, or the peer that wrote ``cursor`` does not.

        """
        if type(limit) is not int:
            raise InvalidRequest(f"limit must be an int, not {type(limit).__name__}")
        query = {"limit": str(limit)} | search_query(
            name=name,
            name_prefix=name_prefix,
            ignore_case=ignore_case,
            metadata=metadata,
            holder=holder,
            since=since,
            before=before,
            cursor=cursor,
        )
        with reading():
            return await self._read(self._search, query, self._call_s(timeout_s), is_local=local)

    async def search_all(
        self,
        *,
        name: str | None = None,
        name_prefix: str | None = None,
        ignore_case: bool = False,
        metadata: Mapping[str, str] | None = None,
        holder: MemberLike | None = None,
        since: date | str | None = None,
        before: date | str | None = None,
        page_size: int = MAX_HITS,
        local: bool = False,
        timeout_s: float | None = None,
    ) -> AsyncGenerator[SearchHit]:
        """Yield the hits of all pages of :meth:`search`. ``timeout_s`` applies to each page."""
        cursor = None
        while True:
            page = await self.search(
                name=name,
                name_prefix=name_prefix,
                ignore_case=ignore_case,
                metadata=metadata,
                holder=holder,
                since=since,
                before=before,
                limit=page_size,
                cursor=cursor,
                local=local,
                timeout_s=timeout_s,
            )
            for hit in page.hits:
                yield hit
            if (cursor := page.cursor) is None:
                return

    async def status(self, cid: CIDLike, *, timeout_s: float | None = None) -> PinStatus:
        """Ask the members what they do about a CID. It is ``unpinned`` if the pinset lacks it.

        Raises:
            Unavailable: no member reports the pin, and no leader confirms that the pinset lacks it.

        """
        cid, deadline = checked_cid(cid), self._now() + self._call_s(timeout_s)
        with reading():
            status = await self._status_in_time(cid, self._call_s(timeout_s))
            states = {peer.status for peer in status.peers.values()} - {"cluster_error"}
            if states != {"unpinned"}:
                return status
            # A peer that has just started, or that lags, may not know the pin yet.
            pin = await self._find(cid, self._left_s(deadline), is_local=False)
            return (
                status if pin is None else await self._status_in_time(cid, self._left_s(deadline))
            )

    async def _status_in_time(self, cid: str, timeout_s: float) -> PinStatus:
        """Ask for the size only if the wait for it cannot use up ``timeout_s``."""
        return await self._status(cid, timeout_s, with_size=timeout_s >= _MIN_SIZED_STATUS_S)

    async def peers(self, *, timeout_s: float | None = None) -> list[PeerInfo]:
        """Return all members. A member that does not answer has an ``error``."""
        with reading():
            return await self._peers(self._call_s(timeout_s))

    async def usage(self, *, timeout_s: float | None = None) -> Usage:
        """Return the limit, the pinned bytes and the free space of each member, and the largest pins.

        It needs no leader. A number that is not known is None, for example if a member is down.

        Raises:
            Unsupported: only daemons of Go, or of release 0.4 or older, answer.

        """
        with reading():
            return await self._usage(self._call_s(timeout_s))

    async def add_peer(self, address: MemberLike, *, timeout_s: float | None = None) -> PeerInfo:
        """Add a running peer that waits for a cluster, and return when it is a voter.

        ``address`` is a multiaddr that ends in the peer ID, or the ID of a peer whose address the
        cluster knows.

        Raises:
            Unsupported: ``address`` is a multiaddr, and only Go daemons answer.
            OutcomeUnknown: the peer has not caught up in time. It may still become a voter.

        """
        is_id = not str(address).startswith("/")
        text = checked_peer_id(address) if is_id else checked_address("address", address)
        return await self._add_peer(text, self._call_s(timeout_s))

    async def remove_peer(self, peer_id: MemberLike, *, timeout_s: float | None = None) -> None:
        """Remove a member, whether it runs or not. Content that only this member stores may be lost.

        Raises:
            NotFound: the peer is not a member. A Go daemon reports success instead.
            NotDone: the other voters would have no majority. A Go daemon checks that only if a Python
                peer leads.

        """
        await self._remove_peer(checked_peer_id(peer_id), self._call_s(timeout_s))

    async def promote_peer(self, peer_id: MemberLike, *, timeout_s: float | None = None) -> None:
        """Make a member a voter, once it has caught up.

        Raises:
            NotFound: the peer is not a member.
            Unsupported: only Go daemons answer.
            NotDone: the member is down or has not caught up in time, or the leader is a Go peer.

        """
        await self._set_vote(checked_peer_id(peer_id), self._call_s(timeout_s), is_voter=True)

    async def demote_peer(self, peer_id: MemberLike, *, timeout_s: float | None = None) -> None:
        """Make a running member a non-voter. It still stores content and accepts writes.

        Raises:
            NotFound: the peer is not a member.
            Unsupported: only Go daemons answer.
            NotDone: the member or the leader may be a Go peer, or no majority of voters would work.

        """
        await self._set_vote(checked_peer_id(peer_id), self._call_s(timeout_s), is_voter=False)

    async def transfer_leadership(
        self, peer_id: MemberLike | None = None, *, timeout_s: float | None = None
    ) -> str:
        """Make a member the leader, by default the voter with the longest log. Return its peer ID.

        Raises:
            Unsupported: only Go daemons answer.
            NotDone: the leadership stays, for example because the leader is a Go peer.

        """
        target = None if peer_id is None else checked_peer_id(peer_id)
        return await self._transfer_leadership(target, self._call_s(timeout_s))

    def watch(self) -> AsyncGenerator[Event]:
        """Yield the changes of pins, of their status, of the members and of the leader.

        The watch begins with the iteration. Its first events are ``LeaderChanged`` and
        ``MembersChanged``, which tell the current state. ``EventsMissed`` marks each gap.

        Raises:
            Unsupported: only Go daemons answer.
            Unavailable: the peer has stopped, or no daemon answers.

        """
        return self._watch()

    # -- what the methods above share

    async def _unpin_item(
        self, item: CIDLike, path: str, timeout_s: float, *, force: bool
    ) -> tuple[Pin, bool]:
        if not force and (name := name_to_remove(item)) is not None:
            with suppress(Unsupported):  # A Go daemon can only remove the whole pin.
                return await self._unpin_name(path, name, timeout_s)
        return await self._unpin(path, timeout_s, force=force), False

    async def _find(self, cid: str, timeout_s: float, *, is_local: bool) -> Pin | None:
        try:
            return await self._read(partial(self._get, cid), {}, timeout_s, is_local=is_local)
        except NotFound:
            return None

    async def _read[T](
        self,
        read: Callable[[Mapping[str, str], float], Awaitable[T]],
        query: dict[str, str],
        timeout_s: float,
        *,
        is_local: bool,
    ) -> T:
        """Read with the leader's confirmation, unless ``is_local`` or the leader is a Go peer."""
        deadline = self._now() + timeout_s
        if is_local:
            return await read(query | _LOCAL, timeout_s)
        with ignoring_go_leader():
            return await read(query | _LINEARIZABLE, timeout_s)
        return await read(query, self._left_s(deadline))

    @property
    def _peer_folder(self) -> Path | None:
        """The folder that uploads leave out. A client does not know the folder of its daemon."""
        return None

    @property
    def _cluster_key(self) -> str:
        """Tells this cluster from others, so that each gets its own lists for ``skip_unchanged``."""
        return str(self._peer_folder)

    async def _send_changes(
        self,
        path: os.PathLike[str],
        query: Mapping[str, str],
        parts: Sequence[Part],
        deadline: float,
    ) -> Added:
        # The writer of folders and its hash library would slow the start of every other client.
        from node.api.changed_files import ChangedFiles

        known = KnownFiles([path], self._cluster_key, query)
        send = partial(self._send, deadline=deadline)
        changes = ChangedFiles(parts, query, known, send, self._run_blocking)
        added, summary, warning = await changes.upload()
        logger.info("add %s", summary)
        if warning:
            logger.warning("add %s", warning)
        return added

    async def _send(
        self, path: str, query: Mapping[str, str], parts: Sequence[Part], deadline: float
    ) -> Added:
        body = await self._upload_of(parts, deadline)
        lines = await self._add(path, query, body, self._left_s(deadline))
        return Added(lines, body.empty_parts, body.stamps)

    async def _upload_of(self, parts: Sequence[Part], deadline: float) -> Upload:
        def check_time(_: int) -> None:
            if self._now() > deadline:
                raise NotDone("the upload took longer than timeout_s; nothing is pinned")

        return Upload(parts, self._run_blocking, check_time)

    async def _read_back(self, cid: str, query: Mapping[str, str], deadline: float) -> Pin:
        """Return a pin that was just committed. A Go follower may list none, or an earlier one, at first."""
        deadline = min(deadline, self._now() + LAG_S)
        pause_s = FIRST_POLL_S
        while True:
            pin = await self._find(cid, self._poll_s(deadline), is_local=False)
            if pin is not None and _has_options(pin, query):
                return pin
            if self._now() >= deadline:
                raise ClusterError("the peer does not list it; it lags, or the pin was changed")
            pause_s = await self._waiter(deadline).pause(pause_s, deadline)

    async def _wait_until_pinned(self, pin: Pin, deadline: float) -> None:
        with _after_commit(pin, "added"):
            await self._waiter(deadline).until_pinned(
                pin.cid_text, pin.replication_factor_min, timeout_s=self._left_s(deadline)
            )

    def _waiter(self, deadline: float) -> Waiter:
        async def is_sharded(cid: str) -> bool:
            timeout_s = min(self._timeout_s, self._poll_s(deadline))
            return (await self._get(cid, {}, timeout_s)).type == PinType.META

        async def parts() -> set[str]:
            async with aclosing(self._pins({"filter": PART_TYPES}, self._poll_s(deadline))) as pins:
                return {pin.cid_text async for pin in pins}

        return Waiter(
            status=lambda cid: self._status(cid, min(self._timeout_s, self._poll_s(deadline))),
            statuses=lambda wanted: self._statuses(wanted, self._poll_s(deadline)),
            is_sharded=is_sharded,
            parts=parts,
            now=self._now,
            sleep=self._sleep,
            warn=logger.warning,
            explain=logger.info,
        )

    # -- What a subclass provides. Each primitive does what the named route of the HTTP API does. It
    # raises only the errors of ``node.api.errors``, and ends after ``timeout_s``. That is above 0, and
    # at most ``MAX_OPERATION_TIMEOUT_S`` except for ``_add``. CIDs and peer IDs are well-formed. The
    # options in ``query`` have IPFS Cluster's names, and the primitive must check their values.

    @abstractmethod
    async def _pin(self, path: str, query: Mapping[str, str], timeout_s: float) -> Pin:
        """``POST /pins/<path>``. ``path`` is a CID, or an IPFS path with its leading slash."""

    async def _adopt(self, path: str, query: Mapping[str, str], timeout_s: float) -> Pin:  # noqa: ARG002
        """``POST /raft/adopt/<path>``, always at the same member."""
        raise Unsupported(f"{type(self).__name__} cannot adopt a copy")

    @abstractmethod
    async def _unpin(self, path: str, timeout_s: float, *, force: bool = False) -> Pin:
        """``DELETE /pins/<path>``."""

    async def _unpin_name(self, path: str, name: str, timeout_s: float) -> tuple[Pin, bool]:  # noqa: ARG002
        """``DELETE /raft/keep-names/pins/<path>``; also tell whether other names keep the content."""
        raise Unsupported(f"{type(self).__name__} cannot remove one name of a pin")

    @abstractmethod
    async def _add(
        self, path: str, query: Mapping[str, str], body: Upload, timeout_s: float
    ) -> list[dict[str, Any]]:
        """``POST`` to ``/add`` or a ``path`` like it; return the lines. The last has the root's CID.

        ``body`` is an async iterable of bytes, and has the ``content_type``. Its iteration may raise
        NotDone, which the primitive passes on.
        """

    @abstractmethod
    async def _get(self, cid: str, query: Mapping[str, str], timeout_s: float) -> Pin:
        """``GET /allocations/<cid>``; raises NotFound. ``query`` may have ``consistency``."""

    @abstractmethod
    def _pins(self, query: Mapping[str, str], timeout_s: float) -> AsyncGenerator[Pin]:
        """``GET /allocations``. ``query`` may have ``consistency`` and ``filter``."""

    @abstractmethod
    async def _search(self, query: Mapping[str, str], timeout_s: float) -> SearchPage:
        """``GET /raft/search``."""

    @abstractmethod
    async def _status(self, cid: str, timeout_s: float, *, with_size: bool = False) -> PinStatus:
        """``GET /pins/<cid>``, perhaps with ``size=true``."""

    @abstractmethod
    def _statuses(self, wanted: str, timeout_s: float) -> AsyncGenerator[PinStatus]:
        """``GET /pins?filter=<wanted>``."""

    @abstractmethod
    async def _peers(self, timeout_s: float) -> list[PeerInfo]:
        """``GET /peers``."""

    async def _usage(self, timeout_s: float) -> Usage:  # noqa: ARG002
        """``GET /raft/usage``."""
        raise Unsupported(f"{type(self).__name__} cannot tell the usage")

    @abstractmethod
    async def _add_peer(self, address: str, timeout_s: float) -> PeerInfo:
        """``POST /peers``. ``address`` is a peer ID, or begins with a slash and is not checked yet."""

    @abstractmethod
    async def _remove_peer(self, peer_id: str, timeout_s: float) -> None:
        """``DELETE /peers/<peer_id>``."""

    @abstractmethod
    async def _set_vote(self, peer_id: str, timeout_s: float, *, is_voter: bool) -> None:
        """``POST`` or ``DELETE /raft/voters/<peer_id>``."""

    @abstractmethod
    async def _transfer_leadership(self, peer_id: str | None, timeout_s: float) -> str:
        """``POST /raft/leader/transfer``; return the new leader."""

    @abstractmethod
    def _watch(self) -> AsyncGenerator[Event]:
        """``GET /raft/watch``."""


def _has_options(pin: Pin, query: Mapping[str, str]) -> bool:
    """Tell whether ``pin`` has the name, the replication factors and the metadata that ``query`` gives."""
    if has_record(pin):  # Another name may have written last, or may need more copies.
        return query.get("name", "") in names_of(pin)
    stored = {
        "name": pin.name,
        "replication-min": str(pin.replication_factor_min),
        "replication-max": str(pin.replication_factor_max),
        **{f"meta-{key}": value for key, value in (pin.metadata or {}).items()},
    }
    compared = (key for key in query if key in stored or key.startswith("meta-"))
    return all(stored.get(key, "") == query[key] for key in compared)


@contextmanager
def _after_commit(pin: Pin, done: str) -> Iterator[None]:
    """Report each failure of the block as WaitFailed, because the change is committed."""
    try:
        yield
    except ClusterError as error:
        raise WaitFailed(f"the pin is {done}, but the wait failed: {error}", pin) from error


@contextmanager
def ignoring_go_leader() -> Iterator[None]:
    """Leave the block if its read cannot be confirmed under a Go leader. It has read nothing then."""
    try:
        yield
    except NotDone as error:
        if Cause.GO_LEADER not in error.causes:
            raise
