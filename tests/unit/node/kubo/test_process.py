"""Kubo ends with its peer, and the peer learns why Kubo has ended."""

import os
import signal
import subprocess
import sys

import pytest
import trio

from node.kubo import guard
from node.kubo.process import KuboProcess
from tests.support.kubo.stand_in import config_of, is_running, write_ipfs
from tests.support.waiting import until

pytestmark = pytest.mark.slow


async def start(folder, daemon):
    return await KuboProcess.start(write_ipfs(folder / "kubo", daemon=daemon), config_of(folder))


@pytest.mark.parametrize(
    ("daemon", "cause"),
    [
        ("echo Error: no lock; echo usage; exit 1", "it exited with code 1: no lock"),
        ("echo panic: nil; seq 1000; exit 2", "it exited with code 2: panic: nil"),
        (r"printf 'last \377'; exit 3", "it exited with code 3: last \ufffd"),
        ("kill -KILL $$", "it was killed by signal 9"),
        (
            "echo [$CLUSTER_SECRET$NOTIFY_SOCKET] $LIBP2P_FORCE_PNET; exit 1",
            "it exited with code 1: [] 1",
        ),
    ],
)
async def test_cause_of_an_exit(tmp_path, monkeypatch, daemon, cause):
    monkeypatch.setenv("CLUSTER_SECRET", "secret")
    monkeypatch.setenv("NOTIFY_SOCKET", "socket")
    process = await start(tmp_path, daemon)
    while not (end := await process.read()):
        pass
    await process.stop()

    assert cause == end


async def test_kubo_starts_and_stops_while_the_program_uses_all_threads(tmp_path):
    threads = trio.to_thread.current_default_thread_limiter()
    while threads.available_tokens:
        threads.acquire_on_behalf_of_nowait(object())

    with trio.fail_after(30):
        process = await start(tmp_path, "exit 0")
        assert "it exited with code 0" == await process.read()
        await process.stop()


async def test_stop_kills_the_child_of_a_script_that_ignores_sigterm(tmp_path):
    daemon = "trap '' TERM; sleep 100 & echo $! > pid; echo Daemon is ready; wait"
    process = await start(tmp_path, daemon)
    while not process.is_ready:
        assert "" == await process.read()
    await process.stop()

    assert until(lambda: not is_running(int((tmp_path / "kubo/pid").read_text())))


@pytest.mark.parametrize("ended", ["peer", "guard", "input"])
def test_each_of_three_signs_alone_ends_kubo(ended):
    """This test keeps the guard's input open, as a forked child of the peer would."""
    script = """"$0" -IS "$1" $$ sh -c 'echo $$ $PPID; exec sleep 100'; exit"""
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(["sh", "-c", script, sys.executable, guard.__file__], **pipes) as peer:
        kubo, guard_pid = map(int, peer.stdout.readline().split())
        assert is_running(kubo)
        if ended == "input":
            peer.stdin.close()
        else:
            os.kill(peer.pid if ended == "peer" else guard_pid, signal.SIGKILL)

        assert until(lambda: not (is_running(kubo) or is_running(guard_pid)))
