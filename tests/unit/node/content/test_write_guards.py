"""A peer that writes to the pinset does not undo the writes that it has not applied yet.

The peer also keeps its copy of newly pinned content for the holders.
"""

from contextlib import nullcontext
from functools import partial
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from node.content.cluster_pins import FollowerMode, PinConflict
from node.content.placement.replaced_pins import successor_of
from pinstate.cid import raw_sha256_cid
from pinstate.origins import parse_origin
from pinstate.pin import NANOSECONDS_PER_S, Pin, PinMode, PinType
from pinstate.state import PinState
from raft_over_libp2p.errors import OutcomeUnknown, ProposalRefused
from tests.support.node.cluster_fakes import OTHER, OWN, THIRD, Member
from tests.support.node.upload_fakes import Cluster
from tests.unit.node.content.replication.rounds_rig import CID, member_with, pin_on

NEW = pin_on(least=1, cid=raw_sha256_cid(b"new"))
SHARD = pin_on(OWN).replace(type=PinType.SHARD)
WRITES = {
    "pin": lambda pins: pins.pin(NEW, timeout_s=5),
    "adopt": lambda pins: pins.adopt(NEW, own_copy(AsyncMock()), timeout_s=5),
    "ensure": lambda pins: pins.ensure(NEW, timeout_s=5),
    "update": lambda pins: pins.update(CID, NEW, timeout_s=5),
    "replace": lambda pins: pins.replace(CID, NEW, timeout_s=5),
}


def own_copy(hand_over) -> Mock:
    """Return owned pins that find a copy of any pin, and adopt it by calling ``hand_over``."""
    return Mock(**{"adopting.return_value": nullcontext(hand_over)})


def lagging(known: list[Pin], latest: list[Pin], *, is_in_sync: bool = True) -> Member:
    member = member_with(*known)
    member.consensus.unseen, member.consensus.is_in_sync = PinState(latest), is_in_sync
    return member


@pytest.mark.parametrize("write", WRITES)
async def test_contacted_member_keeps_the_content_of_a_new_pin(autojump_clock, write) -> None:
    temporary_pins = AsyncMock()

    new = await WRITES[write](member_with(pin_on(OWN)).content(temporary_pins=temporary_pins).pins)

    assert [new] == [call.args[0] for call in temporary_pins.keep.await_args_list]


@pytest.mark.parametrize("write", WRITES)
async def test_member_in_follower_mode_overwrites_no_pin(autojump_clock, write) -> None:
    with pytest.raises(FollowerMode):
        await WRITES[write](member_with(pin_on(OWN)).content(settings={"follower_mode": True}).pins)


async def test_lagging_peer_neither_overwrites_nor_removes_a_new_shard(autojump_clock) -> None:
    with pytest.raises(PinConflict):
        await lagging([], [SHARD], is_in_sync=False).pins().pin(pin_on(), timeout_s=5)
    with pytest.raises(PinConflict):
        await lagging([pin_on()], [SHARD], is_in_sync=False).pins().unpin(CID, timeout_s=5)


async def test_peer_with_a_full_disk_does_not_remove_a_new_shard(autojump_clock) -> None:
    member = lagging([pin_on()], [SHARD], is_in_sync=False)
    member.consensus.is_disk_full = True

    with pytest.raises(ProposalRefused):
        await member.pins().unpin(CID, timeout_s=5)


async def test_removal_of_a_file_spares_a_shard_that_a_new_file_shares(autojump_clock) -> None:
    member = Member()
    _, dag, shared, own = pins = member.store_sharded_file(CID)
    member.consensus.unseen = PinState([*pins, dag.replace(cid=NEW.cid, reference=None)])
    member.ipfs.cluster_dags[NEW.cid] = [shared.cid]

    await member.pins().unpin(CID, timeout_s=5)

    assert [own.cid, dag.cid, CID] == member.consensus.unpinned


async def test_bare_cid_is_pinned_again_after_a_removal_that_this_peer_has_not_applied(
    autojump_clock,
) -> None:
    pins = lagging([NEW], [pin_on()]).pins()

    await pins.ensure(NEW, timeout_s=5)

    assert NEW.cid in await pins.latest_state()


async def test_new_version_gets_the_latest_factors_of_the_old_one(autojump_clock) -> None:
    pins = lagging([pin_on(OWN)], [pin_on(OWN, OTHER)]).pins()

    assert 2 == (await pins.replace(CID, NEW, timeout_s=5)).replication_factor_min


@pytest.mark.parametrize("write", ["pin", "replace"])
async def test_pin_that_succeeds_itself_neither_expires_nor_counts_as_replaced(
    autojump_clock, write
) -> None:
    pins = member_with(pin_on(OWN).replace(expire_at=99 * NANOSECONDS_PER_S)).pins()
    change = pins.pin if write == "pin" else partial(pins.replace, CID)

    await change(pin_on(OWN).replace(pin_update=CID), timeout_s=5)

    assert (None, None) == (pins.find(CID).expire_at, successor_of(pins.find(CID)))


