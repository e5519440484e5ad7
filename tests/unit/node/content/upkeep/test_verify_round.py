"""What a verification of many pins finds about each copy, and what its route answers."""

import json
from collections import Counter
from dataclasses import replace
from pathlib import Path
from unittest.mock import AsyncMock

import pytest
import trio

from keys.peer_id import PeerID
from node.content.upkeep import verify_round
from node.content.upkeep.verify_round import Condition, PinResult, VerifyRound
from node.errors import IPFSError
from node.http.rest.app import build_app
from node.rpc.errors import CallOutcomeUnknown
from node.tracker.interface import PinInfo, TrackerStatus
from node.tracker.verification import Finding, Verification
from pinstate.cid import cid_text, raw_sha256_cid
from pinstate.pin import Pin
from pinstate.state import PinState
from raft_over_libp2p.errors import NoLeader
from tests.support.node.cluster_fakes import OTHER, OWN, THIRD, Member
from tests.support.node.fakes import api_config, client_of, fake_backend
from tests.unit.node.content.upkeep.verify_rig import ABSENT, CID, member_with, pin_on


def round_of(member: Member, *, heals: bool = True) -> VerifyRound:
    return VerifyRound(member.consensus, member.pins(), member.trackers(), member.ipfs, heals=heals)


async def verify(
    member: Member, cids: list[bytes] | None = None, *, heals: bool = True
) -> tuple[dict[str, int], list[PinResult]]:
    verifying = round_of(member, heals=heals)
    results = [result async for step in verifying.run(cids, timeout_s=1) for result in step]
    assert verifying.checked == verifying.total
    return {condition.value: count for condition, count in verifying.copies.items()}, results


def report_own(member: Member, status: TrackerStatus, error: str = "") -> None:
    async def own_status(cid: bytes) -> PinInfo:
        return PinInfo(cid=cid, status=status, since=1, peer=OWN, error=error)

    member.findings[OWN, CID], member.tracker.status = Finding.NOT_CHECKED, own_status


@pytest.mark.parametrize(
    ("finding", "heals", "condition"),
    [
        (Finding.HEALED, True, "healed"),
        (Finding.HEALED, False, "damaged"),
        (Finding.DAMAGED, True, "damaged"),
        (Finding.NOT_CHECKED, True, "not_checked"),
        (Finding.UNSUPPORTED, True, "not_checked"),
    ],
)
async def test_round_counts_each_copy_and_names_the_pin(
    autojump_clock, *, finding: Finding, heals: bool, condition: str
) -> None:
    member = member_with(pin_on(), pin_on(OWN, cid=ABSENT))
    member.findings[OTHER, CID] = finding

    counts, [result] = await verify(member, heals=heals)

    assert ({"whole": 3, condition: 1}, CID) == (counts, result.pin.cid)
    assert [] == member.consensus.committed


