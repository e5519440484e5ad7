"""The facts under which a member may collect its garbage."""

import pytest

from node.space.collection_rules import Facts, Reason, Risk, obstacle_to, risk_of
from node.tracker.interface import PinInfo, TrackerStatus
from node.tracker.verification import DAMAGED
from pinstate.cid import cid_text, raw_sha256_cid
from pinstate.pin import Pin, PinMode
from raft_over_libp2p.errors import RaftError
from tests.support.node.cluster_fakes import OTHER, OWN, THIRD
from tests.support.node.collection_rig import FILE

BLOCK = raw_sha256_cid(b"block")


def risks(*pins, is_exposed=True):
    return {pin.cid: Risk(pin, "why", frozenset({OWN}), is_exposed) for pin in pins}


LOST_FILE, LOST_BLOCK = risks(Pin.of(FILE)), risks(Pin.of(BLOCK))
LOST_DIRECT = risks(Pin.of(FILE, mode=PinMode.DIRECT))
QUEUED = risks(Pin.of(FILE), is_exposed=False)
AT_RISK = Reason.PINS_AT_RISK
CASES = {
    "nothing is wrong": (Facts(), None, []),
    "a file has no copy": (Facts(risks=LOST_FILE), AT_RISK, [FILE]),
    "a lost block is not here": (Facts(risks=LOST_BLOCK), None, []),
    "a lost block is here": (Facts(risks=LOST_BLOCK, present=[BLOCK]), AT_RISK, [BLOCK]),
    "a lost direct pin is not here": (Facts(risks=LOST_DIRECT), None, []),
    "a queued pin has not begun": (Facts(risks=QUEUED), None, []),
    "a queued pin has its root": (Facts(risks=QUEUED, present=[FILE]), AT_RISK, [FILE]),
    "only the harmed pin is named": (Facts(risks=LOST_BLOCK | LOST_FILE), AT_RISK, [FILE]),
    "too many pins to look at": (Facts(has_more_exposed=True), AT_RISK, []),
    "too many, and a known one": (Facts(has_more_exposed=True, risks=QUEUED), AT_RISK, [FILE]),
    "no survey": (Facts(survey_error=RaftError()), Reason.NO_SURVEY, []),
    "no answer": (Facts(failure="down", risks=LOST_FILE), Reason.SILENT_MEMBER, []),
    "no daemon": (Facts(has_daemon=False, failure="none"), Reason.NO_DAEMON, []),
    "a shared daemon": (Facts(sharer="b", blocking={FILE: "why"}), Reason.SHARED_DAEMON, []),
    "still blocked": (Facts(blocking={FILE: "why"}, late_upload="late"), AT_RISK, [FILE]),
    "an upload through Go": (Facts(late_upload="late"), Reason.LATE_UPLOAD, []),
    "a paused pin": (Facts(begun=[FILE]), Reason.BEING_PINNED, []),
    "forced past a paused pin": (Facts(is_forced=True, begun=[FILE]), Reason.BEING_PINNED, []),
    "forced past lost pins": (
        Facts(is_forced=True, risks=LOST_FILE, has_more_exposed=True),
        None,
        [],
    ),
    "forced without a survey": (Facts(is_forced=True, survey_error=RaftError()), None, []),
    "forced without an answer": (Facts(is_forced=True, failure="down"), None, []),
}


@pytest.mark.parametrize(("facts", "reason", "pins"), CASES.values(), ids=CASES)
def test_obstacle_to_a_collection(facts, reason, pins):
    obstacle = obstacle_to(facts)

    assert (reason, pins) == ((obstacle.reason, list(obstacle.pins)) if obstacle else (None, []))


@pytest.mark.parametrize(
    ("count", "has_more", "end"),
    [(5, False, ")"), (6, False, ", and more)"), (1, True, ", and more)")],
)
def test_obstacle_names_five_pins(count, has_more, end):
    cids = [raw_sha256_cid(bytes([number])) for number in range(count)]

    obstacle = obstacle_to(
        Facts(risks=risks(*map(Pin.of, cids)), present=cids, has_more_exposed=has_more)
    )

    assert obstacle.text.endswith(f"({', '.join(map(cid_text, cids[:5]))}{end}")


@pytest.mark.parametrize(
    ("own", "other", "error", "expected"),
    [
        ("PINNED", "PINNED", "", None),
        ("PINNED", "PIN_ERROR", "no provider", None),
        ("PINNED", "PIN_ERROR", DAMAGED, ({OTHER, THIRD}, True)),
        ("PINNED", "PIN_QUEUED", "", ({OTHER}, False)),
        ("PINNED", "PINNING", "", ({OTHER}, False)),
        ("PINNED", "UNEXPECTEDLY_UNPINNED", "", ({OTHER}, False)),
        ("PINNING", "PIN_ERROR", "no provider", ({OWN, OTHER, THIRD}, True)),
    ],
)
def test_risk_depends_only_on_the_statuses_of_holders(own, other, error, expected):
    holders = [OWN.multihash, OTHER.multihash]
    pin = Pin.of(FILE, replication_factor_min=2, replication_factor_max=2, allocations=holders)
    reports = {OWN: (own, ""), OTHER: (other, error), THIRD: ("PINNED", "")}
    infos = {
        peer: PinInfo(
            cid=FILE, status=TrackerStatus[status], since=1, peer=peer, pin=pin, error=text
        )
        for peer, (status, text) in reports.items()
    }

    risk = risk_of(pin, infos, [OWN, OTHER, THIRD])

    assert expected == (risk and (risk.members, risk.is_exposed))
