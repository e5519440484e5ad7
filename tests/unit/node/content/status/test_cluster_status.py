"""The status of pins that no member holds, and of CIDs that are not in the pinset."""

import pytest
import trio

from node.content.placement.copy_rules import FAILED, FETCHING
from node.errors import IPFSError
from node.rpc.errors import CallNotSent, RemoteError
from node.rpc.peer_description import IPFSDescription
from node.rpc.pin_status import encode_pin_info
from node.rpc.wire import ErrorType
from node.tracker.interface import ANY_ERROR, PinInfo, TrackerStatus
from pinstate import go_msgpack
from pinstate.cid import raw_sha256_cid
from pinstate.pin import DEPTH_OF_MODE, NANOSECONDS_PER_S, Pin, PinMode, PinType
from pinstate.state import PinState
from tests.support.node.cluster_fakes import OTHER, OWN, THIRD, Member
from tests.support.node.survey_rig import infos_of

CID = raw_sha256_cid(b"content")
STATUS, STATUS_ALL = "PinTracker.Status", "PinTracker.StatusAll"


def _pin(*holders: bytes) -> Pin:
    return Pin.of(CID, replication_factor_min=1, replication_factor_max=1, allocations=holders)


def _reply(status: TrackerStatus, **fields: object) -> bytes:
    return encode_pin_info(PinInfo(cid=CID, status=status, since=1, peer=OTHER, **fields))


def _without_ipfs(pin: Pin) -> Member:
    """Return one of two members that call ``pin`` remote."""
    member = Member()
    member.consensus.pins, member.consensus.members = PinState([pin]), [OWN, OTHER]
    member.directory.ipfs = dict.fromkeys((OWN, OTHER), IPFSDescription(error="none"))
    member.tracker.report(TrackerStatus.REMOTE, CID, pin=pin)
    member.client.replies[OTHER, STATUS] = _reply(TrackerStatus.REMOTE, pin=pin)
    return member


@pytest.mark.parametrize(
    ("pin", "peer", "reason"),
    [
        (_pin(THIRD.multihash), THIRD, "not a member of the cluster; run `raft-node pin repair`"),
        (_pin(), OWN, "allocated to no member; run `raft-node pin repair`"),
        (_pin(OTHER.multihash), OTHER, "this holder has no IPFS daemon"),
        (Pin.of(CID), OWN, "no member has an IPFS daemon"),
    ],
)
async def test_pin_that_no_member_holds_is_an_error(pin: Pin, peer: object, reason: str) -> None:
    pins = _without_ipfs(pin).content().status

    [listed] = await infos_of(pins.status_all())
    [filtered] = await infos_of(pins.status_all(ANY_ERROR))

    for found in (await pins.status(CID), listed, filtered):
        assert [peer] == [each for each, info in found.peers.items() if info.status & ANY_ERROR]
        assert reason in found.peers[peer].error


async def test_new_holder_that_has_not_applied_the_move_is_queued() -> None:
    member = _without_ipfs(_pin(OTHER.multihash))
    member.client.replies[OTHER, STATUS] = _reply(TrackerStatus.REMOTE, pin=_pin(OWN.multihash))

    found = await member.content().status.status(CID)

    assert TrackerStatus.PIN_QUEUED is found.peers[OTHER].status


@pytest.mark.parametrize(
    ("second", "status"), [(8, TrackerStatus.PIN_QUEUED), (9, TrackerStatus.PINNED)]
)
async def test_holder_that_reports_an_earlier_version_is_queued(
    autojump_clock, second: int, status: TrackerStatus
) -> None:
    pin = _pin(OTHER.multihash).replace(timestamp=9 * NANOSECONDS_PER_S)
    member = _without_ipfs(pin)
    known = pin.replace(timestamp=second * NANOSECONDS_PER_S)
    member.client.replies[OTHER, STATUS] = _reply(TrackerStatus.PINNED, pin=known)

    assert status is (await member.content().status.status(CID)).peers[OTHER].status