async def test_member_that_is_down_is_not_asked_about_each_batch(
    autojump_clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(verify_round, "MAX_VERIFY_PINS", 2)
    member = member_with(*(pin_on(OWN, OTHER, cid=raw_sha256_cid(bytes([n]))) for n in range(9)))
    calls = Counter[PeerID]()

    async def call(peer: PeerID, *_: object, timeout_s: float, **_options) -> bytes:
        calls[peer] += 1
        raise CallOutcomeUnknown("stream reset")

    member.client.call = call

    counts, results = await verify(member)

    assert ({"whole": 9, "not_checked": 9}, {OTHER: 2}) == (counts, calls)
    assert {"", "stream reset"} == {copy.reason for each in results for copy in each.copies}


async def test_long_verification_runs_once_while_the_other_pins_pass(
    autojump_clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(verify_round, "MAX_VERIFY_PINS", 4)
    cids = [raw_sha256_cid(bytes([number])) for number in range(20)]
    member = member_with(*(pin_on(OTHER, cid=cid) for cid in cids))
    member.verify_s[cids[0]] = 60
    verifying = round_of(member)

    async for _ in verifying.run(cids, timeout_s=1):
        assert len(member.verifications) - verifying.checked <= 4
        assert verifying.checked >= 19 or trio.current_time() < 10

    assert (20, 20) == (verifying.copies[Condition.WHOLE], len(member.verifications))
    assert trio.current_time() >= 60


@pytest.mark.parametrize("heals", [True, False])
async def test_lost_pin_is_missing_until_its_holder_has_fetched_it(
    autojump_clock, *, heals: bool
) -> None:
    member = member_with(pin_on(OWN))
    report_own(member, TrackerStatus.UNEXPECTEDLY_UNPINNED)

    async def recover(_cid: bytes) -> None:
        member.findings.clear()

    member.tracker.recover = recover

    assert {"healed" if heals else "missing": 1} == (await verify(member, heals=heals))[0]


@pytest.mark.parametrize(
    ("status", "error", "counts"),
    [
        (TrackerStatus.PINNING, "", {"missing": 1}),
        (TrackerStatus.PIN_ERROR, "no peer provides it", {"missing": 1}),
        (TrackerStatus.PIN_ERROR, "the copy is damaged: a block", {"damaged": 1}),
        (TrackerStatus.CLUSTER_ERROR, "connection refused", {"not_checked": 1}),
        (TrackerStatus.REMOTE, "", {"missing": 1}),
    ],
)
async def test_status_tells_why_a_copy_was_not_verified(
    autojump_clock, status: TrackerStatus, error: str, counts: dict
) -> None:
    member = member_with(pin_on(OWN))
    report_own(member, status, error)

    found, [result] = await verify(member)

    assert counts == found
    assert result.copies[0].reason
    assert error in result.copies[0].reason


@pytest.mark.parametrize("heals", [True, False])
@pytest.mark.parametrize("status", [TrackerStatus.PIN_ERROR, TrackerStatus.PIN_QUEUED])
async def test_copy_that_its_holder_cannot_read_is_not_missing(
    autojump_clock, status: TrackerStatus, *, heals: bool
) -> None:
    member, error = member_with(pin_on(OWN)), "it is blocked and cannot be provided"
    report_own(member, status, error)

    async def fail(cids: list[bytes], **_: object) -> dict[bytes, Verification]:
        return dict.fromkeys(cids, Verification(Finding.NOT_CHECKED, error))

    member.tracker.verify = fail

    assert {"not_checked": 1} == (await verify(member, heals=heals))[0]


async def test_member_without_ipfs_has_no_copy_of_a_pin_for_all_members(autojump_clock) -> None:
    member = member_with(pin_on())
    report_own(member, TrackerStatus.REMOTE)

    assert ({"whole": 2}, []) == await verify(member)


@pytest.mark.parametrize("pin", [pin_on(OWN, THIRD), pin_on(OWN, least=2)], ids=["left", "too few"])
async def test_copy_without_a_holder_is_missing(autojump_clock, pin: Pin) -> None:
    member = member_with(pin)
    member.consensus.members.remove(THIRD)

    assert {"whole": 1, "missing": 1} == (await verify(member))[0]


@pytest.mark.parametrize(
    ("later", "counts"), [([], {}), ([pin_on(THIRD)], {"not_checked": 1})], ids=["removed", "moved"]
)
async def test_holder_that_leaves_during_the_round_lacks_no_copy(
    autojump_clock, later: list[Pin], counts: dict
) -> None:
    member = member_with(pin_on(OTHER), pin_on(OWN, cid=ABSENT))
    member.findings[OTHER, CID], member.verify_s[CID] = Finding.NOT_CHECKED, 5
    verifying = round_of(member)

    async for _ in verifying.run([CID], timeout_s=1):
        if trio.current_time():
            member.consensus.pins = PinState([*later, pin_on(OWN, cid=ABSENT)])

    assert counts == verifying.copies


@pytest.mark.parametrize("cids", [[CID], None], ids=["named", "all"])
async def test_sharded_file_is_verified_by_its_parts(autojump_clock, cids: list | None) -> None:
    member = member_with()
    root, dag, *shards = member.store_sharded_file(CID)
    member.findings[OWN, shards[0].cid] = Finding.DAMAGED
    assert {"whole": 4, "damaged": 1} == (await verify(member, cids))[0]

    member.consensus.pins = PinState([root, dag, shards[1]])
    assert {"whole": 4, "missing": 1} == (await verify(member, cids))[0]

    member.consensus.pins, member.ipfs.error = PinState([root, dag]), IPFSError("no block")
    assert {"whole": 3, "not_checked": 1} == (await verify(member, cids))[0]


async def ask(member: Member, folder: Path, method: str, body: object = None) -> tuple[int, list]:
    pins = member.pins()
    pins.is_follower = True
    backend = fake_backend(
        member.consensus, api_config(folder), pins=pins, trackers=member.trackers()
    )
    async with client_of(build_app(replace(backend, directory=member.directory))) as client:
        response = await client.request(method, "/raft/verify", json=body)
    return response.status_code, [json.loads(line) for line in response.text.splitlines()]


@pytest.mark.parametrize(("method", "condition"), [("POST", "healed"), ("GET", "damaged")])
async def test_route_of_a_follower_streams_the_pins_and_the_counts(
    autojump_clock, tmp_path: Path, method: str, condition: str
) -> None:
    member = member_with(pin_on(OTHER))
    member.findings[OTHER, CID] = Finding.HEALED
    cids = [cid_text(cid) for cid in (CID, ABSENT, CID)]

    status, lines = await ask(member, tmp_path, method, {"cids": cids})

    found = {line["cid"]: line["copies"][0] for line in lines if "cid" in line}
    assert (200, str(OTHER)) == (status, found[cids[0]]["peer"])
    assert [condition, "not_pinned"] == [found[cid]["condition"] for cid in cids[:2]]
    assert lines[-1].items() >= {"checked": 2, condition: 1, "is_complete": True}.items()


@pytest.mark.parametrize("body", [{}, {"cids": "x"}, {"cids": ["no CID"]}, [], {"cid": []}])
async def test_route_refuses_a_malformed_choice_of_pins(tmp_path: Path, body: object) -> None:
    member = member_with(pin_on(OTHER))

    assert 400 == (await ask(member, tmp_path, "POST", body))[0]
    assert [] == member.verifications


async def test_route_verifies_no_outdated_pinset(tmp_path: Path) -> None:
    member = member_with(pin_on(OTHER))
    member.consensus.error = NoLeader(1)

    assert 503 == (await ask(member, tmp_path, "POST"))[0]


async def test_holder_explains_many_unverified_copies_in_one_call(autojump_clock) -> None:
    cids = [raw_sha256_cid(b"%d" % number) for number in range(40)]
    member = member_with(*(pin_on(OTHER, cid=cid) for cid in cids))
    member.findings = {(OTHER, cid): Finding.UNSUPPORTED for cid in cids}
    call = member.client.call = AsyncMock(side_effect=member.client.call)

    assert {"not_checked": 40} == (await verify(member))[0]
    assert ["Verify", "Statuses"] == [each.args[1].method for each in call.call_args_list]
