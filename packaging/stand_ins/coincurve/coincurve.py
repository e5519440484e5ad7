"""A stand-in for coincurve, with only the calls that libp2p makes for secp256k1 keys.

OpenSSL does the arithmetic. Keys and signatures have the same bytes as those of the real package.
"""

from typing import Final

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.utils import (
    decode_dss_signature,
    encode_dss_signature,
)
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

_ORDER: Final = 0xFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFEBAAEDCE6AF48A03BBFD25E8CD0364141
"""The order n of the curve. If (r, s) is a valid signature, (r, n - s) is valid too. The real package
accepts only the lower s, so a member that has it would refuse half of OpenSSL's signatures."""


class PublicKey:
    def __init__(self, data: bytes) -> None:
        self._key = ec.EllipticCurvePublicKey.from_encoded_point(ec.SECP256K1(), data)

    @classmethod
    def from_secret(cls, secret: bytes) -> PublicKey:
        return cls(_compressed(_private_key(secret).public_key()))

    def format(self) -> bytes:
        return _compressed(self._key)

    def verify(self, signature: bytes, message: bytes) -> bool:
        """Tell whether ``signature`` is valid. Raises ``ValueError`` if it is not DER."""
        _, s = decode_dss_signature(signature)
        try:
            self._key.verify(signature, message, ec.ECDSA(SHA256()))
        except InvalidSignature:
            return False
        return s <= _ORDER // 2


class PrivateKey:
    def __init__(self, secret: bytes | None = None) -> None:
        self._key = (
            ec.generate_private_key(ec.SECP256K1()) if secret is None else _private_key(secret)
        )
        self.secret = self._key.private_numbers().private_value.to_bytes(32, "big")

    def sign(self, message: bytes) -> bytes:
        algorithm = ec.ECDSA(SHA256(), deterministic_signing=True)
        r, s = decode_dss_signature(self._key.sign(message, algorithm))
        return encode_dss_signature(r, min(s, _ORDER - s))


def _private_key(secret: bytes) -> ec.EllipticCurvePrivateKey:
    return ec.derive_private_key(int.from_bytes(secret, "big"), ec.SECP256K1())


def _compressed(key: ec.EllipticCurvePublicKey) -> bytes:
    return key.public_bytes(Encoding.X962, PublicFormat.CompressedPoint)
