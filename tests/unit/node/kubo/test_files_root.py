"""After a power failure, the managed Kubo starts with the last root of ``ipfs files`` that was synced."""

from unittest.mock import Mock

import pytest
import trio

from node.kubo import files_root, supervisor
from node.kubo.supervisor import ManagedKubo
from tests.unit.node.kubo.fakes import SYNC_S

LONG_S = 10
"""This is enough time for a sync and the supervisor's next check, or for a few restarts."""


async def restart(kubo):
    """Return whether Kubo becomes ready, and what the supervisor reports."""
    async with ManagedKubo.open(kubo.config) as managed:
        await trio.sleep(LONG_S)
        return managed.is_ready, managed.last_error


async def test_lost_root_is_replaced_by_the_last_synced_one(autojump_clock, kubo):
    async def work():
        for root in ("older", "synced"):
            kubo.write(root)
            await trio.sleep(LONG_S)
        kubo.write("lost")

    await kubo.run_until_power_fails(work)

    message = "`ipfs files` has lost its last changes, and is back at its synced root synced"
    assert (True, message) == await restart(kubo)
    assert ["synced"] == kubo.chroots


async def test_root_is_not_remembered_before_its_block_is_synced(autojump_clock, kubo):
    async def work():
        await trio.sleep(LONG_S)
        kubo.files.write("other block")
        await trio.sleep(SYNC_S / 2)
        kubo.write("lost")  # The running sync does not cover this block.
        await trio.sleep(SYNC_S)

    await kubo.run_until_power_fails(work)

    is_ready, _ = await restart(kubo)
    assert (True, "first") == (is_ready, kubo.root)


async def test_root_whose_sync_has_failed_is_not_remembered(autojump_clock, kubo, monkeypatch):
    monkeypatch.setattr(supervisor, "can_sync", lambda _: False)

    async def work():
        await trio.sleep(LONG_S)
        kubo.files.write("other block")
        await trio.sleep(SYNC_S / 2)
        kubo.write("lost")
        await trio.sleep(SYNC_S)
        kubo.files.fails = True
        await trio.sleep(LONG_S)

    await kubo.run_until_power_fails(work)

    is_ready, _ = await restart(kubo)
    assert (True, "first") == (is_ready, kubo.root)


async def test_crash_for_another_cause_does_not_undo_changes_of_the_files(autojump_clock, kubo):
    async with ManagedKubo.open(kubo.config) as managed:
        await trio.sleep(LONG_S)
        kubo.write("newest")
        kubo.end = "it was killed by signal 9"
        await trio.sleep(LONG_S)

        assert (True, "newest", []) == (managed.is_ready, kubo.root, kubo.chroots)


@pytest.mark.parametrize("fault", ["refuses", "hangs", "fails"])
async def test_root_is_remembered_although_the_first_request_for_it_fails(
    autojump_clock, kubo, fault
):
    async def work():
        await trio.sleep(LONG_S)
        kubo.faults.append(fault)
        kubo.write("synced")
        await trio.sleep(LONG_S)
        kubo.write("lost")

    await kubo.run_until_power_fails(work)

    is_ready, _ = await restart(kubo)
    assert (True, "synced") == (is_ready, kubo.root)


async def test_return_to_an_earlier_root_is_remembered(autojump_clock, kubo):
    async def work():
        kubo.write("collected")
        await trio.sleep(LONG_S)
        kubo.root = "first"  # Its block exists, so Kubo writes none.
        kubo.files.durable.remove("collected")
        await trio.sleep(LONG_S)
        kubo.write("lost")

    await kubo.run_until_power_fails(work)

    is_ready, _ = await restart(kubo)
    assert (True, "first") == (is_ready, kubo.root)


async def test_unchanged_root_is_written_only_once(autojump_clock, kubo, monkeypatch):
    monkeypatch.setattr(files_root, "replace_private_file", write := Mock())

    await restart(kubo)

    assert 1 == write.call_count


async def test_kubo_that_syncs_by_itself_is_not_asked(autojump_clock, kubo, monkeypatch):
    monkeypatch.setattr(supervisor, "open_block_files", Mock(return_value=None))
    kubo.prepared_for = kubo.files

    assert ((True, ""), 0) == (await restart(kubo), kubo.requests)


@pytest.mark.parametrize("saved", [None, "", "collected"], ids=["missing", "empty", "collected"])
async def test_repair_without_a_usable_root_is_not_reported_as_done(
    autojump_clock, kubo, caplog, saved
):
    kubo.root = "lost"
    if saved is not None:
        (kubo.config.repository / "raft-node.files-root").write_text(saved)

    assert (False, "it exited with code 1: error loading filesroot") == await restart(kubo)
    assert ("lost", False) == (kubo.root, "" in kubo.chroots)
    assert "is back at" not in caplog.text


async def test_error_responses_do_not_erase_the_remembered_root(autojump_clock, kubo):
    async def work():
        await trio.sleep(LONG_S)
        kubo.faults += ["fails"] * 1000
        kubo.files.write("other block")
        await trio.sleep(LONG_S)
        kubo.write("lost")

    await kubo.run_until_power_fails(work)

    is_ready, _ = await restart(kubo)
    assert (True, "first") == (is_ready, kubo.root)
