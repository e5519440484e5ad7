"""The API accepts waiting connections in batches."""

from __future__ import annotations

import socket
from contextlib import ExitStack

import pytest
import trio
from trio.testing import assert_checkpoints, assert_no_checkpoints

from node.http.server.listener import BatchListener


@pytest.mark.parametrize(
    ("batch_size", "lets_others_run"), [(3, [True, False, False, True]), (0, [True, True])]
)
async def test_other_tasks_run_only_between_batches(
    batch_size: int, lets_others_run: list[bool]
) -> None:
    bound = socket.create_server(("127.0.0.1", 0))
    async with BatchListener(bound, lambda: batch_size) as listener:
        with ExitStack() as clients:
            for _ in lets_others_run:
                clients.enter_context(socket.create_connection(bound.getsockname()))
            for expected in lets_others_run:
                with assert_checkpoints() if expected else assert_no_checkpoints():
                    stream = await listener.accept()
                await stream.aclose()


async def test_listener_waits_for_a_client_if_a_batch_is_not_full(autojump_clock) -> None:
    bound = socket.create_server(("127.0.0.1", 0))
    async with BatchListener(bound, lambda: 3) as listener:
        with socket.create_connection(bound.getsockname()):
            await (await listener.accept()).aclose()
        with pytest.raises(trio.TooSlowError), trio.fail_after(1):
            await listener.accept()
