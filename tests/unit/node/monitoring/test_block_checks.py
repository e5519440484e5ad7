"""What the overview, `status` and the metrics say about damage, the scrub and certain copies."""

import json
from pathlib import Path

import pytest

from node.cli.overview import print_overview
from node.content.counts.copy_counts import CopyCounts
from node.rpc.methods import PEER_REPORT
from node.rpc.peer_report import ChecksReport, ContentReport, PeerReport, encode_report
from node.rpc.wire import encode_bytes
from pinstate.cid import cid_text, raw_sha256_cid
from pinstate.pin import Pin
from pinstate.state import PinState
from raft_over_libp2p.errors import MalformedMessage
from tests.support.node.cluster_fakes import Client
from tests.support.node.fakes import A, B, C
from tests.unit.node.monitoring.overview_rig import OTHER, counts_with, gathered, metrics_with

CIDS = sorted(cid_text(raw_sha256_cid(b"%d" % number)) for number in range(9))
WHOLE = ChecksReport(healed=2, scrub_interval_s=2_592_000, oldest_check_age_s=1_000_000)
C_IS_DOWN = {"unknown": 5, "complete": 0, "unknown_members": {C: "no route"}, "certain_copies": 2}


def _other_member(checks: ChecksReport | None, repair_after_s: float | None = 600) -> Client:
    content = ContentReport(
        why_full="", leftovers=0, is_draining=False, checks=checks, repair_after_s=repair_after_s
    )
    report = PeerReport(has_ipfs=True, is_disk_full=False, leader=None, content=content)
    return Client({(OTHER, "Cluster.Report"): encode_report(report)})


def _shown(body: dict, capsys: pytest.CaptureFixture[str]) -> str:
    print_overview(body, is_verbose=True)
    return capsys.readouterr().out


@pytest.mark.parametrize(
    ("counts", "certain", "line"),
    [
        (counts_with(**C_IS_DOWN), 2, "2 copies of every pin are certain; node-c does not respond"),
        (
            counts_with(**C_IS_DOWN, new=1),
            2,
            "2 copies of every older pin are certain; node-c does not respond",
        ),
        (
            counts_with(holders=(A, B, C), certain_copies=2),
            1,
            "1 copy of every pin is certain; node-c does not respond",
        ),
        (
            counts_with(holders=(A, C, "gone"), certain_copies=1),
            0,
            "unknown: a pin may have no copy; node-c does not respond",
        ),
        (counts_with(**C_IS_DOWN, age_s=60), None, "unknown: the counts are out of date"),
        (counts_with(holders=(A, C)), None, "unknown: node-c does not respond"),
    ],
)
async def test_verdict_tells_the_copies_that_are_still_certain(
    counts: CopyCounts, certain: int | None, line: str, capsys: pytest.CaptureFixture[str]
) -> None:
    body = await gathered(counts=lambda: counts)

    assert ("unknown", certain) == (body["copies"]["verdict"], body["copies"]["certain_copies"])
    assert f"\ncopies  {line}\n" in _shown(body, capsys)


@pytest.mark.parametrize(
    ("counts", "damage_age_s", "reason"),
    [
        (None, 0, "1 copy is damaged"),
        (counts_with(certain_copies=1), 0, "1 copy is damaged; a pin may have no copy"),
        (
            counts_with(certain_copies=2, age_s=9),
            8,
            "1 copy is damaged; 1 copy of every pin is certain",
        ),
        (
            counts_with(certain_copies=2, too_few=1, age_s=9),
            60,
            "1 copy is damaged; 2 copies of every pin are certain",
        ),
    ],
)
async def test_damaged_copy_is_not_safe_and_not_certain_even_if_the_count_missed_it(
    counts: CopyCounts | None, damage_age_s: float, reason: str
) -> None:
    client = _other_member(ChecksReport(damaged=1, damage_age_s=damage_age_s))

    body = await gathered(client, counts=lambda: counts)

    assert ("degraded", reason) == (body["copies"]["verdict"], body["copies"]["reason"])
    assert (
        "node-b: 1 copy is damaged; see `raft-node pin status --filter error`" in body["problems"]
    )


