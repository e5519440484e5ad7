"""A peer in follower mode changes no pin, whoever asks and whatever is due."""

import json
from pathlib import Path

import pytest
import trio

from node.content.placement.replaced_pins import marked
from node.http.rest.app import build_app
from pinstate.cid import cid_text, raw_sha256_cid
from pinstate.pin import NANOSECONDS_PER_S, Pin
from pinstate.pin_json import pin_to_json
from pinstate.state import PinState
from tests.support.node.cluster_fakes import OTHER, OWN, Member
from tests.support.node.fakes import (
    FakeConsensus,
    api_config,
    client_of,
    fake_backend,
    pinning_service,
)
from tests.unit.node.content.upkeep_rig import without_counts

STORED = Pin.of(raw_sha256_cid(b"stored"))
OLD, NEW = STORED.cid_text, cid_text(raw_sha256_cid(b"new"))
FILE = {"files": {"file": b"content"}}


@pytest.mark.parametrize(
    ("api", "request_line", "body"),
    [
        ("rest", f"POST /pins/{NEW}", {}),
        ("rest", f"POST /pins/{NEW}?pin-update={OLD}", {}),
        ("rest", f"DELETE /pins/{OLD}", {}),
        ("rest", "POST /pins", {"json": {"cid": OLD}}),
        ("rest", "POST /pins", {"json": {"cid": OLD, "expected": pin_to_json(STORED)}}),
        ("rest", "DELETE /pins", {"json": {"cid": OLD}}),
        ("rest", "POST /add?stream-channels=false", FILE),
        ("rest", "POST /add?stream-channels=false&no-pin=true", FILE),
        ("rest", "POST /raft/repair", {}),
        ("rest", f"POST /raft/drain/{OTHER}", {}),
        ("pinning", "POST /pins", {"json": {"cid": NEW}}),
        ("pinning", f"POST /pins/{OLD}", {"json": {"cid": NEW}}),
        ("pinning", f"DELETE /pins/{OLD}", {}),
    ],
)
async def test_write_is_refused(tmp_path: Path, api: str, request_line: str, body: dict) -> None:
    member, config = Member(), api_config(tmp_path)
    member.consensus.pins = PinState([STORED])
    content = member.content(settings={"follower_mode": True})
    rest = build_app(fake_backend(FakeConsensus(), config, content=content))

    async with client_of(
        rest if api == "rest" else pinning_service(config, content=content)
    ) as client:
        response = await client.request(*request_line.split(), **body)

    assert "configured to be in follower mode. Write operations are disabled" in response.text
    assert api == "pinning" or "not-done" == json.loads(response.text)["outcome"]
    assert ([], []) == (member.consensus.committed, member.consensus.unpinned)


@pytest.mark.slow
@pytest.mark.parametrize("is_follower", [False, True])
async def test_follower_expires_moves_and_replaces_nothing(
    autojump_clock, is_follower: bool
) -> None:
    member = Member()
    expiring = Pin.of(raw_sha256_cid(b"1")).replace(expire_at=100 * NANOSECONDS_PER_S)
    replaced = marked(Pin.of(raw_sha256_cid(b"2")), raw_sha256_cid(b"removed"))
    factors = {"replication_factor_min": 1, "replication_factor_max": 1}
    orphan = Pin.of(raw_sha256_cid(b"3"), allocations=[b"\x00\x01x"], **factors)
    vacated = Pin.of(raw_sha256_cid(b"4"), allocations=[OWN.multihash], **factors)
    member.consensus.pins = PinState([expiring, replaced, orphan, vacated])
    settings = {"state_sync_interval_s": 60, "follower_mode": is_follower}
    content = member.answer_statuses().content(settings=settings)

    with trio.move_on_after(600):
        await without_counts(content).run()
    await content.repinning.vacate(OWN)

    changed = {*member.consensus.unpinned, *(pin.cid for pin in member.consensus.committed)}
    assert (0 if is_follower else 4) == len(changed)