async def test_pin_keeps_the_holder_of_a_write_that_overtakes_it(autojump_clock, nursery) -> None:
    member = member_with(pin_on(OWN))
    member.consensus.commit_s = 1
    nursery.start_soon(member.consensus.log_pin, pin_on(THIRD))
    await trio.sleep(0.5)

    assert (THIRD.multihash,) == (await member.pins().pin(pin_on(least=1), timeout_s=5)).allocations


async def test_pin_under_a_go_leader_keeps_a_holder_that_is_not_in_this_peers_log(
    autojump_clock,
) -> None:
    member = member_with(pin_on(OWN))
    member.consensus.leader_is_go = True
    member.consensus.wait_for_sync = partial(member.consensus.log_pin, pin_on(THIRD))

    assert (THIRD.multihash,) == (await member.pins().pin(pin_on(least=1), timeout_s=5)).allocations


async def test_kept_options_are_those_of_the_latest_pin(autojump_clock) -> None:
    pins = lagging([], [pin_on().replace(name="kept")]).pins()

    new = await pins.pin(pin_on(), timeout_s=5, amend=lambda wanted, stored: stored or wanted)

    assert "kept" == new.name


async def test_recursive_pin_is_a_second_newer_than_the_direct_one_before_it(
    autojump_clock,
) -> None:
    await trio.sleep(9)
    direct = pin_on(OWN).replace(mode=PinMode.DIRECT, max_depth=0, timestamp=9 * NANOSECONDS_PER_S)

    new = await member_with(direct).pins().pin(pin_on(OWN), timeout_s=5)

    assert 10 * NANOSECONDS_PER_S == new.timestamp


async def test_imported_pin_gets_those_of_its_holders_that_can_store_it(autojump_clock) -> None:
    member = member_with()
    del member.monitor.space[OTHER]

    new = await member.pins().pin(pin_on(OTHER, THIRD, least=1), timeout_s=5)

    assert (THIRD.multihash,) == new.allocations


@pytest.mark.parametrize("old", [pin_on(OTHER).replace(timestamp=NANOSECONDS_PER_S), pin_on()])
async def test_repeated_upload_keeps_its_copy_until_this_peer_has_applied_the_new_pin(
    autojump_clock, old
) -> None:
    await trio.sleep(9)
    cluster = Cluster()
    cluster.consensus.pins = PinState([old])

    async def commit_on_leader(pin: Pin, **_: object) -> None:
        cluster.consensus.unseen = PinState([pin])

    cluster.consensus.log_pin = commit_on_leader
    await cluster.content().uploads.store([CID], pin_on(), is_local=True, timeout_s=5)

    assert 9 * NANOSECONDS_PER_S == cluster.consensus.pins.get(CID).timestamp


@pytest.mark.parametrize("is_given", [True, False])
async def test_new_version_has_its_own_metadata_and_origins_or_else_the_old_ones(
    autojump_clock, is_given
) -> None:
    options = {
        "metadata": {"a": "b"},
        "origins": (parse_origin(f"/ip4/127.0.0.1/tcp/1/p2p/{OWN}"),),
    }
    old, wanted = (
        (pin_on(), NEW.replace(**options)) if is_given else (pin_on().replace(**options), NEW)
    )

    new = await member_with(old).pins().update(CID, wanted, timeout_s=5)

    assert options == {"metadata": new.metadata, "origins": new.origins}


async def test_adoption_examines_the_copy_for_the_latest_options(autojump_clock) -> None:
    latest, owned_pins = pin_on(OWN).replace(name="latest"), own_copy(AsyncMock())
    pins = lagging([], [latest]).pins()

    await pins.adopt(pin_on(OWN), owned_pins, timeout_s=5, amend=lambda new, stored: stored or new)

    assert "latest" == owned_pins.adopting.call_args.args[0].name


async def test_adoption_is_not_done_if_the_leader_has_removed_its_pin(autojump_clock) -> None:
    member = member_with()
    consensus, commit = member.consensus, member.consensus.log_if_unchanged

    async def commit_before_an_unpin(changes, *, timeout_s):
        done = await commit(changes, timeout_s=timeout_s)
        consensus.unseen = PinState()
        return done

    consensus.log_if_unchanged = commit_before_an_unpin
    owned_pins = own_copy(AsyncMock(side_effect=lambda: NEW.cid in consensus.pins))

    with pytest.raises(OutcomeUnknown, match="another request has removed the pin"):
        await member.pins().adopt(NEW, owned_pins, timeout_s=5)
