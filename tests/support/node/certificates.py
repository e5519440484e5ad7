"""Certificates and streams for tests of HTTPS."""

import ssl
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from pathlib import Path
from typing import Final

import trio
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

REFUSALS: Final = {
    "other name": "mismatch",
    "unknown authority": "unable to get local issuer",
    "expired": "has expired",
}
"""The faults that :func:`from_private_authority` can make, and OpenSSL's words for each."""


def self_signed(folder: Path, host_name: str = "peer.test") -> tuple[Path, Path]:
    """Write a certificate for 127.0.0.1 and ``host_name``, and its key; return their paths."""
    key = ec.generate_private_key(ec.SECP256R1())
    names = [x509.IPAddress(ip_address("127.0.0.1")), x509.DNSName(host_name)]
    draft = _draft("a peer", "a peer", key).add_extension(
        x509.SubjectAlternativeName(names), critical=False
    )
    return _write(folder, draft.sign(key, hashes.SHA256()), key)


def from_private_authority(folder: Path, fault: str = "") -> ssl.SSLContext:
    """Return the context of a server at 127.0.0.1. Clients are to trust the file ``authority.pem``.

    That authority states no key usage, like one from a plain ``openssl req -x509``.
    """
    authority_key, key = (ec.generate_private_key(ec.SECP256R1()) for _ in range(2))
    authority = (
        _draft("office", "office", authority_key)
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .sign(authority_key, hashes.SHA256())
    )
    (folder / "authority.pem").write_bytes(authority.public_bytes(serialization.Encoding.PEM))
    issuer, signer = (
        ("stranger", key) if fault == "unknown authority" else ("office", authority_key)
    )
    address = ip_address("127.0.0.2" if fault == "other name" else "127.0.0.1")
    draft = _draft(issuer, "a peer", key, hours_left=-1 if fault == "expired" else 1).add_extension(
        x509.SubjectAlternativeName([x509.IPAddress(address)]), critical=False
    )
    server = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    server.load_cert_chain(*_write(folder, draft.sign(signer, hashes.SHA256()), key))
    return server


def _draft(
    issuer: str, subject: str, key: ec.EllipticCurvePrivateKey, hours_left: int = 1
) -> x509.CertificateBuilder:
    names = (x509.Name.from_rfc4514_string(f"CN={name}") for name in (issuer, subject))
    end = datetime.now(UTC) + timedelta(hours=hours_left)
    return (
        x509.CertificateBuilder(*names, key.public_key(), x509.random_serial_number())
        .not_valid_before(end - timedelta(hours=2))
        .not_valid_after(end)
    )


def _write(
    folder: Path, certificate: x509.Certificate, key: ec.EllipticCurvePrivateKey
) -> tuple[Path, Path]:
    cert_file, key_file = folder / "cert.pem", folder / "key.pem"
    cert_file.write_bytes(certificate.public_bytes(serialization.Encoding.PEM))
    key_file.write_bytes(
        key.private_bytes(
            serialization.Encoding.PEM,
            serialization.PrivateFormat.PKCS8,
            serialization.NoEncryption(),
        )
    )
    return cert_file, key_file


@dataclass(frozen=True)
class TLSContexts:
    """The TLS settings of a client and a server."""

    client: ssl.SSLContext
    server: ssl.SSLContext

    @classmethod
    def in_folder(cls, folder: Path) -> TLSContexts:
        cert_file, key_file = self_signed(folder)
        server = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        server.load_cert_chain(cert_file, key_file)
        return cls(ssl.create_default_context(cafile=cert_file), server)

    def wrap(
        self, client: trio.abc.Stream, server: trio.abc.Stream
    ) -> tuple[trio.abc.Stream, trio.abc.Stream]:
        """Return both ends of a connection with TLS."""
        return (
            trio.SSLStream(client, self.client, server_hostname="127.0.0.1", https_compatible=True),
            trio.SSLStream(server, self.server, server_side=True, https_compatible=True),
        )
