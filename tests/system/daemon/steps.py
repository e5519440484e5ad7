"""Steps that several tests of real daemons share."""

import shutil

import httpx

from pinstate.cid import cid_text, raw_sha256_cid
from tests.support.processes.daemons import Daemon


def pin_large(http: httpx.Client, number: int) -> tuple[str, int]:
    cid = cid_text(raw_sha256_cid(b"%d" % number))
    return cid, http.post(f"/pins/{cid}", params={"meta-text": "x" * 7000}).status_code


def lose(daemon: Daemon, *, only_key_survives: bool) -> None:
    daemon.stop()
    daemon.log.unlink()
    shutil.rmtree(daemon.folder / "raft")
    for name in ("raft.member", "peerstore") if only_key_survives else ():
        (daemon.folder / name).unlink()
