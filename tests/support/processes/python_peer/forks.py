"""``python -m tests.support.processes.python_peer.forks FD`` starts peers without the 1.3 s that their imports take.

The process imports the modules of a peer once, and forks for each request on the Unix socket FD. A
request is a JSON list of a peer's arguments, with file descriptors for its standard input, output and
error. The response is the process ID of the peer, with a pidfd. The process ends when the socket is
closed. Each peer ends at the end of its standard input.
"""

from __future__ import annotations

import json
import os
import signal
import socket
import sys
import threading
import traceback
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from tests.support.processes.python_peer.main import main

MAX_REQUEST_BYTES: Final = 64 * 1024
STANDARD_STREAMS: Final = 3


def _serve(requests: socket.socket) -> None:
    if threading.active_count() != 1:
        raise RuntimeError(f"a fork would lose threads: {threading.enumerate()}")
    while True:
        request, streams, _, _ = socket.recv_fds(requests, MAX_REQUEST_BYTES, STANDARD_STREAMS)
        if not request:
            return
        _reap()
        process_id = os.fork()
        if process_id == 0:
            requests.close()
            _become_peer(json.loads(request), streams)
        for stream in streams:
            os.close(stream)
        # Only this process reaps the child, so the process ID is still valid even if the child has ended.
        pidfd = os.pidfd_open(process_id)
        socket.send_fds(requests, [str(process_id).encode()], [pidfd])
        os.close(pidfd)


def _reap() -> None:
    with suppress(ChildProcessError):
        while os.waitpid(-1, os.WNOHANG)[0]:
            pass


def _become_peer(arguments: Sequence[str], streams: Sequence[int]) -> None:
    """Run a peer in the forked process. Never returns."""
    code = 1
    try:
        for number, stream in enumerate(streams):
            os.dup2(stream, number)
            os.close(stream)
        main(arguments)
        code = 0
    except SystemExit as error:
        code = error.code if isinstance(error.code, int) else 1
    except BaseException:  # noqa: BLE001 - the child must not continue with the parent's code
        traceback.print_exc()
    finally:
        sys.stderr.flush()
        os._exit(code)


if __name__ == "__main__":
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the parent process ends this one
    with socket.socket(fileno=int(sys.argv[1])) as _requests:
        _serve(_requests)
