"""Errors for malformed peer IDs, identities and secrets. Their messages never show a secret."""


class InvalidPeerID(ValueError):
    """Text or bytes that are not a libp2p peer ID."""


class InvalidIdentity(ValueError):
    """An identity that is malformed, has an unsupported key type, or is readable by other users."""


class InvalidClusterSecret(ValueError):
    """A cluster secret that is not 32 bytes in hex."""


class UnsafeFile(ValueError):
    """A file with secrets that other users can access, or that is not a regular file."""
