"""The Go peers of a cluster are replaced by Python peers, and back, while a client writes."""

from typing import Final

import pytest
import trio

from raft_over_libp2p.types import ServerID
from tests.support.processes.peer_process import PeerError, PeerProcess
from tests.support.waiting import eventually
from tests.system.interop.cluster import Language, await_members, language_of, voters
from tests.system.interop.matrix.mixed_cluster import MixedCluster, other_than
from tests.system.interop.matrix.writer import Writer

pytestmark = [pytest.mark.go, pytest.mark.timeout(120, func_only=True)]

_ATTEMPTS: Final = 20
_WRITES_BETWEEN: Final = 5


async def test_all_go_peers_are_replaced_by_python_ones_and_back_and_no_write_is_lost(
    mixed: MixedCluster,
) -> None:
    """Each blank new peer is added before the old peer is removed, even if the old peer leads."""
    writer = Writer(lambda: mixed.members)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(writer.run)
        replaced = await _replace(mixed, mixed.of("go"), writer)
        assert [] == mixed.of("go")
        await _replace(mixed, replaced, writer)
        await writer.stop()

    assert sorted(mixed.setting.languages) == sorted(map(language_of, mixed.members))
    leader, *_ = await mixed.agree()
    (last,) = await leader.apply(b"after all")
    await mixed.settle(last)
    for peer in mixed.members:
        applied = [data for _, _, data in await peer.applied()]
        assert len(set(applied)) == len(applied), peer.name
        # Acknowledged writes are in order. Writes with an unknown outcome may be between them.
        acknowledged = set(writer.acknowledged)
        assert writer.acknowledged == [data for data in applied if data in acknowledged], peer.name


async def _replace(
    mixed: MixedCluster, old: list[PeerProcess], writer: Writer
) -> list[PeerProcess]:
    """Replace each peer of ``old`` by a peer of the other language. Return the new peers."""
    language: Language = other_than(language_of(old[0]))
    new = await mixed.newcomers(*(language for _ in old))
    for leaves, comes in zip(old, new, strict=True):
        await writer.wrote(_WRITES_BETWEEN)
        await _change(mixed, "add_voter", comes, voters(*mixed.members, comes))
        mixed.members.append(comes)
        await await_members([comes], voters(*mixed.members))

        rest = [peer for peer in mixed.members if peer is not leaves]
        await _change(mixed, "remove", leaves, voters(*rest))
        mixed.members = rest
        await await_members(rest, voters(*rest))
        await leaves.kill()
        await writer.wrote(_WRITES_BETWEEN)
    return new


async def _change(
    mixed: MixedCluster, command: str, peer: PeerProcess, wanted: dict[ServerID, str]
) -> None:
    """Send ``command`` to the current leader until the members are ``wanted``."""
    failures: list[str] = []
    for _ in range(_ATTEMPTS):
        leader, members = await _leader_of(mixed)
        if members == wanted:
            return
        try:
            await leader.ask(command, peer=peer.id)
        except PeerError as error:
            # The peer lost its leadership, or the previous change is not committed yet. This change
            # may still be committed.
            failures.append(str(error).partition("\n")[0])
            await trio.sleep(0.1)
    raise AssertionError(f"{command} {peer.name}: {failures}")


async def _leader_of(mixed: MixedCluster) -> tuple[PeerProcess, dict[ServerID, str]]:
    """Wait for a leader, and return it with its members. It may be about to leave the cluster."""

    async def find() -> tuple[PeerProcess, dict[ServerID, str]] | None:
        for peer in mixed.members:
            status = await peer.status()
            if status.state == "Leader":
                return peer, {ServerID(s["id"]): s["suffrage"] for s in status.configuration}
        return None

    return await eventually(find, within_s=10)
