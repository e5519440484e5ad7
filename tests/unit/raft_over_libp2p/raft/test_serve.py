"""``Raft.serve`` on real hosts and folders."""

import shutil
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

import pytest
import trio
from libp2p.abc import IHost

from keys import Identity
from raft_over_libp2p import (
    ClusterExists,
    Configuration,
    DataFolder,
    DecodingFSM,
    LocalProtocolError,
    NoLeader,
    Raft,
    RaftConfig,
    recover_cluster,
)
from raft_over_libp2p.host import open_host
from raft_over_libp2p.replicated import Add, Counters

pytestmark = pytest.mark.slow

SECRET = "5a" * 32


class Hosts:
    """Hosts that know nothing of each other. The first ``founders`` of them found a cluster."""

    def __init__(self, hosts: list[IHost], folder: Path, founders: int) -> None:
        self.hosts = hosts
        self.folder = folder
        self.addresses = [str(host.get_addrs()[0]) for host in hosts]
        self.founders = self.addresses[:founders]

    def serve(self, number: int, founders: Sequence[str] = (), config: RaftConfig | None = None):
        folder = self.folder / str(number) / "raft"
        founders = founders or self.founders
        return Raft.serve(self.hosts[number], folder, Counters(), founders=founders, config=config)


@asynccontextmanager
async def hosts(
    folder: Path, count: int, *, founders: int, secret: str | None = SECRET
) -> AsyncIterator[Hosts]:
    async with AsyncExitStack() as stack:
        opened = [
            await stack.enter_async_context(
                open_host(Identity.generate(), "/ip4/127.0.0.1/tcp/0", secret=secret)
            )
            for _ in range(count)
        ]
        yield Hosts(opened, folder, founders)


async def test_new_cluster_names_its_missing_founder_and_starts_with_it(tmp_path: Path) -> None:
    async with hosts(tmp_path, 3, founders=3) as all_, all_.serve(0) as a, all_.serve(1) as b:
        with pytest.raises(NoLeader, match=f"needs all founders.*{all_.hosts[2].get_id()}"):
            await b.propose(Add("n"), timeout_s=0.1)

        async with all_.serve(2) as c:
            assert [1, 2, 3] == [await raft.propose(Add("n"), timeout_s=30) for raft in (a, b, c)]


async def test_follower_that_restarts_on_a_running_host_replays_its_log_under_an_idle_leader(
    tmp_path: Path,
) -> None:
    """The connection stays and no heartbeat fails, so only the end of a stream shows the restart."""
    async with hosts(tmp_path, 2, founders=1) as all_, all_.serve(0) as leader:
        await leader.propose(Add("n"), timeout_s=30)
        async with all_.serve(1) as follower:
            await leader.join(follower.server_id, [all_.addresses[1]], timeout_s=30)
        for _ in range(5):
            async with all_.serve(1) as follower:
                with trio.fail_after(30):
                    await anext(follower.changes(lambda: None))
                assert leader.applied_index == follower.applied_index


async def test_founder_that_lost_its_folder_is_refused_and_can_join_as_the_error_says(
    tmp_path: Path,
) -> None:
    async with hosts(tmp_path, 3, founders=3) as all_, all_.serve(0) as a, all_.serve(1) as b:
        async with all_.serve(2) as lost:
            await lost.propose(Add("n"), timeout_s=30)
        shutil.rmtree(tmp_path / "2")

        with pytest.raises(ClusterExists):
            async with all_.serve(2):
                pytest.fail("the block began")

        await a.propose(Add("n"), timeout_s=30)
        leader = a if a.is_leader else b
        await leader.remove_server(lost.server_id)
        async with all_.serve(2, all_.founders[:2]) as again:
            await leader.join(again.server_id, [all_.addresses[2]], timeout_s=30)
            assert 3 == await again.propose(Add("n"))


