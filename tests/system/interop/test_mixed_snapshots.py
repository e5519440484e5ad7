"""Snapshots that a leader of one language sends to a follower of the other."""

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final

import pytest

from raft_over_libp2p.types import Index
from tests.support.processes.peer_process import PeerError, PeerOptions, PeerProcess, introduce
from tests.support.waiting import eventually
from tests.system.interop.cluster import (
    Language,
    Launch,
    agree,
    assert_one_log,
    await_applied,
    await_members,
    each_leads,
    each_leads_each_mixture,
    language_of,
    led_by,
    start_blank,
    start_cluster,
    voters,
)

pytestmark = pytest.mark.go

_OPTIONS: Final = PeerOptions(secret="5a" * 32, trailing_logs=0)
_MANY: Final = [b"entry %d" % number + bytes(30_000) for number in range(40)]
"""More than a megabyte, which is several Yamux windows."""

_SMALL: Final = [b"entry %d" % number + bytes(2000) for number in range(40)]
"""Less than 256 KiB. The timeout of InstallSnapshot is longer only for larger snapshots."""


async def _cluster_led_by(
    launch: Launch,
    languages: Sequence[Language],
    leading: Language,
    options: PeerOptions = _OPTIONS,
) -> list[PeerProcess]:
    return await led_by(leading, await start_cluster(launch, languages, options))


def _unlike(leader: PeerProcess, others: Sequence[PeerProcess]) -> tuple[PeerProcess, PeerProcess]:
    """Return the peer of ``others`` whose language is not the leader's, and the remaining peer."""
    member = next(peer for peer in others if language_of(peer) != language_of(leader))
    return member, next(peer for peer in others if peer is not member)


@each_leads_each_mixture
async def test_a_wiped_peer_is_restored_by_a_snapshot_and_starts_again_from_it(
    launch: Launch, languages: Sequence[Language], leading: Language
) -> None:
    """Rule 14 [M]: the blank peer votes. Rule 12: its log begins after the snapshot."""
    leader, *others = peers = await _cluster_led_by(launch, languages, leading)
    wiped, other = _unlike(leader, others)
    *_, covered = await leader.apply(*_MANY)
    await leader.ask("snapshot")

    await wiped.wipe()
    await wiped.start()
    # An entry that is sent before the leader notices the wipe would require a newer snapshot (rule 4).
    await wiped.wait(applied=covered)
    (last,) = await leader.apply(b"after the snapshot")
    await await_applied(peers, last)
    assert [covered] == await wiped.restored()
    await assert_one_log(peers)
    assert covered < (await wiped.dump())[0].index

    await wiped.kill()
    await wiped.start()
    (last,) = await leader.apply(b"after its restart")
    await await_applied(peers, last)
    assert [covered] == await wiped.restored()  # from its folder, not sent again
    await await_members(peers, voters(*peers))
    await other.kill()  # so that a majority needs the restored peer
    (last,) = await leader.apply(b"with its answer")
    await wiped.wait(applied=last)
    assert await leader.applied() == await wiped.applied()


async def test_a_snapshot_right_behind_a_membership_change_is_installed_on_a_go_joiner(
    launch: Launch,
) -> None:
    """Rule 12: the snapshot contains the newest configuration. Go peers take no snapshot at this index."""
    leader, *others = peers = await _cluster_led_by(launch, ("python", "go", "python"), "python")
    demoted, _ = _unlike(leader, others)
    (joiner,) = await start_blank(launch, ["go"], _OPTIONS)
    await introduce(*peers, joiner)
    await leader.apply(b"one")
    change = await leader.ask("demote", peer=demoted.id)

    taken = await leader.ask("snapshot")
    await leader.ask("add_voter", peer=joiner.id)
    (last,) = await leader.apply(b"two")

    assert change["index"] == taken["index"]
    await await_applied([*peers, joiner], last)
    members = voters(*peers, joiner) | {demoted.id: "Nonvoter"}
    await await_members([*peers, joiner], members)
    assert change["index"] < (await joiner.dump())[0].index
    assert await leader.applied() == await joiner.applied()


