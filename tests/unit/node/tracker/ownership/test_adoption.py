"""The cluster adopts an operator's copy only after a pin that covers the copy is committed."""

import pytest

from node.pinlist.owner_mark import NAME_PREFIX
from node.tracker.ownership.adoption import CannotAdopt
from pinstate.pin import Pin, PinMode
from raft_over_libp2p.errors import ProposalRefused
from tests.support.kubo.model import KuboPin
from tests.support.node.healing_rig import ROOT
from tests.support.node.tracker_rig import OTHER, on_other_peer, pin, running
from tests.support.waiting import eventually
from tests.unit.node.tracker.steps import (
    A,
    B,
    adopt,
    adopting,
    settle,
    until_command,
)

DIRECT = pin("a", max_depth=0)


@pytest.mark.parametrize(
    ("adopted", "later", "kept"),
    [
        pytest.param("recursive", KuboPin("recursive", "mine"), set(), id="unchanged"),
        pytest.param("direct", KuboPin("direct", "mine"), set(), id="unchanged direct"),
        pytest.param("recursive", KuboPin("recursive", "mine again"), {A}, id="renamed"),
        pytest.param("direct", KuboPin("recursive", "mine"), {A}, id="made recursive"),
    ],
)
async def test_adopted_pin_is_removed_unless_the_operator_has_made_it_again(
    tmp_path, autojump_clock, adopted, later, kept
) -> None:
    async with running(tmp_path) as peer:
        peer.ipfs.pins[A] = KuboPin(adopted, "mine")
        await adopt(peer, DIRECT if adopted == "direct" else pin("a"))
        await settle()
        peer.ipfs.pins[A] = later
        peer.consensus.unpin(pin("a"))
        await settle()

        assert kept == peer.ipfs.pins.keys()


@pytest.mark.parametrize("committed", [[], [DIRECT]], ids=["removed", "made direct"])
async def test_copy_is_not_adopted_if_its_pin_has_changed_meanwhile(
    tmp_path, autojump_clock, committed
) -> None:
    async with running(tmp_path) as peer:
        peer.ipfs.pins[A] = KuboPin("recursive", "mine")
        async with adopting(peer, pin("a")) as finish:
            peer.consensus.pin(*committed)
            assert not await finish()
        peer.consensus.unpin(pin("a"))
        await settle()

        assert A in peer.ipfs.pins


async def test_adopted_copy_stays_until_its_holder_has_the_content(
    tmp_path, autojump_clock
) -> None:
    async with running(tmp_path) as peer:
        peer.ipfs.pins[A], peer.holders.lacking = KuboPin("recursive"), {OTHER.multihash}
        await peer.until_idle()
        await adopt(peer, on_other_peer(pin("a")))
        await settle()
        assert A in peer.ipfs.pins

        peer.holders.lacking.clear()
        await eventually(lambda: not peer.ipfs.pins, every_s=1)


@pytest.mark.parametrize(
    ("wanted", "reason"),
    [
        pytest.param(DIRECT, "as a recursive pin", id="direct"),
        pytest.param(pin("b"), "has no copy", id="absent"),
        pytest.param(Pin.of(ROOT[2:]), "adopt that CID", id="other CID version"),
    ],
)
async def test_adoption_is_refused_unless_the_pin_fits_a_copy(
    tmp_path, autojump_clock, wanted, reason
) -> None:
    async with running(tmp_path) as peer:
        peer.ipfs.pins |= dict.fromkeys([A, ROOT], KuboPin("recursive"))
        peer.ipfs.missing.add(B)

        with pytest.raises(CannotAdopt, match=reason):
            await adopt(peer, wanted)


async def test_adoption_is_refused_while_the_copy_is_being_unpinned(
    tmp_path, autojump_clock
) -> None:
    async with running(tmp_path, pin("a")) as peer:
        await peer.until_idle()
        peer.ipfs.script("pin/rm", delay_s=60)
        peer.consensus.unpin(pin("a"))
        await until_command(peer.ipfs, "pin/rm")

        with pytest.raises(ProposalRefused, match="busy"):
            await adopt(peer, pin("a"))


@pytest.mark.parametrize("is_adopted", [False, True], ids=["own", "adopted"])
async def test_direct_pin_stays_the_clusters_when_it_becomes_recursive(
    tmp_path, autojump_clock, is_adopted
) -> None:
    async with running(tmp_path) as peer:
        if is_adopted:
            peer.ipfs.pins[A] = KuboPin("direct", "mine")
            await adopt(peer, DIRECT)
        else:
            peer.consensus.pin(DIRECT)
        await settle()
        name = peer.ipfs.pins[A].name

        peer.consensus.pin(pin("a"))
        await settle()
        assert ({A: PinMode.RECURSIVE}, {A: name}) == (peer.ipfs.pinned, peer.ipfs.names)

        peer.consensus.unpin(pin("a"))
        await settle()
        assert not peer.ipfs.pins


async def test_pin_that_this_peer_named_earlier_gets_its_present_name(
    tmp_path, autojump_clock
) -> None:
    async with running(tmp_path, DIRECT) as peer:
        await settle()
        name = peer.ipfs.pins[A].name
        peer.ipfs.pins[A] = KuboPin("direct", f"{NAME_PREFIX}{OTHER}")

        peer.consensus.pin(pin("a"))
        await settle()

        assert ({A: PinMode.RECURSIVE}, {A: name}) == (peer.ipfs.pinned, peer.ipfs.names)


async def test_update_of_an_operators_pin_gets_this_peers_name(tmp_path, autojump_clock) -> None:
    async with running(tmp_path) as peer:
        peer.ipfs.pins[B] = KuboPin("recursive", "mine")
        peer.consensus.pin(pin("a", pin_update=B))
        await settle()
        assert A in peer.ipfs.pins

        peer.consensus.unpin(pin("a"))
        await settle()

        assert {B} == peer.ipfs.pins.keys()