async def test_status_shows_the_checks_of_each_member_that_can_tell(capsys) -> None:
    body = await gathered(_other_member(ChecksReport(scrub_interval_s=1)), checks=lambda: WHOLE)

    assert (
        "MEMBER  USED  FREE  DAMAGED  HEALED  SCRUB       OLDEST CHECK\n"
        "node-a     -     -  0        2       every 30 d  12 d ago\n"
        "node-b     -     -  0        0       every 1 s   first round\n"
        "node-c     -     -  -        -       -           -\n\n"
    ) in _shown(body, capsys)
    assert ([], None) == (body["notes"], body["members"][2]["checks"])


async def test_status_names_a_few_pins_with_a_lost_block_as_plain_text(capsys, monkeypatch) -> None:
    pins = PinState([Pin.of(CIDS[0], name="a\x1b[2Jb" + "c" * 99)])
    monkeypatch.setattr("node.monitoring.overview.pinset_of", lambda _: pins)
    client = _other_member(ChecksReport(damaged=9, damage_age_s=99, without_source=tuple(CIDS)))

    body = await gathered(client, counts=lambda: counts_with(certain_copies=1))

    shown = _shown(body, capsys)
    assert f"! no member has a block of {CIDS[0]} (a\\x1b[2Jb{'c' * 54}...)\n" in shown
    assert CIDS[:5] == [cid for cid in CIDS if cid in shown]
    assert ("more pins may lack a block" in shown, 0) == (True, body["copies"]["certain_copies"])
    assert "copies  missing: at least 5 pins have no whole copy\n" in shown


@pytest.mark.parametrize(
    "checks", [{"without_source": ["\x1b[2J"]}, {"damaged": -1}, {"oldest_check_age_s": 1e300}]
)
def test_report_with_malformed_checks_is_refused(checks: dict) -> None:
    content = {"why_full": "", "leftovers": 0, "is_draining": False, "checks": checks}
    report = {"has_ipfs": True, "is_disk_full": False, "leader": None, "content": content}

    with pytest.raises(MalformedMessage):
        PEER_REPORT.reply.decode(encode_bytes(json.dumps(report).encode()))


async def test_scrub_and_repair_that_are_off_are_notes_and_no_problems(capsys) -> None:
    client = _other_member(ChecksReport(), repair_after_s=0)

    body = await gathered(client, checks=lambda: WHOLE, repair_after_s=0, counts=counts_with)

    assert _shown(body, capsys).endswith(
        "note: the scrub is off on node-b; set consensus.raft_node.scrub_interval\n"
        "note: automatic repair is off on node-a, node-b; set consensus.raft_node.repair_after\n"
    )
    assert ("safe", 1) == (body["copies"]["verdict"], len(body["problems"]))  # node-c is down.


@pytest.mark.parametrize(("repair_after_s", "advises"), [(600, False), (0, True), (None, True)])
async def test_pin_repair_is_advised_only_if_no_member_repairs_by_itself(
    repair_after_s: float | None, advises: bool
) -> None:
    body = await gathered(
        _other_member(None, repair_after_s), counts=lambda: counts_with(too_few=1)
    )

    assert "1 pin has too few copies" in body["problems"][-1]
    assert advises == ("`pin repair`" in body["problems"][-1])


@pytest.mark.parametrize(
    ("checks", "problem"),
    [
        (ChecksReport(scrub_interval_s=9, unchecked=3), "the scrub cannot check 3 of its pins"),
        (ChecksReport(scrub_interval_s=9, oldest_check_age_s=4000), "its oldest check is more"),
    ],
)
async def test_scrub_that_is_stuck_is_a_problem(checks: ChecksReport, problem: str) -> None:
    assert f"node-a: {problem}" in (await gathered(checks=lambda: checks))["problems"][-1]


async def test_metrics_tell_damage_healing_and_the_oldest_check(tmp_path: Path) -> None:
    text = await metrics_with(tmp_path, checks=lambda: WHOLE)
    first_round = await metrics_with(tmp_path, checks=lambda: ChecksReport(damaged=4))

    assert "\nipfscluster_copies_healed_total 2.0" in text
    assert "\nipfscluster_scrub_oldest_check_age_seconds 1e+06" in text
    assert "\nipfscluster_copies_damaged 4.0" in first_round
    assert "oldest_check" not in first_round