async def test_founder_that_lost_its_folder_stops_when_another_founder_returns(
    tmp_path: Path,
) -> None:
    async def run_both() -> None:
        async with all_.serve(1), all_.serve(0):
            await trio.sleep_forever()

    async with hosts(tmp_path, 2, founders=2) as all_:
        async with all_.serve(0) as a, all_.serve(1):
            await a.propose(Add("n"), timeout_s=30)
        shutil.rmtree(tmp_path / "1")

        with pytest.raises(ClusterExists):
            await run_both()


async def test_members_find_each_other_by_the_addresses_in_the_log(tmp_path: Path) -> None:
    async with hosts(tmp_path, 3, founders=1) as all_, all_.serve(1) as b, all_.serve(2) as c:
        async with all_.serve(0) as founder:
            await founder.wait_for_leader()
            await founder.join(b.server_id, [all_.addresses[1]], timeout_s=30)
            await founder.join(c.server_id, [all_.addresses[2]], timeout_s=30)

        assert [1, 2] == [await raft.propose(Add("n"), timeout_s=30) for raft in (b, c)]


async def test_cancelled_leader_hands_over_before_its_block_ends(tmp_path: Path) -> None:
    async with hosts(tmp_path, 2, founders=1) as all_, all_.serve(1) as other:
        with other.observe() as observations, trio.CancelScope() as scope:
            async with all_.serve(0) as leader:
                await leader.wait_for_leader()
                await leader.join(other.server_id, [all_.addresses[1]], timeout_s=30)
                scope.cancel()
                await trio.sleep_forever()

        # Without the vote of the old leader, the other of two voters could not have been elected.
        assert other.server_id in [getattr(each, "leader", None) async for each in observations]


@pytest.mark.parametrize(("secret", "trusts_all"), [(SECRET, True), (None, False)])
async def test_server_without_a_secret_accepts_only_founders_and_members_as_leader(
    tmp_path: Path, secret: str | None, trusts_all: bool
) -> None:
    async with hosts(tmp_path, 1, founders=1, secret=secret) as all_, all_.serve(0) as raft:
        assert (None if trusts_all else {raft.server_id}) == raft._driver.config.trusted_peers


@pytest.mark.parametrize("names_itself", [True, False])
async def test_cluster_of_one_that_is_started_with_other_founders_is_refused(
    tmp_path: Path, *, names_itself: bool
) -> None:
    async with hosts(tmp_path, 2, founders=1) as all_:
        async with all_.serve(0) as alone:
            await alone.propose(Add("n"), timeout_s=30)

        with pytest.raises(LocalProtocolError, match=r"cluster of one.*add them with join"):
            async with all_.serve(0, all_.addresses[0 if names_itself else 1 :]):
                pytest.fail("the block began")

        async with all_.serve(0) as alone:
            assert 2 == await alone.propose(Add("n"), timeout_s=30)


async def test_sole_survivor_of_a_recovery_starts_with_its_old_founders(tmp_path: Path) -> None:
    async with hosts(tmp_path, 2, founders=2) as all_:
        async with all_.serve(0) as a, all_.serve(1):
            await a.propose(Add("n"), timeout_s=30)
        with DataFolder.open(tmp_path / "0" / "raft", a.server_id) as folder:
            recover_cluster(folder, DecodingFSM(Counters()), Configuration.of_voters(a.server_id))

        for count in (2, 3):
            async with all_.serve(0) as survivor:
                assert count == await survivor.propose(Add("n"), timeout_s=30)


async def test_restarted_founder_begins_its_block_although_another_founder_hangs(
    tmp_path: Path, monkeypatch
) -> None:
    config = RaftConfig(heartbeat_timeout_s=60, election_timeout_s=60)
    async with hosts(tmp_path, 2, founders=2) as all_:
        async with all_.serve(0, config=config), all_.serve(1, config=config) as second:
            assert 1 == second.last_index
        monkeypatch.setattr(
            "raft_over_libp2p.raft.serving.ask_founder", lambda *_: trio.Event().wait()
        )

        with trio.fail_after(30):
            async with all_.serve(1) as second:
                assert second.leader() is None