def _version(second: int, **fields: object) -> Pin:
    return _pin(OTHER.multihash).replace(timestamp=second * NANOSECONDS_PER_S, **fields)


@pytest.mark.parametrize("last", [TrackerStatus.PINNED, TrackerStatus.UNPINNED])
async def test_status_waits_for_a_holder_to_apply_a_repeated_pin(autojump_clock, last) -> None:
    member = _without_ipfs(_version(9))
    member.client.replies[OTHER, STATUS] = _reply(TrackerStatus.PINNED, pin=_version(8))

    async def apply() -> None:
        for status in (TrackerStatus.PINNING, last):
            await trio.sleep(0.2)
            member.client.replies[OTHER, STATUS] = _reply(status, pin=_version(9))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(apply)
        assert last is (await member.content().status.status(CID)).peers[OTHER].status


@pytest.mark.parametrize(
    ("mode", "status"),
    [(PinMode.RECURSIVE, TrackerStatus.PINNED), (PinMode.DIRECT, TrackerStatus.PIN_QUEUED)],
)
async def test_copy_of_a_later_version_counts_once_this_peer_has_it_with_the_same_mode(
    autojump_clock, mode: PinMode, status: TrackerStatus
) -> None:
    member, later = (
        _without_ipfs(_version(8)),
        _version(9, mode=mode, max_depth=DEPTH_OF_MODE[mode]),
    )
    member.client.replies[OTHER, STATUS] = _reply(TrackerStatus.PINNED, pin=later)

    async def apply() -> None:
        await trio.sleep(0.2)
        member.consensus.pins = PinState([later])

    async with trio.open_nursery() as nursery:
        nursery.start_soon(apply)
        assert status is (await member.content().status.status(CID)).peers[OTHER].status


@pytest.mark.parametrize("pin", [_pin(), Pin.of(CID)])
async def test_meta_pin_is_not_listed_as_an_error_if_a_member_is_down(pin: Pin) -> None:
    member = _without_ipfs(pin.replace(type=PinType.META))
    member.client.replies[OTHER, STATUS_ALL] = [CallNotSent("connection refused")]

    assert [] == await infos_of(member.content().status.status_all(FAILED))


async def test_sharded_file_with_a_copy_of_each_part_is_no_error_if_a_member_is_down() -> None:
    member = Member()
    member.store_sharded_file(CID)

    found = await member.content().status.status(CID)

    assert {TrackerStatus.SHARDED} == {info.status for info in found.peers.values()}


@pytest.mark.parametrize(
    ("fault", "status", "reason"),
    [
        ("fetching", TrackerStatus.PINNING, ""),
        ("lost", TrackerStatus.CLUSTER_ERROR, "no member reports its part {shard} as stored"),
        ("holder left", TrackerStatus.CLUSTER_ERROR, "run `raft-node pin repair`"),
        ("shard removed", TrackerStatus.CLUSTER_ERROR, "part {shard} is not in the pinset"),
        ("list removed", TrackerStatus.CLUSTER_ERROR, "part {dag} is not in the pinset"),
        ("list unreadable", TrackerStatus.CLUSTER_ERROR, "its parts were not checked"),
    ],
)
async def test_sharded_file_has_the_status_of_a_part_without_a_copy(
    fault: str, status: TrackerStatus, reason: str
) -> None:
    member = Member()
    root, dag, first, shard = member.store_sharded_file(CID)
    member.consensus.members = [OWN]
    match fault:
        case "fetching":
            member.tracker.report(TrackerStatus.PIN_QUEUED, shard.cid)
        case "lost":
            member.tracker.report(TrackerStatus.UNEXPECTEDLY_UNPINNED, shard.cid)
        case "holder left":
            moved = shard.replace(allocations=(THIRD.multihash,))
            member.consensus.pins = PinState([root, dag, first, moved])
        case "shard removed":
            member.consensus.pins = PinState([root, dag, first])
        case "list removed":
            member.consensus.pins = PinState([root, first, shard])
        case "list unreadable":
            member.ipfs.error = IPFSError("no such block")

    info = (await member.content().status.status(CID)).peers[OWN]

    assert status is info.status
    assert reason.format(shard=shard.cid_text, dag=dag.cid_text) in info.error


