"""How the files that a process may open are divided."""

import resource

import pytest

from node.daemon.open_files import ConnectionLimits, allow_connections
from node.errors import NodeError
from node.http.read_places import ReadPlaces
from node.http.services import REST_API


class _Process:
    """What the kernel would say and do."""

    def __init__(self, soft: int, hard: int) -> None:
        self.limits = (soft, hard)

    def getrlimit(self, _: int) -> tuple[int, int]:
        return self.limits

    def setrlimit(self, _: int, new: tuple[int, int]) -> None:
        self.limits = new


def _process(monkeypatch: pytest.MonkeyPatch, soft: int, hard: int) -> _Process:
    process = _Process(soft, hard)
    monkeypatch.setattr(resource, "getrlimit", process.getrlimit)
    monkeypatch.setattr(resource, "setrlimit", process.setrlimit)
    return process


def test_proxy_has_two_files_for_each_client(monkeypatch: pytest.MonkeyPatch) -> None:
    _process(monkeypatch, 1024, 1024)

    assert ConnectionLimits(swarm=256, api=160) == allow_connections(has_proxy=True)


@pytest.mark.parametrize(
    ("files", "allowed"),
    [
        (256, ConnectionLimits(swarm=64, api=32)),
        (1024, ConnectionLimits(swarm=256, api=320)),
        (1 << 30, ConnectionLimits(swarm=256, api=2048)),
        (resource.RLIM_INFINITY, ConnectionLimits(swarm=256, api=2048)),
    ],
)
def test_connections_leave_128_open_files_to_the_log_and_snapshots(
    monkeypatch: pytest.MonkeyPatch, files: int, allowed: ConnectionLimits
) -> None:
    _process(monkeypatch, files, files)

    assert allowed == allow_connections()


def test_the_soft_limit_of_open_files_is_raised_to_the_hard_one(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    process = _process(monkeypatch, 100, 1024)

    allowed = allow_connections()

    assert (1024, 1024) == process.limits
    assert 320 == allowed.api


def test_a_hard_limit_that_the_system_refuses_leaves_the_soft_one(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    process = _process(monkeypatch, 256, resource.RLIM_INFINITY)

    def refuse(_: int, __: tuple[int, int]) -> None:
        raise ValueError("current limit exceeds maximum limit")

    monkeypatch.setattr(resource, "setrlimit", refuse)

    assert ConnectionLimits(swarm=64, api=32) == allow_connections()
    assert 256 == process.limits[0]


def test_soft_limit_is_raised_as_far_as_needed_if_the_hard_one_is_refused(monkeypatch) -> None:
    process = _process(monkeypatch, 256, resource.RLIM_INFINITY)

    def as_macos(kind: int, new: tuple[int, int]) -> None:
        if not 0 < new[0] <= 10240:
            raise ValueError("current limit exceeds maximum limit")
        process.setrlimit(kind, new)

    monkeypatch.setattr(resource, "setrlimit", as_macos)

    assert ConnectionLimits(swarm=256, api=2048) == allow_connections(has_proxy=True)


@pytest.mark.parametrize(("files", "has_proxy"), [(3200, False), (6000, True)])
def test_documented_hard_limit_lets_1024_reads_wait(monkeypatch, files, has_proxy) -> None:
    _process(monkeypatch, 1024, files)

    connections = min(allow_connections(has_proxy=has_proxy).api, REST_API.max_connections)

    assert 1024 <= ReadPlaces(connections).max_connections


def test_a_process_that_may_open_too_few_files_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    _process(monkeypatch, 255, 255)

    with pytest.raises(NodeError, match=r"255 files, and a peer needs 256.*LimitNOFILE="):
        allow_connections()
