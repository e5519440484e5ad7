"""A Python follower of a Go leader decides from a pinset that has all acknowledged writes."""

from typing import Final

import pytest
import trio

from pinstate.cid import cid_text, raw_sha256_cid
from tests.support.processes.peer_process import PeerOptions
from tests.system.interop.cluster import Launch, language_of, led_by, start_cluster

pytestmark = pytest.mark.go

# The commit index arrives less often than heartbeats, which must not count as news.
_OPTIONS: Final = PeerOptions(mode="cluster", secret="5a" * 32, commit_timeout="200ms")


def _pin(number: int, name: str) -> dict[str, object]:
    return {"cid": cid_text(raw_sha256_cid(bytes([number]))), "name": name}


async def test_follower_of_a_go_leader_does_not_undo_an_acknowledged_write(launch: Launch) -> None:
    peers = await led_by("go", await start_cluster(launch, ("go", "go", "python"), _OPTIONS))
    leader, python = peers[0], next(peer for peer in peers if language_of(peer) == "python")
    old = [_pin(n, "old") | {"metadata": {"large": "x" * 60_000}} for n in range(4)]
    added = await python.ask("log_if_unchanged", changes=[(None, pin) for pin in old])
    assert [True] * 4 == added["done"]

    # After failed requests, the leader sends only heartbeats for a while.
    await python.ask("block", peer=leader.id)
    await leader.ask("log_pin", pin=_pin(0, "later"))
    await trio.sleep(3)
    await python.ask("unblock", peer=leader.id)
    await python.connect(leader.id, leader.address)
    synced = await python.ask("synced_pinset")
    assert "later" in [each["pin"]["name"] for each in synced["pins"]]

    await leader.ask("log_pin", pin=_pin(1, "later"))
    changes = [(old[0], None), (old[1], None), (old[2], None), (old[3], _pin(3, "moved"))]
    changed = await python.ask("log_if_unchanged", changes=changes)

    assert [False, False, True, True] == changed["done"]
    for peer in (python, leader):
        names = sorted(each["pin"]["name"] for each in (await peer.ask("pinset"))["pins"])
        assert ["later", "later", "moved"] == names
