"""Lets a repeated upload replace a damaged block of a managed Kubo, even if a pin covers that block.

Kubo skips the write of a block whose file exists. The upload's data is gone by the time that the damage
shows, and only the user has it. So the file is renamed, and never deleted.
"""

import re
from base64 import b32decode
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Final

from node.errors import Cause, IPFSError
from node.ipfs.blocks import codec_and_multihash
from node.ipfs.daemon import IPFSDaemon
from node.ipfs.integrity import Flaw
from node.kubo.block_files import block_path
from raft_over_libp2p.threads import run_in_thread

_FILE_NAME: Final = re.compile(r"/([A-Z2-7]+)\.data\b")
_RAW_PREFIX: Final = b"\x01\x55"


async def set_aside(ipfs: IPFSDaemon, cid: bytes) -> bool:
    """Rename the file of a block if it is altered or unreadable. Tell whether Kubo now lacks the block."""
    if ipfs.kubo is None:
        return False
    path = block_path(ipfs.kubo.config.repository, codec_and_multihash(cid)[1])
    async with ipfs.removal_lock:
        with suppress(OSError, IPFSError):
            if await ipfs.read_checked(cid) in (Flaw.ALTERED, Flaw.UNREADABLE):
                await run_in_thread(path.rename, path.with_suffix(".damaged"))
                # Only a failed read removes the block from Kubo's cache of keys.
                return await ipfs.read_checked(cid) is Flaw.MISSING
    return False


@asynccontextmanager
async def setting_unreadable_aside(ipfs: IPFSDaemon) -> AsyncIterator[None]:
    """If an upload fails at an unreadable file, set that file aside, and add advice to the error."""
    try:
        yield
    except IPFSError as error:
        if Cause.IO_ERROR in error.causes and (name := _FILE_NAME.search(str(error))):
            with suppress(ValueError):
                multihash = b32decode(name[1] + "=" * (-len(name[1]) % 8))
                if await set_aside(ipfs, _RAW_PREFIX + multihash):
                    advice = "that file is set aside now, so repeat the upload with --keep-options"
                    error.args = (f"{error}; {advice}",)
        raise
