"""The members and files of all runs, and a journal that gives them short names."""

import re

from keys.identity import Identity
from pinstate.cid import cid_text
from tests.simulation.server import journal
from tests.support.kubo.blocks import chain, join, long_cid, split

LEAF_BYTES = 2048


def large_file(name: str, leaves: int, version: str = "") -> tuple[bytes, dict[bytes, bytes]]:
    """Return the root and the blocks of a file. Its versions differ only in one small leaf."""
    large = [f"{name} {n}".ljust(LEAF_BYTES).encode() for n in range(leaves)]
    return join([*large, f"{name} {version}.".encode()])


IDENTITIES = [Identity(bytes([n]) * 32) for n in range(1, 10)]
"""The journal calls these members n1 to n9."""
FILES = {split(data)[0]: data for data in (b"shared %dfile %03d" % (n % 3, n) for n in range(40))}
"""The files f0 to f39 by CID. Each shares a block with others."""
_ODD_FILES = dict([chain(b"deep", 10), chain(b"long hash", 1, long_cid)])
"""The blocks of o0 and o1, whose exports swell and end Kubo."""
DEEP_FILE, LONG_HASH_FILE = _ODD_FILES
RARE_FILES = dict(chain(b"rare %d" % n, 2) for n in range(4))
"""The blocks of r0 to r3, which users pin although no Kubo has them all."""
CALM_FILES = dict(chain((b"calm %d" % n).ljust(12 + n * 37 % 110), 1 + n // 5) for n in range(14))
"""The blocks of c0 to c13, which differ in size. The last one has more than 100 bytes."""
BIG_FILES = dict(large_file(f"big {n}", leaves) for n, leaves in enumerate([2, 3, 5, 8, 40]))
"""The blocks of b0 to b4. The last one is larger than the floor of a managed member."""
VERSIONS = dict(large_file("versions", 8, str(n)) for n in range(4))
"""The blocks of v0 to v3."""
BLOCKS = {cid: split(data)[1] for cid, data in FILES.items()} | _ODD_FILES | RARE_FILES | CALM_FILES
"""The blocks of each file. The journal calls the shared ones s0 to s2, and the other leaves l0 to l39.
The block o0.2 lies two levels below o0."""
BLOCKS |= BIG_FILES | VERSIONS

_NAMES = {str(identity.peer_id): f"n{n}" for n, identity in enumerate(IDENTITIES, 1)} | {
    cid_text(cid): name
    for n, root in enumerate(FILES)
    for cid, name in zip(BLOCKS[root], (f"s{n % 3}", f"l{n}", f"f{n}"), strict=True)
}
_NAMES |= {
    cid_text(cid): f"{letter}{n}.{depth}".removesuffix(".0")
    for letter, files in (
        ("o", _ODD_FILES),
        ("r", RARE_FILES),
        ("c", CALM_FILES),
        ("b", BIG_FILES),
        ("v", VERSIONS),
    )
    for n, blocks in enumerate(files.values())
    for depth, cid in enumerate(reversed(blocks))
}
_ANY_ID = re.compile("(?:12D3KooW|baf)[A-Za-z0-9]{44,107}")


def _shorten(text: object) -> str:
    return _ANY_ID.sub(lambda found: _NAMES.get(found[0], found[0]), str(text))


class Journal(journal.Journal):
    def note(self, subject: object, event: str, details: object = "") -> None:
        super().note(subject, event, _shorten(details))

    def fail(self, checker: str, message: str) -> None:
        super().fail(checker, _shorten(message))
