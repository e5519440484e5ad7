"""Regular expressions for the exact bytes that Go and this package write.

Nearly all traffic consists of AppendEntries and their responses, always in one form. A regular expression
recognises that form several times as fast as ``MsgpackReader``. The reader decodes everything that does
not match, so a pattern may accept less than the reader, but never more.
"""

import re
from typing import Any, Final

from raft_over_libp2p.wire.msgpack_writer import pack_text

UINT: Final = rb"([\0-\x7f]|\xcc[\x80-\xff]|\xcd[^\0].|\xce(?!\0\0).{4}|\xcf(?!\0{4}).{8})"
"""An unsigned integer in its shortest form; see :func:`uint_of`."""
BOOL: Final = rb"(?:\xc2|(\xc3))"
"""The group is None for false."""
PEER_ID: Final = rb"\xda\0(?:\x34(?=\w{52}\W)|\x2e(?=\w{46}\W))(\w+)"
"""The text of a peer ID with an Ed25519 or a hashed key."""


def fields(before: bytes = b"", /, **values: bytes) -> re.Pattern[bytes]:
    """Compile the pattern ``before``, followed by these fields of a struct."""
    pairs = [re.escape(pack_text(name)) + value for name, value in values.items()]
    return re.compile(before + b"".join(pairs), re.DOTALL)


def uint_of(matched: bytes) -> Any:  # noqa: ANN401 - an Index or a Term, without a further call
    """Return the value of a group of ``UINT``."""
    return int.from_bytes(matched[1:] or matched)
