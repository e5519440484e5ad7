"""``PinTracker.Verify``: has this peer's tracker verify its copies (``node.rpc.verify``)."""

from __future__ import annotations

from functools import partial
from typing import Final

import trio

from node.content.members.go_services import in_time
from node.rpc.error_codes import ANSWERED_ERRORS
from node.rpc.methods import PIN_TRACKER_VERIFY
from node.rpc.remote_method import Method
from node.rpc.verify import MAX_REASON_BYTES, VerifyReply, VerifyRequest
from node.tracker.interface import PinTracker
from node.tracker.verification import Finding, Verification, Verifies

_UNSUPPORTED: Final = (Finding.UNSUPPORTED.value, "its pin tracker cannot verify")


def verify_method(tracker: PinTracker) -> dict[str, Method]:
    """Return the method by its name."""
    return PIN_TRACKER_VERIFY.handler(in_time(partial(verify, tracker)))


async def verify(tracker: PinTracker, request: VerifyRequest) -> VerifyReply:
    """Return the reply to ``request``. Pins with the same age are one batch for the tracker."""
    if not isinstance(tracker, Verifies):
        return VerifyReply(results=[_UNSUPPORTED] * len(request.pins))
    by_age: dict[float, list[bytes]] = {}
    for cid, max_age_s in dict(request.pins).items():
        by_age.setdefault(max_age_s, []).append(cid)
    found: dict[bytes, Verification] = {}

    async def run(cids: list[bytes], max_age_s: float) -> None:
        wait_s, heals = request.wait_s, request.heals
        try:
            found.update(
                await tracker.verify(cids, max_age_s=max_age_s, wait_s=wait_s, heals=heals)
            )
        except ANSWERED_ERRORS as error:
            found.update(dict.fromkeys(cids, Verification(Finding.NOT_CHECKED, str(error))))

    async with trio.open_nursery() as nursery:
        for max_age_s, cids in by_age.items():
            nursery.start_soon(run, cids, max_age_s)
    results = (found[cid] for cid, _ in request.pins)
    return VerifyReply(results=[(finding.value, _short(reason)) for finding, reason in results])


def _short(reason: str) -> str:
    return reason.encode(errors="replace")[:MAX_REASON_BYTES].decode(errors="ignore")
