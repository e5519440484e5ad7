"""``PinTracker.Verify``: has this peer's tracker verify its copies (``node.rpc.verify``)."""

from functools import partial
from typing import Final

from node.content.members.go_services import in_time
from node.rpc.asking import call_each
from node.rpc.error_codes import ANSWERED_ERRORS
from node.rpc.methods import PIN_TRACKER_VERIFY
from node.rpc.remote_method import Method
from node.rpc.verify import MAX_REASON_BYTES, VerifyReply, VerifyRequest
from node.rpc.wire import shortened
from node.tracker.interface import PinTracker
from node.tracker.verification import Finding, ResumesChecks, Verification, Verifies

_UNSUPPORTED: Final = (Finding.UNSUPPORTED.value, "its pin tracker cannot verify")


def verify_method(tracker: PinTracker) -> dict[str, Method]:
    """Return the method by its name."""
    return PIN_TRACKER_VERIFY.handler(in_time(partial(verify, tracker)))


async def verify(tracker: PinTracker, request: VerifyRequest) -> VerifyReply:
    """Return the reply to ``request``. Pins with the same age are one batch for the tracker."""
    if not isinstance(tracker, Verifies):
        return VerifyReply(results=[_UNSUPPORTED] * len(request.pins))
    if request.resumed and isinstance(tracker, ResumesChecks):
        await tracker.resume_checks(request.resumed)
    by_age: dict[float, list[bytes]] = {}
    for cid, max_age_s in dict(request.pins).items():
        by_age.setdefault(max_age_s, []).append(cid)
    verify_batch = partial(tracker.verify, wait_s=request.wait_s, heals=request.heals)
    found: dict[bytes, Verification] = {}

    async def run(age_s: float) -> None:
        cids = by_age[age_s]
        try:
            found.update(await verify_batch(cids, max_age_s=age_s))
        except ANSWERED_ERRORS as error:
            found.update(dict.fromkeys(cids, Verification(Finding.NOT_CHECKED, str(error))))

    await call_each(run, list(by_age))
    results = (found[cid] for cid, _ in request.pins)
    return VerifyReply(results=[(f.value, shortened(why, MAX_REASON_BYTES)) for f, why in results])
