"""Only the daemon tunes the allocator. The test needs a new process, because the tuning is for good."""

import platform
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.paths import PROJECT

_PROGRAM = """
import ctypes, sys, trio
from node import ClusterPeer
from node.daemon.interpreter import tune_interpreter
from tests.support.node.embedded_peers import cid, local

class Info(ctypes.Structure):
    _fields_ = [("fields", ctypes.c_int * 10)]

libc = ctypes.CDLL(None)
libc.mallinfo.restype, libc.malloc.restype = Info, ctypes.c_void_p

def maps_a_large_buffer():
    before = libc.mallinfo().fields[3]
    libc.malloc(7 * 2**20)
    return libc.mallinfo().fields[3] > before

async def main():
    async with ClusterPeer.open(sys.argv[1], **local()) as peer:
        await peer.pin(cid(1), wait=True)

trio.run(main)
print(maps_a_large_buffer())
tune_interpreter()
print(maps_a_large_buffer())
"""


@pytest.mark.slow
@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="reads the counters of glibc")
def test_daemon_makes_glibc_keep_large_buffers_and_an_embedded_peer_does_not(
    tmp_path: Path,
) -> None:
    command, root = [sys.executable, "-c", _PROGRAM, tmp_path], PROJECT

    assert ["True", "False"] == subprocess.check_output(command, cwd=root, text=True).split()
