"""Certificates and streams for tests of HTTPS."""

import ssl
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from pathlib import Path

import trio
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec


def self_signed(folder: Path, host_name: str = "peer.test") -> tuple[Path, Path]:
    """Write a certificate for 127.0.0.1 and ``host_name``, and its key; return their paths."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "a peer")])
    now = datetime.now(UTC)
    certificate = (
        x509.CertificateBuilder(name, name, key.public_key(), x509.random_serial_number())
        .not_valid_before(now - timedelta(hours=1))
        .not_valid_after(now + timedelta(hours=1))
        .add_extension(
            x509.SubjectAlternativeName(
                [x509.IPAddress(ip_address("127.0.0.1")), x509.DNSName(host_name)]
            ),
            critical=False,
        )
        .sign(key, hashes.SHA256())
    )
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
