"""What a holder finds when it verifies a pin, and how a status tells of damage.

A holder *verifies* a pin by reading every block that the pin covers, without the network, and with every
hash checked. Damage is a missing block, a wrong hash, or a block that the disk fails to read again and again.
"""

from collections.abc import Mapping, Sequence
from enum import StrEnum
from typing import Final, NamedTuple, Protocol, runtime_checkable

from node.errors import Cause
from node.rpc.causes import causes_in

DAMAGED: Final = "the copy is damaged"
"""Begins the error of a damaged copy, whose status is PIN_ERROR. Other members compare it."""
UNHEALABLE: Final = f"{DAMAGED}, and cannot be healed in place"
"""Begins that error if the pin needs another holder."""
NO_SOURCE: Final = f"{DAMAGED}, and no member has the block"
"""Begins that error if the holder has asked all members for a block in vain."""
NO_PIN: Final = "the IPFS daemon has no pin of it"
"""The reason of NOT_CHECKED if there is no copy to read. Other members compare it."""
DAEMON_DIED: Final = "the IPFS daemon has died"
"""Begins the reason of NOT_CHECKED if the daemon died under this check, or twice under earlier ones."""


class Finding(StrEnum):
    """The result of a verification. The values are sent between members."""

    WHOLE = "whole"
    HEALED = "healed"
    """The copy was damaged, and a verification after the healing found it whole."""
    DAMAGED = "damaged"
    PENDING = "pending"
    """The verification or the healing goes on. Ask again."""
    NOT_CHECKED = "not_checked"
    """The copy could not be read for another reason than damage, or the member has no pin of it."""
    UNSUPPORTED = "unsupported"
    """The holder cannot verify. Its status alone decides whether it has a copy."""

    @property
    def is_whole(self) -> bool:
        """Whether every block was read."""
        return self in {Finding.WHOLE, Finding.HEALED}


class Verification(NamedTuple):
    """The result for one pin on one holder."""

    finding: Finding
    reason: str = ""
    """Why the copy is damaged, or was not checked."""

    @property
    def causes(self) -> Cause:
        """The causes of ``reason``. Members and programs' own trackers give only the text."""
        return causes_in(self.reason)


@runtime_checkable
class Verifies(Protocol):
    """A tracker that can verify and heal its copies."""

    async def verify(
        self, cids: Sequence[bytes], *, max_age_s: float, wait_s: float, heals: bool = True
    ) -> Mapping[bytes, Verification]:
        """Return a result for each of ``cids``, from a verification that began at most ``max_age_s`` ago.

        What is not finished after ``wait_s`` is PENDING, and goes on in the background. The caller asks
        again with a ``max_age_s`` that has grown by the time since. Damage is always recorded. Without
        ``heals``, its healing does not begin before the next retry of failed pins.
        """
        ...

    def is_newly_pinned(self, cid: bytes) -> bool:
        """Tell whether this tracker pinned ``cid`` after the latest write of its pin. False if in doubt."""
        ...


@runtime_checkable
class ResumesChecks(Protocol):
    """A tracker that stops the checks under which its IPFS daemon dies."""

    async def resume_checks(self, cids: Sequence[bytes]) -> None:
        """Allow one more check of each of a page of ``cids``. Only ``pin verify`` may cause this call."""
        ...
