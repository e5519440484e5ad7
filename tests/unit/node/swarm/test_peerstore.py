import stat
from pathlib import Path

import pytest

from node.config.peer_multiaddr import split_peer_address
from node.errors import ConfigError
from node.swarm.own_addresses import own_addresses
from node.swarm.peerstore import Peerstore
from tests.support.paths import VECTORS

SERVICE = VECTORS / "fixtures/ipfs-cluster/service"
A = "12D3KooWMouSYH5NswSHYzd2CaDBS7XPvHCyHswANCS2W24r74E6"
B = "12D3KooWGeL3oCZrZwtpBA4VfA4hNCY1rj9wE92uMtbG5hF2fNdN"


def test_the_peerstore_of_ipfs_cluster_is_read_and_written_back(tmp_path: Path) -> None:
    book = Peerstore.read(SERVICE / "peerstore")
    book.write(tmp_path / "peerstore")

    assert book.addresses == {A: ("/ip4/10.77.0.1/tcp/9196",), B: ("/ip4/10.77.0.1/tcp/9096",)}
    assert (SERVICE / "peerstore").read_text() == (tmp_path / "peerstore").read_text()
    assert stat.S_IMODE((tmp_path / "peerstore").stat().st_mode) == 0o600


def test_peerstore_lines_that_do_not_start_with_a_slash_are_ignored(tmp_path: Path) -> None:
    (tmp_path / "peerstore").write_text(f"# mine\n\n/ip4/1.2.3.4/tcp/1/p2p/{A}\n")

    assert Peerstore.read(tmp_path / "peerstore").addresses == {A: ("/ip4/1.2.3.4/tcp/1",)}


def test_missing_peerstore_file_is_empty(tmp_path: Path) -> None:
    assert Peerstore.read(tmp_path / "peerstore").addresses == {}


@pytest.mark.parametrize(
    "text",
    ["/ip4/1.2.3.4/tcp/1", f"/p2p/{A}", "/ip4/1.2.3.4/tcp/1/p2p/zzz", "/ip4/1.2.3/tcp/1", "here:1"],
)
def test_malformed_peer_address_is_refused_with_an_example(text: str) -> None:
    with pytest.raises(ConfigError, match=r"--peers: address 1: .*expected a multiaddr such as"):
        Peerstore.of([text], source="--peers")


def test_merged_peerstore_has_the_addresses_of_the_first_one_first() -> None:
    one = Peerstore.of([f"/ip4/1.2.3.4/tcp/1/p2p/{A}"], source="")
    two = Peerstore.of(
        [
            f"/ip4/5.6.7.8/tcp/1/p2p/{A}",
            f"/ip4/1.2.3.4/tcp/1/p2p/{A}",
            f"/ip4/1.1.1.1/tcp/1/p2p/{B}",
        ],
        source="",
    )

    assert one.merged(two).addresses == {
        A: ("/ip4/1.2.3.4/tcp/1", "/ip4/5.6.7.8/tcp/1"),
        B: ("/ip4/1.1.1.1/tcp/1",),
    }
    assert one.merged(two).without(A).addresses == {B: ("/ip4/1.1.1.1/tcp/1",)}


def test_dns_multiaddr_is_a_peer_address() -> None:
    assert split_peer_address(f"/dns4/localhost/tcp/9096/p2p/{A}") == (
        A,
        "/dns4/localhost/tcp/9096",
    )


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_peerstore_may_be_saved_by_any_editor(tmp_path: Path, encoding: str, end: str) -> None:
    lines = [f"/ip4/1.2.3.4/tcp/1/p2p/{A}", "", f" /ip4/1.2.3.4/tcp/2/ipfs/{B}  # the second"]
    (tmp_path / "peerstore").write_bytes(end.join(lines).encode(encoding))

    book = Peerstore.read(tmp_path / "peerstore")

    assert {A: ("/ip4/1.2.3.4/tcp/1",), B: ("/ip4/1.2.3.4/tcp/2",)} == book.addresses
    assert () == book.skipped


@pytest.mark.parametrize(
    "line", ["/ip4/1.2.3.4/tcp/1", "/ip4/nowhere", f"/ip4/1.2.3.4/udp/1/quic-v1/p2p/{B}", "here:1"]
)
def test_unusable_line_of_the_peerstore_is_skipped_and_named(tmp_path: Path, line: str) -> None:
    (tmp_path / "peerstore").write_text(f"# mine\n{line}\n/ip4/1.2.3.4/tcp/1/p2p/{A}\n")

    book = Peerstore.read(tmp_path / "peerstore")

    assert ({A: ("/ip4/1.2.3.4/tcp/1",)}, ("line 2 of peerstore",)) == (
        book.addresses,
        book.skipped,
    )


def test_unreadable_peerstore_is_refused(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="cannot be read: Is a directory"):
        Peerstore.read(tmp_path)


@pytest.mark.parametrize(
    ("hidden", "hosts"),
    [
        (["/ip4/10.0.0.0/ipcidr/8"], ["8.8.8.8"]),
        (["/ip4/8.8.8.8/tcp/1", "/ip4/10.1.2.3/tcp/2", "/ip6/::/ipcidr/0"], ["10.1.2.3"]),
        (["/ip4/0.0.0.0/ipcidr/0"], ["127.0.0.1"]),
    ],
)
def test_hidden_addresses_are_not_announced(hidden: list[str], hosts: list[str]) -> None:
    own = ["/ip4/8.8.8.8/tcp/1", "/ip4/10.1.2.3/tcp/1"]
    shown = tuple(f"/ip4/{host}/tcp/1" for host in hosts)

    assert shown == own_addresses((), own, hidden) == own_addresses(own, own, hidden)
