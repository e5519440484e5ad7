"""`/raft/leftovers` and `raft-node pin leftovers`."""

import json
from collections.abc import AsyncIterator
from pathlib import Path

import httpx
import pytest

from node.errors import IPFSError
from node.http.rest.app import build_app
from pinstate.cid import parse_cid
from pinstate.pin import PinMode
from tests.support.node.cli_runner import Run
from tests.support.node.cluster_fakes import OTHER, OWN, Member
from tests.support.node.fake_daemon import FakeDaemon, ndjson
from tests.support.node.fakes import (
    CID_ABSENT,
    CID_V0,
    CID_V1,
    FakeConsensus,
    FakeIPFS,
    api_config,
    client_of,
    fake_backend,
)


class OwnedPins:
    """Has two leftovers, and cannot remove the direct one."""

    def __init__(self) -> None:
        self.held = {parse_cid(CID_V0): PinMode.RECURSIVE, parse_cid(CID_V1): PinMode.DIRECT}

    async def leftovers(self) -> AsyncIterator[list[tuple[bytes, PinMode]]]:
        yield list(self.held.items())

    async def remove_leftover(self, cid: bytes) -> None:
        if self.held[cid] is PinMode.DIRECT:
            raise IPFSError("refused")
        del self.held[cid]


async def ask(folder: Path, method: str, body: object, **parts: object) -> httpx.Response:
    backend = fake_backend(FakeConsensus(peer_id=OWN), api_config(folder), **parts)
    async with client_of(build_app(backend)) as client:
        return await client.request(method, "/raft/leftovers?replication=1", json=body)


async def test_adopted_leftover_keeps_its_mode_and_its_holder(
    autojump_clock, tmp_path: Path
) -> None:
    member = Member()
    member.monitor.space[OTHER] = 99

    await ask(tmp_path, "POST", {"cids": [CID_V1]}, owned_pins=OwnedPins(), pins=member.pins())

    [pin] = member.consensus.pins.list()
    assert (CID_V1, PinMode.DIRECT, (OWN.multihash,)) == (pin.cid_text, pin.mode, pin.allocations)


async def test_each_removal_of_a_leftover_has_its_own_outcome(tmp_path: Path) -> None:
    answer = await ask(
        tmp_path, "DELETE", {"cids": [CID_V0, CID_V1, CID_ABSENT]}, owned_pins=OwnedPins()
    )

    errors = [json.loads(line).get("error") for line in answer.text.splitlines()]
    assert ["", "refused", "it is not a leftover of this peer", None] == errors


async def test_search_ends_when_the_named_leftovers_are_found(tmp_path: Path) -> None:
    class ManyLeftovers(OwnedPins):
        async def leftovers(self) -> AsyncIterator[list[tuple[bytes, PinMode]]]:
            yield list(self.held.items())
            raise IPFSError("asked about further pins")

    answer = await ask(tmp_path, "GET", {"cids": [CID_V0]}, owned_pins=ManyLeftovers())

    assert {"is_complete": True} == json.loads(answer.text.splitlines()[-1])


@pytest.mark.parametrize(
    "body",
    [
        None,
        {},
        {"cids": []},
        {"all": False},
        {"cids": [CID_V0, "x"]},
        {"cids": [], "all": True},
        {"cids": [CID_V0], "dry_run": True},
    ],
)
async def test_unclear_request_removes_no_leftover(tmp_path: Path, body: object) -> None:
    owned_pins = OwnedPins()

    await ask(tmp_path, "DELETE", body, owned_pins=owned_pins)

    assert 2 == len(owned_pins.held)


@pytest.mark.parametrize("flags", [["--remove"], ["--remove", "--force", "--adopt"]])
def test_script_removes_no_leftovers_by_accident(
    run: Run, daemon: FakeDaemon, flags: list[str]
) -> None:
    ran = run("--host", daemon.url, "pin", "leftovers", *flags, stdin=b"y\n")

    assert (2, []) == (ran.code, daemon.requests)


@pytest.mark.parametrize(
    ("rest", "code"),
    [
        ([{"is_complete": True}], 0),
        ([{"cid": CID_V1, "error": "no"}, {"is_complete": True}], 1),
        ([], 3),
    ],
)
def test_exit_code_tells_whether_all_leftovers_were_removed(
    run: Run, daemon: FakeDaemon, rest: list[object], code: int
) -> None:
    daemon.answers["DELETE /raft/leftovers"] = ndjson({"cid": CID_V0, "error": ""}, *rest)

    ran = run("--host", daemon.url, "pin", "leftovers", "--remove", "--force")

    assert (code, f"removed  {CID_V0}\n") == (ran.code, ran.out)


async def test_peer_without_ipfs_has_no_leftovers(tmp_path: Path) -> None:
    ipfs = FakeIPFS()
    ipfs.is_configured = False

    answer = await ask(tmp_path, "GET", None, owned_pins=OwnedPins(), ipfs=ipfs)

    assert {"is_complete": True} == answer.json()
