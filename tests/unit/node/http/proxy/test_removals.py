"""The proxy removes no block that an upload needs, and no pin that its client wants to keep."""

from unittest.mock import AsyncMock

import pytest
import trio

from node.api.pin_merging import merged
from node.content.cluster_pins import ClusterPins
from pinstate.cid import raw_sha256_cid
from pinstate.pin import Pin
from pinstate.state import PinState
from tests.support.node.cluster_fakes import OTHER, THIRD
from tests.support.node.proxy_rig import Rig

OLD, NEW = (Pin.of(raw_sha256_cid(text)) for text in (b"old", b"new"))


async def test_block_rm_does_not_reach_kubo_during_an_upload(autojump_clock, rig: Rig) -> None:
    async with rig.member.gate.uploading():
        await rig.ask(f"block/rm?arg={OLD.cid_text}")
        assert [] == rig.received
        assert b"kubo" == (await rig.ask(f"block/stat?arg={OLD.cid_text}")).body

    assert b"kubo" == (await rig.ask(f"block/rm?arg={OLD.cid_text}")).body


@pytest.mark.parametrize("command", ["add", "block/put"])
async def test_upload_holds_a_collection_back_until_it_is_pinned(
    autojump_clock, rig: Rig, nursery, command
) -> None:
    rig.member.added = [{"Name": "a", "Hash": NEW.cid_text, "Key": NEW.cid_text, "Size": "5"}]
    rig.member.keep_s = 3
    nursery.start_soon(rig.upload, f"{command}?pin=true")
    await trio.sleep(1)

    async with rig.member.gate.closed(waits_for_uploads=True):
        assert NEW.cid in rig.member.consensus.pins
    await trio.sleep(1)


async def test_pin_with_several_names_is_listed_by_each_and_stays(autojump_clock, rig: Rig) -> None:
    pin = merged(OLD.replace(name="daily"), OLD.replace(name="monthly"), 1, 0)
    rig.member.consensus.pins = PinState([pin])

    for command in ("pin/rm?arg={0}", "pin/update?arg={0}&arg={1}"):
        assert b"--force" in (await rig.ask(command.format(OLD.cid_text, NEW.cid_text))).body

    assert b'"Name":"monthly"' in (await rig.ask("pin/ls?name=month")).body
    assert b'{"Keys":{}}\n' == (await rig.ask("pin/ls?name=weekly")).body
    assert PinState([pin]) == rig.member.consensus.pins


@pytest.mark.parametrize(("voters_s", "is_listed"), [(99, True), (100, False)])
async def test_name_is_listed_until_it_expires_by_the_time_of_the_voters(
    autojump_clock, rig: Rig, monkeypatch, voters_s, is_listed
) -> None:
    daily = OLD.replace(name="daily", expire_at=100 * 10**9)
    rig.member.consensus.pins = PinState([merged(daily, OLD.replace(name="monthly"), 1, 0)])
    monkeypatch.setattr(ClusterPins, "time_for_date", AsyncMock(return_value=voters_s * 10**9))

    assert is_listed == (b'"Name":"daily"' in (await rig.ask("pin/ls?name=daily")).body)


@pytest.mark.parametrize("query", ["", "&expire-at=2200-01-01T00:00:00Z"])
async def test_updated_pin_expires_no_sooner_than_requested(
    autojump_clock, rig: Rig, query
) -> None:
    rig.member.consensus.pins = PinState([OLD.replace(expire_at=7 * 10**18 if query else None)])
    rig.member.consensus.non_voters |= {OTHER, THIRD}  # These fakes do not tell their time.

    await rig.ask(f"pin/update?arg={OLD.cid_text}&arg={NEW.cid_text}&unpin=false{query}")

    [new] = rig.member.consensus.committed
    assert (7_258_118_400 * 10**9 if query else None) == new.expire_at
