"""The deprecated methods and arguments of ``Raft``."""

from collections.abc import Awaitable, Callable

from raft_over_libp2p import limits
from raft_over_libp2p.core.membership_change import ChangeKind, MembershipChange
from raft_over_libp2p.deprecation import warn_deprecated
from raft_over_libp2p.errors import LocalProtocolError
from raft_over_libp2p.raft.request_ids import RequestID
from raft_over_libp2p.types import NO_INDEX, Index


class DeprecatedCalls:
    """A base class of ``Raft``."""

    check_caller: Callable[[], None]
    _change: Callable[[ChangeKind, str, float, Index, str], Awaitable[Index]]

    async def change_membership(
        self, change: MembershipChange, *, timeout_s: float, prev_index: Index = NO_INDEX
    ) -> Index:
        """Deprecated: use the method for the kind of ``change``, such as ``add_voter``."""
        self.check_caller()
        warn_deprecated(
            "Raft.change_membership", "join, add_voter, add_nonvoter, demote_voter or remove_server"
        )
        _check_size(change.address)
        return await self._change(
            change.kind, change.server_id, timeout_s, prev_index, change.address
        )


def check_address_argument(address: str) -> None:
    """Warn if ``add_voter`` or ``add_nonvoter`` got an ``address``, and refuse one that is too long."""
    if address:
        warn_deprecated("the argument address", "the ID alone, or Raft.join(server_id, addresses)")
        _check_size(address)


def check_request_id(request: object) -> None:
    """Refuse anything but a ``RequestID``. Programs for 0.1 do not await ``new_request_id``."""
    if not isinstance(request, RequestID):
        raise LocalProtocolError(
            f"nothing was done: request is a {type(request).__name__}, not a RequestID; "
            "write request = await raft.new_request_id()"
        )


def _check_size(address: str) -> None:
    if len(address.encode()) > limits.MAX_SMALL_FIELD_BYTES:
        raise LocalProtocolError(
            f"nothing was changed: the address exceeds {limits.MAX_SMALL_FIELD_BYTES} bytes"
        )