@each_leads
async def test_a_snapshot_whose_answer_was_lost_rolls_nobody_back(
    launch: Launch, leading: Language
) -> None:
    """Rule 4 [M]: a Go follower installs an older snapshot, so a Python leader sends none twice.

    Rule 16 [M]: a Go leader repeats a snapshot until it succeeds. A Python follower installs it once.
    Rule 17 [M]: heartbeats have their own stream, so a follower keeps its leader during a pending call.
    """
    other: Language = "python" if leading == "go" else "go"
    options = replace(_OPTIONS, network_timeout="1s")
    leader, *others = peers = await _cluster_led_by(
        launch, (leading, other, leading), leading, options
    )
    member, _ = _unlike(leader, others)
    term = (await leader.status()).term
    await member.wipe()
    member.options = replace(member.options, lose_snapshot_answers=True)
    *_, covered = await leader.apply(*_SMALL)
    await leader.ask("snapshot")

    await member.start()
    await member.wait(applied=covered)
    *_, last = await leader.apply(*_SMALL)
    await leader.ask("demote", peer=member.id)
    await leader.ask("add_voter", peer=member.id)
    await member.ask("lose_no_more", timeout_ms=5000)
    assert (leader.id, term) == ((status := await member.status()).leader, status.term)

    await await_applied(peers, last)
    await await_members(peers, voters(*peers))
    restored = await member.restored()
    assert sorted(set(restored)) == restored  # each newer than the one before
    assert covered == restored[0]
    assert await leader.applied() == await member.applied()


@pytest.mark.parametrize("compacted", [False, True], ids=["whole log", "compacted log"])
async def test_a_go_follower_with_a_stale_tail_above_its_snapshot_is_healed(
    launch: Launch, *, compacted: bool
) -> None:
    """Rule 15 [M]: the Go follower refuses every append until its log ends at a snapshot."""
    go, *others = peers = await _cluster_led_by(launch, ("go", "python", "python"), "go")
    *_, agreed = await go.apply(*_MANY[:15])
    await await_applied(others, agreed)
    await go.ask("snapshot")
    for peer in others:
        await peer.kill()
    with pytest.raises(PeerError):
        await go.apply(*(b"never committed" for _ in range(5)))
    assert Index(agreed + 5) == (await go.dump())[-1].index
    await go.kill()

    for peer in others:
        await peer.start()
    leader, _ = await agree(others)
    if compacted:
        await leader.apply(b"behind which the log is let go")
        await leader.ask("snapshot")
    await go.start()
    (last,) = await leader.apply(b"after all")

    await go.wait(applied=last)
    (last,) = await leader.apply(b"to be refused, if it is not healed yet")
    # The snapshot that heals the Go peer is newer than its stale tail.
    await go.wait(applied=max(last, agreed + 6))
    expected = await leader.applied()
    assert expected == await go.applied()
    assert b"never committed" not in {data for _, _, data in expected}
    (last,) = await leader.apply(b"by an entry again")
    await await_applied(peers, last)
    assert last == (await go.dump())[-1].index
    await go.kill()
    await go.start()
    (last,) = await leader.apply(b"after a restart")
    await go.wait(applied=last)
    assert await leader.applied() == await go.applied()


async def test_a_long_installation_ends_under_a_go_leader_that_compacts_its_log(
    launch: Launch, tmp_path: Path
) -> None:
    """The leader's call times out after a second, and each later snapshot removes all entries."""
    options = replace(_OPTIONS, network_timeout="1s")
    leader, *others = await _cluster_led_by(launch, ("go", "python", "go"), "go", options)
    member, other = _unlike(leader, others)
    await member.wipe()
    member.options = replace(member.options, decodes_after=str(tmp_path / "decoded"))
    *_, covered = await leader.apply(*_SMALL)
    await leader.ask("snapshot")

    await member.start()
    await eventually(member.status, lambda status: status.last_index >= covered)
    await other.kill()  # so that each commit needs the peer that still decodes
    for _ in range(3):
        *_, last = await leader.apply(*_SMALL)
        await leader.ask("snapshot")
    assert await member.restored() == []
    (tmp_path / "decoded").touch()

    await member.wait(applied=last)
    assert [covered] == await member.restored()
    assert await leader.applied() == await member.applied()
