"""The events of ``watch``, and their form in ``GET /raft/watch``."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, TypeAlias, cast

import msgspec

from node.api.results import PinStatus, result_from_json
from pinstate.pin import Pin
from pinstate.pin_json import pin_from_json, pin_to_json


class _Event:
    __slots__ = ()

    def to_json(self) -> dict[str, Any]:
        """Return the fields ``event`` and ``data`` of ``GET /raft/watch``, for :func:`json.dumps`."""
        name, data = event_to_json(cast("Event", self))
        return {"event": name, "data": data}


@dataclass(frozen=True, slots=True)
class PinAdded(_Event):
    """A pin was committed. It may replace an earlier pin of its CID, for example with other holders."""

    pin: Pin

    @property
    def cid(self) -> str:
        """The CID that the event is about."""
        return self.pin.cid_text


@dataclass(frozen=True, slots=True)
class PinRemoved(_Event):
    """The removal of a pin was committed."""

    cid: str


@dataclass(frozen=True, slots=True)
class StatusChanged(_Event):
    """The members report a new status for a CID. A status that lasts only briefly may have no event."""

    status: PinStatus

    @property
    def cid(self) -> str:
        """The CID that the event is about."""
        return self.status.cid


@dataclass(frozen=True, slots=True)
class MembersChanged(_Event):
    """The cluster has these members now."""

    peer_ids: tuple[str, ...]
    names: Mapping[str, str] = field(default_factory=dict, compare=False, kw_only=True)
    """Their names as ``raft-node status`` shows them, by peer ID. Empty from release 0.3 or earlier."""


@dataclass(frozen=True, slots=True)
class LeaderChanged(_Event):
    """The watched peer knows a new leader, or None."""

    peer_id: str | None
    name: str = field(default="", compare=False, kw_only=True)
    """Its name as ``raft-node status`` shows it. Empty without a leader, and from release 0.3 or earlier."""


@dataclass(frozen=True, slots=True)
class EventsMissed(_Event):
    """Events were lost. A program that keeps a copy of the pins must read them again."""

    reason: str


Event: TypeAlias = (
    PinAdded | PinRemoved | StatusChanged | MembersChanged | LeaderChanged | EventsMissed
)


def event_to_json(event: Event) -> tuple[str, dict[str, Any]]:
    """Return the fields ``event`` and ``data`` with which ``GET /raft/watch`` sends ``event``."""
    match event:
        case PinAdded(pin):
            return "pin_added", pin_to_json(pin)
        case PinRemoved(cid):
            return "pin_removed", {"cid": cid}
        case StatusChanged(status):
            fields = msgspec.to_builtins(status)
            if status.size_bytes is None:  # A watch does not ask for sizes.
                del fields["size"]
            return "status_changed", fields
        case MembersChanged(peer_ids):
            return "members_changed", {"peer_ids": list(peer_ids), "names": dict(event.names)}
        case LeaderChanged(peer_id):
            return "leader_changed", {"peer_id": peer_id, "name": event.name}
        case EventsMissed(reason):
            return "events_missed", {"reason": reason}


def event_from_json(name: str, data: Mapping[str, Any]) -> Event | None:
    """Return the event with this name and data, or None if only a later release knows the name.

    Raises:
        ValueError: ``data`` is malformed.

    """
    event: Event | None = None
    match name, data:
        case "pin_added", _:
            event = PinAdded(pin_from_json(data))
        case "pin_removed", {"cid": str(cid)}:
            event = PinRemoved(cid)
        case "status_changed", _:
            event = StatusChanged(result_from_json(data, PinStatus))
        case "members_changed", {"peer_ids": list(peer_ids)}:
            names = msgspec.convert(data.get("names", {}), dict[str, str])
            event = MembersChanged(tuple(map(str, peer_ids)), names=names)
        case "leader_changed", {"peer_id": str() | None as peer_id}:
            event = LeaderChanged(peer_id, name=msgspec.convert(data.get("name", ""), str))
        case "events_missed", {"reason": str(reason)}:
            event = EventsMissed(reason)
        case "pin_removed" | "members_changed" | "leader_changed" | "events_missed", _:
            raise ValueError(f"the event {name} is malformed")
    return event
