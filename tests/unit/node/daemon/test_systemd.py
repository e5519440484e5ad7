"""Reports to systemd, through the kind of socket that systemd opens."""

import logging
import os
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from node.daemon.systemd import ask_systemd_for_time, notifying_systemd


class Systemd:
    """The end of ``NOTIFY_SOCKET`` that systemd reads."""

    def __init__(self, address: str) -> None:
        self.environ = {"NOTIFY_SOCKET": address}
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self._socket.bind(address.replace("@", "\0"))
        self._socket.setblocking(False)

    def received(self) -> list[str]:
        """Return the new messages."""
        messages = []
        while True:
            try:
                messages.append(self._socket.recv(1024).decode())
            except BlockingIOError:
                return messages

    def close(self) -> None:
        self._socket.close()


@pytest.fixture(params=["file", pytest.param("without a file", marks=pytest.mark.linux)])
def systemd(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Systemd]:
    file = request.param == "file"
    systemd = Systemd(str(tmp_path / "notify") if file else f"@raft-node-test-{os.getpid()}")
    yield systemd
    systemd.close()


async def test_ready_and_stopping_are_reported(systemd: Systemd) -> None:
    async with notifying_systemd(systemd.environ):
        ready = systemd.received()

    assert (["READY=1"], ["STOPPING=1"]) == (ready, systemd.received())


async def test_the_watchdog_hears_twice_within_its_limit(
    systemd: Systemd, autojump_clock: MockClock
) -> None:
    environ = systemd.environ | {"WATCHDOG_USEC": "30000000", "WATCHDOG_PID": str(os.getpid())}
    async with notifying_systemd(environ):
        await trio.sleep(1)
        first = systemd.received()
        await trio.sleep(28)
        later = systemd.received()

    assert (["READY=1", "WATCHDOG=1"], ["WATCHDOG=1"]) == (first, later)


async def test_a_watchdog_for_another_process_hears_nothing(
    systemd: Systemd, autojump_clock: MockClock
) -> None:
    environ = systemd.environ | {"WATCHDOG_USEC": "30000000", "WATCHDOG_PID": "1"}
    async with notifying_systemd(environ):
        await trio.sleep(60)

    assert ["READY=1", "STOPPING=1"] == systemd.received()


async def test_a_failure_is_not_reported_as_an_orderly_stop(systemd: Systemd) -> None:
    with pytest.RaisesGroup(OSError):
        async with notifying_systemd(systemd.environ):
            raise OSError("the disk failed")

    assert ["READY=1"] == systemd.received()


async def test_the_daemon_runs_on_if_systemd_cannot_be_reached(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    with caplog.at_level(logging.WARNING):
        async with notifying_systemd({"NOTIFY_SOCKET": str(tmp_path / "absent")}):
            pass

    assert "cannot send READY=1 to systemd" in caplog.text


async def test_a_long_start_asks_for_more_time(systemd: Systemd, autojump_clock: MockClock) -> None:
    with trio.move_on_after(25):
        await ask_systemd_for_time(systemd.environ)

    assert systemd.received() == ["WATCHDOG=1\nEXTEND_TIMEOUT_USEC=60000000"] * 2
