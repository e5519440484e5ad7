"""The clients at a real Go daemon and a real Python daemon."""

import asyncio
import io
import signal
import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import closing
from pathlib import Path

import pytest

from node import (
    AsyncClusterClient,
    ClusterClient,
    EventsMissed,
    LeaderChanged,
    MembersChanged,
    NotDone,
    NotFound,
    PinAdded,
    Unsupported,
)
from pinstate import Pin, PinMode
from tests.support.documents import PAGES, programs, run
from tests.support.processes.cluster import Cluster, open_cluster
from tests.support.processes.daemons import Daemon

pytestmark = pytest.mark.ipfs_cluster


@pytest.fixture
def cluster(network: None, tmp_path: Path) -> Iterator[Cluster]:
    with open_cluster(tmp_path, "python go python", leader="python", founders=2) as cluster:
        yield cluster


def test_clients_work_at_python_and_go_daemons_and_fail_over(
    cluster: Cluster, tmp_path: Path
) -> None:
    python, go, third = cluster.members
    third.start()
    example = programs(PAGES["client"])[0]
    program = example.save(tmp_path / "program.py")
    printed = run(sys.executable, program, python.url, go.url, cwd=tmp_path)
    assert example.output == printed

    for member in (python, go):
        with ClusterClient(member.url) as client:
            _change_and_read_pins(cluster, client, member, tmp_path / f"files-{member.name}")
            _upload_streams(client, member)
            _adopt_own_copy(client, member, tmp_path / f"own-{member.name}")
            _change_many_pins(client, member)

    with ClusterClient(go.url) as client:
        for call in (
            client.transfer_leadership,
            lambda: client.add_peer(third.multiaddr),
            lambda: next(client.watch()),
            lambda: next(client.search_all()),
            lambda: client.drain(python.peer_id),
            lambda: client.cancel_drain(python.peer_id),
            client.repair,
            client.verify,
        ):
            with pytest.raises(Unsupported, match="Go peer"):
                call()

    third.wait_until(lambda _: True)
    with (
        ClusterClient(go.url, python.url, third.url) as client,
        closing(client.watch()) as events,
    ):
        assert [LeaderChanged, MembersChanged] == [type(next(events)) for _ in range(2)]
        added = asyncio.run(_change_members(python, go, third))
        assert added.cid == next(e.pin.cid for e in events if isinstance(e, PinAdded))

        python.stop()
        next(event for event in events if isinstance(event, EventsMissed))
        members = next(e.peer_ids for e in events if isinstance(e, MembersChanged))
        assert {python.peer_id, third.peer_id} == set(members)


def _change_many_pins(client: ClusterClient, member: Daemon) -> None:
    pins = [client.add(f"{member.name} {number}".encode()) for number in range(2)]

    items = [pins[0].replace(name="own"), "no CID", pins[1].cid_text]
    added = [outcome.outcome for outcome in client.pin_many(items, name="common")]
    names = ["own", "common"]
    member.wait_until(lambda _: names == [client.get(pin.cid_text).name for pin in pins])
    named = [pin.replace(name=name) for pin, name in zip(pins, names, strict=True)]
    removed = [outcome.outcome for outcome in client.unpin_many(named)]
    if not member.is_go:  # The pins have kept the empty name of their uploads.
        assert all(outcome.is_done for outcome in client.unpin_many(pins))
    member.wait_until(lambda _: not any(client.get(pin.cid_text) for pin in pins))

    assert (["done", "not-done", "done"], ["done", "done"]) == (added, removed)
    assert [NotFound] == [type(outcome.error) for outcome in client.unpin_many(pins[:1])]