@pytest.mark.parametrize(
    ("reply", "status"),
    [
        (_reply(TrackerStatus.UNPINNING), TrackerStatus.UNPINNING),
        (CallNotSent("connection refused"), TrackerStatus.CLUSTER_ERROR),
        (
            RemoteError("rpc: can't find service PinTracker", ErrorType.SERVER),
            TrackerStatus.UNPINNED,
        ),
    ],
)
async def test_members_are_asked_about_a_cid_that_is_not_in_the_pinset(
    reply: object, status: TrackerStatus
) -> None:
    member = Member()
    member.consensus.members = [OWN, OTHER]
    member.tracker.report(TrackerStatus.UNPIN_QUEUED, CID)
    member.client.replies[OTHER, STATUS] = reply

    found = await member.content().status.status(CID)

    assert [TrackerStatus.UNPIN_QUEUED, status] == [info.status for info in found.peers.values()]


async def test_filter_for_errors_makes_go_members_tell_queued_pins_and_failed_removals() -> None:
    member = Member()
    member.consensus.pins, member.consensus.members = PinState([Pin.of(CID)]), [OWN, OTHER]
    member.client.replies[OTHER, STATUS_ALL] = [_reply(TrackerStatus.PIN_QUEUED)]

    assert [] == await infos_of(member.content().status.status_all(FAILED))

    filters = [go_msgpack.unpack_first(argument) for _, _, argument in member.client.calls]
    assert [FAILED | FETCHING, TrackerStatus.UNPIN_ERROR] == filters


async def test_pin_that_waits_for_a_dead_ipfs_daemon_is_an_error() -> None:
    member = Member()
    member.consensus.pins, member.consensus.members = PinState([Pin.of(CID)]), [OWN]
    member.tracker.infos[CID] = PinInfo(
        cid=CID, status=TrackerStatus.PIN_QUEUED, since=1, peer=OWN, error="refused"
    )

    found = await infos_of(member.content().status.status_all(FAILED))
    found.append(await member.content().status.status(CID))

    assert [TrackerStatus.PIN_ERROR] * 2 == [info.peers[OWN].status for info in found]


@pytest.mark.parametrize("wanted", [None, FAILED, TrackerStatus.PINNED])
@pytest.mark.parametrize("status", [TrackerStatus.PINNED, TrackerStatus.UNEXPECTEDLY_UNPINNED])
async def test_direct_pin_of_a_go_member_is_listed_with_its_true_status(
    wanted: TrackerStatus | None, status: TrackerStatus
) -> None:
    member = Member()
    member.consensus.pins = PinState(
        [_pin(OTHER.multihash).replace(mode=PinMode.DIRECT, max_depth=0)]
    )
    member.client.replies[OTHER, STATUS_ALL] = [_reply(TrackerStatus.UNEXPECTEDLY_UNPINNED)]
    member.client.replies[OTHER, STATUS] = _reply(status)

    found = [
        info.peers[OTHER].status
        for info in await infos_of(member.content().status.status_all(wanted))
    ]

    assert ([status] if wanted is None or wanted & status else []) == found


async def test_pin_with_too_few_holders_is_an_error_that_hides_no_copy() -> None:
    member = Member()
    member.consensus.pins = PinState([_pin(OWN.multihash).replace(replication_factor_min=2)])
    member.tracker.report(TrackerStatus.PINNED, CID)
    pins = member.content().status

    found = [
        info.peers[OWN]
        for wanted in (FAILED, None)
        for info in await infos_of(pins.status_all(wanted))
    ]
    found.append((await pins.status(CID)).peers[OWN])

    assert ["CLUSTER_ERROR", "PINNED", "PINNED"] == [info.status.name for info in found]
    assert all("1 of 2 needed holders" in info.error for info in found)
