"""The texts of Kubo, of Go peers and of members, and the causes that they state."""

import pytest

from node.consensus.bare_member import _NO_IPFS
from node.consensus.loading import NOT_LOADED
from node.errors import NO_CAUSE, Cause, IPFSError
from node.ipfs.disk import DISK_IS_FULL
from node.ipfs.pin_gate import COLLECTING
from node.ipfs.store import TAKES_NO_BLOCKS
from node.rpc.causes import causes_in, ipfs_error
from node.rpc.error_codes import encode_error
from node.rpc.errors import RemoteError, causes_of
from node.rpc.wire import ErrorType
from node.tracker.verification import DAEMON_DIED, DAMAGED, NO_PIN, NO_SOURCE, UNHEALABLE

_EIO = "read /ipfs/blocks/X3/CIQ.data: input/output error"
_ENOSPC = "write /ipfs/blocks/.temp/temp-1: no space left on device"
_GO_PIN = "IPFS error (pin/add?arg=Qm&recursive=true&progress=true). Code: 500. Message: pin: "
_UNHEALABLE = Cause.DAMAGED | Cause.UNHEALABLE

# The decoder has its own copy of each released text, so these cases fail if a sender changes its wording.
OF_MEMBERS = [
    (f"{DAMAGED}: block Qm is missing", Cause.DAMAGED),
    (f"{NO_SOURCE}: block Qm is missing", Cause.DAMAGED | Cause.NO_SOURCE),
    (f"{UNHEALABLE} until the IPFS daemon has read its whole repository", _UNHEALABLE),
    (f"{UNHEALABLE}: {_ENOSPC}", _UNHEALABLE | Cause.HEALING_FAILED | Cause.NO_SPACE),
    (f"it stays pinned on the IPFS daemon: {DAMAGED}", NO_CAUSE),
    (NO_PIN, Cause.NO_PIN),
    (f"{DAEMON_DIED} during the check", Cause.DAEMON_DIED),
    (NOT_LOADED, Cause.NOT_LOADED),
    (_NO_IPFS, Cause.NO_DAEMON),
    ("this peer has no IPFS daemon (node_multiaddress is empty)", Cause.NO_DAEMON),
    (f"{COLLECTING}; try again later", Cause.COLLECTING),
    (TAKES_NO_BLOCKS, Cause.TAKES_NO_BLOCKS),
    ("[peer-not-added] 12D3 was not added: cannot connect to it: no address", Cause.NO_CONNECTION),
    ("the disk seems slow: storing entries takes 0.7 s or more", Cause.SLOW_RAFT_DISK),
    (f"{DISK_IS_FULL}; free space", Cause.FULL_IPFS_DISK | Cause.NO_SPACE),
    ("the disk is full; free some space, and it continues by itself", Cause.NO_SPACE),
    (_GO_PIN + _EIO, Cause.UNHEALABLE | Cause.IO_ERROR),
    (_GO_PIN + "context canceled", NO_CAUSE),
    ("the item should be pinned but it is not", NO_CAUSE),
]
OF_KUBO = [
    (_ENOSPC, Cause.NO_SPACE),
    ("the store failed: OSError: [Errno 28] No space left on device", Cause.NO_SPACE),
    (
        "write /ipfs/datastore/000003.log: disk quota exceeded",
        Cause.NO_SPACE | Cause.JOURNAL_FAILED,
    ),
    (f"pin: {_EIO}", Cause.IO_ERROR),
    ("read CIQ.data: bad message", Cause.IO_ERROR),
    ("open CIQ.data: structure needs cleaning", Cause.IO_ERROR),
    ('no link named "input/output error" under Qm', NO_CAUSE),
    ("Qm is blocked and cannot be provided", Cause.DENIED),
    ("path 'Qm' is not pinned", Cause.NOT_PINNED),
    ("not pinned or pinned indirectly", Cause.NOT_PINNED),
    ("this action must be run in online mode, try running 'ipfs daemon' first", Cause.OFFLINE),
    ("block was not found locally (offline): ipld: could not find Qm", Cause.BLOCK_MISSING),
    ("open /data/file: no such file or directory", Cause.BLOCK_MISSING),
    ("block in storage has different hash than requested", Cause.BLOCK_ALTERED),
    ("data in file did not match. data/file offset 0", Cause.BLOCK_ALTERED),
    ("unexpected EOF", Cause.BLOCK_ALTERED),
    ("import failed: unexpected EOF", NO_CAUSE),
    ("", NO_CAUSE),
]


@pytest.mark.parametrize(("text", "causes"), OF_MEMBERS + OF_KUBO)
def test_text_has_the_same_causes_after_a_member_has_passed_it_on(text: str, causes: Cause) -> None:
    error = ipfs_error(text)
    received = RemoteError(encode_error(error), ErrorType.SERVER)

    assert causes == causes_of(error) == causes_of(received)


def test_only_the_wanted_causes_are_decoded() -> None:
    assert Cause.NO_SPACE == causes_in(f"{UNHEALABLE}: {_ENOSPC}", Cause.NO_SPACE, Cause.DENIED)


def test_own_error_is_not_decoded() -> None:
    assert NO_CAUSE == causes_of(IPFSError(_ENOSPC)) == causes_of(ValueError(_ENOSPC))
