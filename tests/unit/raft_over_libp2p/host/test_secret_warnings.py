"""A wrong secret is a warning with its remedy on both sides. Nothing else causes that warning."""

import pytest
import trio
from multiaddr import Multiaddr
from trio.testing import MockClock

from keys.cluster_secret import ClusterSecret
from keys.identity import Identity
from raft_over_libp2p.host import secret_warnings
from raft_over_libp2p.host.errors import DialFailed
from raft_over_libp2p.host.host import open_swarm
from raft_over_libp2p.host.private_network import Mismatch
from raft_over_libp2p.host.secret_warnings import MAX_ADDRESSES, QUIET_S, SecretWarnings
from tests.support.waiting import eventually

LOOPBACK = Multiaddr("/ip4/127.0.0.1/tcp/0")
OLD, NEW, OTHER = (ClusterSecret(bytes([n]) * 32) for n in range(3))
TEXT = b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n"


def _warnings(caplog: pytest.LogCaptureFixture) -> list[str]:
    own = (each for each in caplog.records if each.name == secret_warnings.__name__)
    return sorted(each.getMessage() for each in own if each.levelname == "WARNING")


@pytest.mark.parametrize(
    ("ours", "previous", "theirs", "dialling", "listening"),
    [
        (NEW, None, OTHER, Mismatch.ANOTHER, Mismatch.ANOTHER),
        (NEW, OLD, OTHER, Mismatch.ANOTHER, Mismatch.ANOTHER),
        (NEW, None, None, Mismatch.NONE_THERE, Mismatch.NONE_HERE),
        (None, None, NEW, Mismatch.NONE_HERE, Mismatch.NONE_THERE),
    ],
)
async def test_both_sides_warn_once_of_a_wrong_secret_and_name_the_remedy(
    ours: ClusterSecret | None,
    previous: ClusterSecret | None,
    theirs: ClusterSecret | None,
    dialling: Mismatch,
    listening: Mismatch,
    caplog: pytest.LogCaptureFixture,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(secret_warnings, "SECOND_TRY_S", 0)
    async with (
        open_swarm(Identity.generate(), ours, previous_secret=previous) as one,
        open_swarm(Identity.generate(), theirs, [LOOPBACK]) as two,
    ):
        [address] = two.listen_addrs
        for _ in range(3):
            with pytest.raises(DialFailed, match="cluster secret"):
                await one.connect(two.peer_id, [address], timeout_s=30)
        await eventually(lambda: len(_warnings(caplog)) >= 2, within_s=30, every_s=0.01)

    dialled, refused = _warnings(caplog)
    assert dialled.startswith(f"cannot connect to {address}: {dialling.value}. ")
    assert refused.startswith(f"refused a connection from 127.0.0.1: {listening.value}. ")
    assert "the same secret (cluster.secret in service.json, or CLUSTER_SECRET)" in dialled


@pytest.mark.slow
async def test_change_of_the_secret_causes_no_warning(
    caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(secret_warnings, "SECOND_TRY_S", QUIET_S)
    async with (
        open_swarm(Identity.generate(), NEW, previous_secret=OLD) as one,
        open_swarm(Identity.generate(), OLD, [LOOPBACK]) as two,
    ):
        await one.connect(two.peer_id, two.listen_addrs, timeout_s=30)

        assert set() == two._transport.secret_warnings._waiting
    assert [] == _warnings(caplog)


async def test_lost_connection_does_not_put_the_blame_on_the_new_secret(
    caplog: pytest.LogCaptureFixture, nursery: trio.Nursery
) -> None:
    answers = [b"", bytes(64)]  # The second one stands for the bytes of a peer with the new secret.

    async def serve(stream: trio.SocketStream) -> None:
        await stream.receive_some()
        await stream.send_all(answers.pop(0))

    listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
    await nursery.start(trio.serve_listeners, serve, listeners)
    address = Multiaddr(f"/ip4/127.0.0.1/tcp/{listeners[0].socket.getsockname()[1]}")
    async with open_swarm(Identity.generate(), NEW, previous_secret=OLD) as one:
        with pytest.raises(DialFailed):
            await one.connect(Identity.generate().peer_id, [address], timeout_s=30)

    assert ([], []) == (answers, _warnings(caplog))


@pytest.mark.parametrize("secret", [NEW, None])
@pytest.mark.parametrize("answer", [TEXT, b""], ids=["text", "nothing"])
async def test_program_that_is_no_peer_is_not_blamed_for_its_secret(
    secret: ClusterSecret | None,
    answer: bytes,
    caplog: pytest.LogCaptureFixture,
    nursery: trio.Nursery,
) -> None:
    async def serve(stream: trio.SocketStream) -> None:
        await stream.receive_some()
        await stream.send_all(answer)

    listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
    await nursery.start(trio.serve_listeners, serve, listeners)
    address = Multiaddr(f"/ip4/127.0.0.1/tcp/{listeners[0].socket.getsockname()[1]}")
    async with open_swarm(Identity.generate(), secret) as one:
        with pytest.raises(DialFailed, match="no libp2p peer answers" if answer else None):
            await one.connect(Identity.generate().peer_id, [address], timeout_s=30)

    assert [] == _warnings(caplog)


async def test_strangers_neither_fill_the_log_nor_hide_a_dialled_peer(
    caplog: pytest.LogCaptureFixture, autojump_clock: MockClock
) -> None:
    warnings = SecretWarnings()
    for number in range(100):
        await warnings.refused(f"host-{number}", Mismatch.ANOTHER)
    for pause_s in (QUIET_S - 1, 1, 0):
        warnings.dial_failed("member", Mismatch.ANOTHER)
        await trio.sleep(pause_s)

    assert [True] * 2 + [False] * MAX_ADDRESSES == ["member" in each for each in _warnings(caplog)]


async def test_good_connection_withdraws_the_warning_but_not_a_later_one(
    caplog: pytest.LogCaptureFixture, autojump_clock: MockClock
) -> None:
    warnings = SecretWarnings()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(warnings.refused, "host", Mismatch.ANOTHER)
        await trio.sleep(1)
        warnings.accepted("host")
    withdrawn = _warnings(caplog)
    await warnings.refused("host", Mismatch.ANOTHER)

    assert (0, 1) == (len(withdrawn), len(_warnings(caplog)))
