"""The HTTP APIs remove no more than a request names."""

from unittest.mock import AsyncMock

import pytest

from node.content.placement.replaced_pins import marked
from node.http.pinning_service import build_pinning_service
from pinstate.cid import raw_sha256_cid
from pinstate.pin import Pin, PinType
from pinstate.pin_json import pin_to_json
from tests.support.node.fakes import (
    FakeClusterPins,
    api_client,
    api_config,
    client_of,
    fake_backend,
)
from tests.unit.node.content.replication.rounds_rig import CID, member_with, pin_on

NEW = Pin.of(raw_sha256_cid(b"new")).replace(pin_update=CID)


@pytest.mark.parametrize(
    ("old", "is_follower", "removed"),
    [
        pytest.param(pin_on(), False, [NEW.cid], id="updated"),
        pytest.param(marked(pin_on(), NEW.cid), False, [CID, NEW.cid], id="replaced"),
        pytest.param(marked(pin_on(), NEW.cid), True, [], id="follower"),
    ],
)
async def test_deleted_pin_takes_only_a_replaced_version_with_it(
    autojump_clock, tmp_path, old, is_follower, removed
):
    member, config = member_with(old, NEW), api_config(tmp_path)
    content = member.content(settings={"follower_mode": is_follower})
    backend = fake_backend(member.consensus, config, content=content)

    async with client_of(build_pinning_service(backend, config)) as client:
        await client.delete(f"/pins/{NEW.cid_text}")

    assert removed == member.consensus.unpinned


@pytest.mark.parametrize(("kind", "count"), [(PinType.DATA, 1), (PinType.SHARD, 0)])
async def test_correction_keeps_its_content_and_overwrites_no_shard(
    autojump_clock, tmp_path, kind, count
) -> None:
    stored, temporary_pins = pin_on().replace(type=kind), AsyncMock()
    member = member_with(stored)
    pins = member.content(temporary_pins=temporary_pins).pins

    async with api_client(member.consensus, tmp_path, pins=pins) as client:
        await client.post("/pins", json=pin_to_json(pin_on()) | {"expected": pin_to_json(stored)})

    assert count == len(member.consensus.committed) == temporary_pins.keep.await_count


@pytest.mark.parametrize("query", ["", "force=false", "force=true"])
async def test_collection_is_forced_only_on_request(autojump_clock, tmp_path, query) -> None:
    pins = FakeClusterPins(consensus := member_with().consensus)
    pins.collect = AsyncMock(return_value=[])

    async with api_client(consensus, tmp_path, pins=pins) as client:
        await client.post(f"/ipfs/gc?{query}")

    pins.collect.assert_awaited_once_with(is_local=False, force=query == "force=true")
