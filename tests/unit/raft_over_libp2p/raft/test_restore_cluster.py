"""A new cluster starts from a snapshot of another one."""

from contextlib import AsyncExitStack

import pytest
import trio.testing

from raft_over_libp2p.core.ready import HardState
from raft_over_libp2p.errors import DiskFull, StorageError
from raft_over_libp2p.raft.recover_cluster import restore_chunks
from raft_over_libp2p.storage.bootstrap import bootstrap_cluster, has_existing_state
from raft_over_libp2p.types import Configuration, Index, Term
from tests.support.raft.snapshots import meta
from tests.unit.raft_over_libp2p.raft.cluster import IDS, Cluster, ListFSM, Node, wait_until_equal
from tests.unit.raft_over_libp2p.raft.stopped_folders import (
    ALONE,
    ME,
    THREE,
    new_disk,
    open_folder,
    open_stopped,
    start_of,
)

OLD = meta(7, 3, THREE)
"""Entry 7 of term 3, when the old cluster had three voters."""


def saved() -> ListFSM:
    fsm = ListFSM()
    fsm.adopt([b"one", b"two"])
    return fsm


def test_restored_server_is_the_only_voter_and_has_the_state_of_the_snapshot() -> None:
    stores = open_folder(new_disk())

    restore_chunks(stores, saved().snapshot(), OLD)

    assert ([b"one", b"two"], ALONE, 7) == start_of(stores)
    assert HardState(Term(3)) == stores.stable.load()
    assert Index(8) == stores.log.first_index()


def test_server_with_state_is_not_restored() -> None:
    stores = open_folder(new_disk())
    bootstrap_cluster(stores, THREE)
    before = start_of(stores)

    with pytest.raises(StorageError, match=r"already contains Raft state\. Nothing was changed"):
        restore_chunks(stores, saved().snapshot(), OLD)

    assert before == start_of(stores)


def test_restored_server_is_not_restored_again() -> None:
    stores = open_folder(new_disk())
    restore_chunks(stores, saved().snapshot(), OLD)

    with pytest.raises(StorageError, match="already contains Raft state"):
        restore_chunks(stores, saved().snapshot(), OLD)


def test_full_disk_leaves_a_server_without_state() -> None:
    fs = new_disk()
    stores = open_folder(fs)
    fs.full_writes = {fs.writes + 1}

    with pytest.raises(DiskFull):
        restore_chunks(stores, saved().snapshot(), OLD)

    assert not has_existing_state(stores)


@pytest.mark.slow
def test_crash_at_any_step_of_a_restore_leaves_no_state_or_all_of_it() -> None:
    fs = new_disk()
    stores = open_folder(fs)
    seen = set()

    def check() -> None:
        for image in fs.crash_images(5_000):
            with open_folder(image) as found:
                is_restored = has_existing_state(found)
                assert not is_restored or start_of(found) == ([b"one", b"two"], ALONE, 7)
                seen.add(is_restored)

    fs.after_change = check
    restore_chunks(stores, saved().snapshot(), OLD)

    assert {False, True} == seen


async def test_servers_that_join_a_restored_cluster_get_its_state(
    autojump_clock: trio.testing.MockClock,
) -> None:
    cluster = Cluster(0)
    first, second = (Node(server_id, ()) for server_id in IDS[:2])
    with open_stopped(first) as stores:
        restore_chunks(stores, saved().snapshot(), OLD)

    async with AsyncExitStack() as stack:
        for node in (first, second):
            await stack.enter_async_context(node.open(cluster.network, cluster.config))
        await first.raft.wait_for_leader(timeout_s=30)
        await first.raft.apply(b"three", timeout_s=5)
        await first.raft.add_voter(second.server_id, timeout_s=30)
        await wait_until_equal([first, second], [b"one", b"two", b"three"])

        assert Configuration.of_voters(ME, second.server_id) == second.raft.configuration()
