"""Multicast DNS, on the loopback interface only."""

import logging
from collections.abc import Callable, Sequence

import pytest
import trio

from node.swarm import mdns
from node.swarm.mdns import decode_txt, discover, encode_txt
from raft_over_libp2p.host.limits import MAX_ADDRESSES_PER_PEER

ONE, TWO = (
    f"/ip4/127.0.0.1/tcp/{port}/p2p/12D3KooWMouSYH5NswSHYzd2CaDBS7XPvHCyHswANCS2W24r74E6"
    for port in (1, 2)
)


@pytest.mark.slow
async def test_two_peers_on_one_network_find_each_other() -> None:
    found: dict[str, set[str]] = {ONE: set(), TWO: set()}
    both_found = trio.Event()

    def taking(own: str) -> Callable[[Sequence[str]], None]:
        def take(multiaddrs: Sequence[str]) -> None:
            found[own].update(multiaddrs)
            if TWO in found[ONE] and ONE in found[TWO]:
                both_found.set()

        return take

    with trio.fail_after(30):
        async with trio.open_nursery() as nursery:
            for own in found:
                nursery.start_soon(discover, [own], [own], taking(own))
            await both_found.wait()
            nursery.cancel_scope.cancel()


async def test_peer_runs_on_without_multicast(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    def refuse(**_options: object) -> None:
        raise OSError("no such device")

    monkeypatch.setattr(mdns, "Zeroconf", refuse)

    with caplog.at_level(logging.WARNING):
        await discover([ONE], [ONE], lambda _: None)

    assert "cannot find peers on the local network" in caplog.text


def test_txt_record_is_that_of_go() -> None:
    line = "/ip4/10.78.0.1/tcp/9096/p2p/12D3KooWMouSYH5NswSHYzd2CaDBS7XPvHCyHswANCS2W24r74E6"

    assert bytes([len(line) + 8]) + b"dnsaddr=" + line.encode() == encode_txt([line])


@pytest.mark.parametrize(
    ("record", "expected"),
    [
        (b"", []),
        (encode_txt([ONE, TWO]), [ONE, TWO]),
        (b"\x03a=b" + encode_txt([ONE]), [ONE]),
        (b"\xffdnsaddr=/ip4", ["/ip4"]),
        (b"\x00\x00\x0adnsaddr=\xff\xfe", ["\ufffd\ufffd"]),
        (1000 * encode_txt([ONE]), MAX_ADDRESSES_PER_PEER * [ONE]),
    ],
)
def test_multiaddrs_are_read_from_a_txt_record(record: bytes, expected: list[str]) -> None:
    assert expected == decode_txt(record)
