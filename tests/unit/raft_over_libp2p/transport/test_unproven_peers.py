"""No stream is served or opened on a connection whose peer has not proven its ID."""

from contextlib import suppress
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from libp2p import new_host
from libp2p.crypto.ed25519 import create_new_key_pair
from libp2p.host.exceptions import StreamFailure
from libp2p.network.stream.exceptions import StreamEOF, StreamReset
from libp2p.peer.peerinfo import info_from_p2p_addr
from libp2p.security.insecure.transport import PLAINTEXT_PROTOCOL_ID, InsecureTransport
from libp2p.security.tls.io import TLSReadWriter
from multiaddr import Multiaddr

from raft_over_libp2p.transport.host_checks import proves_peer_id
from raft_over_libp2p.transport.streams import HostAdapter, PeerUnreachable, RaftStream
from tests.support.raft.hosts import address_of, closes_sockets, running_host  # noqa: F401

PROTOCOL = "/test/1.0.0"
ANY = Multiaddr("/ip4/127.0.0.1/tcp/0")


async def greet(stream: RaftStream) -> None:
    await stream.write(b"hello", 5)
    await stream.close()


@pytest.mark.parametrize("is_plaintext", [False, True])
async def test_default_host_carries_no_stream_in_plaintext(*, is_plaintext: bool) -> None:
    key = create_new_key_pair()
    security = {PLAINTEXT_PROTOCOL_ID: InsecureTransport(key)} if is_plaintext else None
    other = new_host(key_pair=key, sec_opt=security)
    async with running_host("noise") as host, other.run([ANY]):
        adapter, answer = HostAdapter(host), b""
        adapter.serve(greet, PROTOCOL)
        HostAdapter(other).serve(greet, PROTOCOL)
        await other.connect(info_from_p2p_addr(address_of(host)))

        with suppress(StreamEOF, StreamFailure, StreamReset):
            answer = await (await other.new_stream(host.get_id(), [PROTOCOL])).read(5)

        assert (b"" if is_plaintext else b"hello") == answer
        if is_plaintext:
            with pytest.raises(PeerUnreachable, match=r"proves no peer ID.*Noise or TLS"):
                await adapter.open_stream(str(other.get_id()), 5, PROTOCOL)


def plain_certificate() -> x509.Certificate:
    key, now, name = Ed25519PrivateKey.generate(), datetime.now(UTC), x509.Name([])
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, now, now + timedelta(days=1))
    return builder.sign(key, None)


@pytest.mark.parametrize("certificate", [None, plain_certificate()], ids=["none", "without an ID"])
def test_tls_without_the_certificate_of_libp2p_proves_nothing(certificate) -> None:
    """With AutoTLS, py-libp2p makes such sessions."""
    tls = TLSReadWriter.__new__(TLSReadWriter)
    tls.get_peer_certificate = lambda: certificate

    assert not proves_peer_id(SimpleNamespace(secured_conn=SimpleNamespace(conn=tls)))