def _change_and_read_pins(
    cluster: Cluster, client: ClusterClient, member: Daemon, folder: Path
) -> None:
    (folder / "below").mkdir(parents=True)
    (folder / "below/file").write_text(member.name)
    holder = {"replication": 1, "holders": [member.peer_id], "wait": True}

    root = client.add(folder, name="a&b ä", metadata={"k": "v"}, cid_version=1, **holder)
    file = client.pin(
        f"/ipfs/{root.cid_text}/below", mode=PinMode.DIRECT, expire_in_s=600, **holder
    )

    assert member.name == member.kubo.run("cat", "--offline", f"{root.cid_text}/below/file")
    assert ("a&b ä", {"k": "v"}, 1) == (root.name, dict(root.metadata), root.cid[0])
    assert (PinMode.DIRECT, True) == (file.mode, file.expire_at is not None)
    assert [member.peer_id] == list(client.status(root.cid_text).holders)
    assert {root.cid, file.cid} == {pin.cid for pin in client.pins()}
    assert {each.peer_id: each.kubo.peer_id for each in cluster.members[:2]} == {
        peer.id: peer.ipfs.id for peer in client.peers()
    }

    client.unpin(file.cid_text)
    assert root.cid == client.unpin(root.cid_text, wait=True).cid

    assert not member.holds(root.cid_text)
    assert client.get(root.cid_text) is None
    with pytest.raises(NotFound):
        client.unpin(root.cid_text)
    # The time is over at the first piece, so the daemon gets a body without its end.
    with pytest.raises(NotDone, match="nothing is pinned"):
        client.add(b"cut", timeout_s=1e-9)


def _upload_streams(client: ClusterClient, member: Daemon) -> None:
    pieces = [member.name.encode() * 100_000] * 8
    holder = {"replication": 1, "holders": [member.peer_id]}

    def cut() -> Iterator[bytes]:
        yield from pieces
        raise ConnectionResetError("the source is gone")

    async def add_async() -> Pin:
        async def read() -> AsyncIterator[bytes]:
            for piece in pieces:
                yield piece

        async with AsyncClusterClient(member.url) as other:
            return await other.add(read(), wait=True, **holder)

    with pytest.raises(NotDone, match="the source is gone"):
        client.add(cut(), **holder)
    pin = client.add(io.BytesIO(b"".join(pieces)), **holder)

    assert pin.cid == asyncio.run(add_async()).cid
    assert b"".join(pieces).decode() == member.kubo.run("cat", "--offline", pin.cid_text)
    assert [pin.cid] == [each.cid for each in client.pins()]
    client.unpin(pin.cid_text, wait=True)


def _adopt_own_copy(client: ClusterClient, member: Daemon, file: Path) -> None:
    file.write_text(file.name)
    cid = member.kubo.run("add", "-Q", "--pin-name=mine", str(file)).strip()
    if member.is_go:
        with pytest.raises(Unsupported, match="Go peer"):
            client.pin(cid, adopt=True)
        assert (None, True) == (client.get(cid), member.holds(cid))
        member.kubo.run("pin", "rm", cid)
        return
    with pytest.raises(NotDone, match=f"holds it as {cid}"):
        client.pin(member.kubo.run("cid", "base32", cid).strip(), adopt=True)

    client.pin(cid, adopt=True, replication=1, wait=True)

    assert "mine" in member.kubo.run("pin", "ls", "--names", cid)
    client.unpin(cid, wait=True)
    assert not member.holds(cid)


async def _change_members(python: Daemon, go: Daemon, third: Daemon) -> Pin:
    async with AsyncClusterClient(go.url, python.url) as client:
        assert third.peer_id == (await client.add_peer(third.multiaddr)).id

    async with AsyncClusterClient(go.url, python.url) as client:
        assert 3 == len(await client.peers())  # It leaves a connection to the Go daemon open.
        go.stop(signal.SIGKILL)
        python.wait_until(lambda status: status["leader"] in {python.peer_id, third.peer_id})
        pin = await client.add(b"after the failover", replication=1, holders=[python.peer_id])
        await client.remove_peer(go.peer_id)

        assert [pin.cid] == [each.cid async for each in client.pins()]
        assert {python.peer_id, third.peer_id} == {peer.id for peer in await client.peers()}
        assert third.peer_id == await client.transfer_leadership(third.peer_id)
    return pin
