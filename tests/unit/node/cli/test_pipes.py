"""A command whose reader has ended is quiet, and its exit code stays true."""

import os
import subprocess
import sys

import pytest

from tests.support.node.fake_daemon import FakeDaemon, ndjson
from tests.support.node.fakes import CID_V0

_FAILED_GC = ndjson({"peer_map": {"B": {"error": "down"}}})


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "code", "requests", "said"),
    [
        (f"pin status {CID_V0} {CID_V0}", 0, 1, b""),
        (f"pin add --no-status {CID_V0} {CID_V0}", 0, 2, b""),
        ("health graph", 0, 1, b""),
        ("ipfs gc", 1, 1, b"error: garbage collection failed on 1 of 1 peers\n"),
    ],
)
def test_closed_pipe_ends_a_listing_but_no_change(
    daemon: FakeDaemon, command: str, code: int, requests: int, said: bytes
) -> None:
    daemon.answers["POST /ipfs/gc"] = _FAILED_GC
    daemon.answers["GET /health/graph"] = ndjson(daemon.example("graph"))
    reading, writing = os.pipe()
    os.close(reading)

    with os.fdopen(writing, "wb") as pipe:
        arguments = [sys.executable, "-m", "node", "--host", daemon.url, *command.split()]
        ran = subprocess.run(
            arguments, stdout=pipe, stderr=subprocess.PIPE, check=False, timeout=120
        )

    assert (code, requests, said) == (ran.returncode, len(daemon.requests), ran.stderr)
