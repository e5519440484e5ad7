"""Finds the copy that an operator hands over to the cluster.

``ClusterPins.adopt`` commits the pin, and ``OwnedPins.adopting`` records the copy. Invariants:

1. An adoption changes nothing on the IPFS daemon or in the store. Kubo renames a pin by removing it and
   making it again, so a kill would lose it. The record keeps the operator's name for the pin instead.
2. A copy is recorded only after this peer has seen the committed pin in its own pinset. So after a
   refusal, an unknown outcome or a kill, the copy is still the operator's, or its pin was committed.
3. That is one durable write. From then on, the rules for any pin of the cluster apply. For example, a
   member that is not allocated keeps the copy until the holders have verified theirs.
4. The tracker leaves the CID alone from the look at the copy until that write. So the recorded copy is
   the one that the operator meant.
5. The pin covers all content of the copy, and has the same CID. Otherwise an unpin would remove content
   that the cluster never held, or would remove nothing.
"""

from node.ipfs.blocks import cid_versions
from node.ipfs.daemon import HeldPin, IPFSDaemon
from pinstate.cid import cid_text
from pinstate.pin import Pin, PinMode


class CannotAdopt(Exception):
    """This member has no copy that fits the pin."""


async def find_copy(ipfs: IPFSDaemon, pin: Pin) -> HeldPin | None:
    """Return the daemon's pin of the content of ``pin``. Return None if it has the root without a pin.

    Raises:
        CannotAdopt, IPFSError: the message says why.

    """
    if not ipfs.is_configured:
        raise CannotAdopt("this member has no IPFS daemon, so it has no copy to adopt")
    place = "this member's store" if ipfs.is_store else "this member's IPFS daemon"
    if held := await ipfs.held(pin.cid):
        if not fits(held, pin):
            raise CannotAdopt(
                f"{place} holds it with all linked blocks, so adopt it as a recursive pin"
            )
        return held
    for other in cid_versions(pin.cid)[1:]:
        if await ipfs.held(other):
            raise CannotAdopt(f"{place} holds it as {cid_text(other)}, so adopt that CID")
    if ipfs.is_store or await ipfs.absent_among([pin.cid]):
        raise CannotAdopt(
            f"{place} has no copy to adopt; ask the member that has it, or pin it without adopting"
        )
    return None


def fits(held: HeldPin, pin: Pin) -> bool:
    """Tell whether ``pin`` covers all content of ``held``."""
    return held.mode is PinMode.DIRECT or bool(pin.max_depth)
