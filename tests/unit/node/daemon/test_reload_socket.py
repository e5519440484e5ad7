"""What ``raft-node reload`` reports when the two sides do not trust each other, or one fails."""

import errno
from pathlib import Path

import pytest
import trio

from node.daemon import reload_socket
from node.daemon.reload_socket import request_reload, serve_reloads
from node.errors import ExitCode, NodeError

pytestmark = pytest.mark.linux  # Only Linux has abstract sockets.
STRANGER = 54321


async def _error_of_request(folder: Path) -> NodeError:
    with pytest.raises(NodeError) as raised:
        await trio.to_thread.run_sync(request_reload, folder)
    return raised.value


async def _must_not_reload() -> tuple[bool, list[str]]:
    raise AssertionError("the daemon reloaded")


async def test_daemon_of_another_folder_is_not_reloaded(
    tmp_path: Path, nursery: trio.Nursery
) -> None:
    (tmp_path / "other").mkdir()
    await nursery.start(serve_reloads, tmp_path / "other", _must_not_reload)

    assert ExitCode.UNREACHABLE == (await _error_of_request(tmp_path)).exit_code


async def test_other_user_cannot_cause_a_reload(
    tmp_path: Path, nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
) -> None:
    def user_of(connection: object) -> int:
        return STRANGER if isinstance(connection, trio.socket.SocketType) else 0

    monkeypatch.setattr(reload_socket, "_user_of", user_of)
    await nursery.start(serve_reloads, tmp_path, _must_not_reload)

    assert "only the daemon's user and root" in str(await _error_of_request(tmp_path))


async def test_answer_of_another_user_is_not_believed(
    tmp_path: Path, nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(reload_socket, "_user_of", lambda _: STRANGER)
    await nursery.start(serve_reloads, tmp_path, _must_not_reload)

    assert f"runs as user {STRANGER}" in str(await _error_of_request(tmp_path))


async def test_outcome_is_unknown_if_the_daemon_stops_during_the_reload(tmp_path: Path) -> None:
    async with trio.open_nursery() as outer:
        scope = trio.CancelScope()

        async def stop() -> tuple[bool, list[str]]:
            scope.cancel()
            await trio.sleep_forever()

        async def serve(task_status: trio.TaskStatus[None]) -> None:
            with scope:
                await serve_reloads(tmp_path, stop, task_status=task_status)

        await outer.start(serve)

        assert ExitCode.OUTCOME_UNKNOWN == (await _error_of_request(tmp_path)).exit_code


async def test_daemon_runs_on_if_the_name_of_its_socket_is_taken(
    tmp_path: Path, nursery: trio.Nursery, caplog: pytest.LogCaptureFixture
) -> None:
    await nursery.start(serve_reloads, tmp_path, _must_not_reload)
    await nursery.start(serve_reloads, tmp_path, _must_not_reload)

    assert "send SIGHUP" in caplog.text


async def test_daemon_runs_on_if_its_unit_forbids_unix_sockets(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    def forbidden(_family: int) -> None:
        raise OSError(errno.EAFNOSUPPORT, "Address family not supported by protocol")

    monkeypatch.setattr(trio.socket, "socket", forbidden)

    await serve_reloads(tmp_path, _must_not_reload)

    assert "send SIGHUP" in caplog.text
