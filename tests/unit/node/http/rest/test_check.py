"""`GET /raft/check`: the differences between this peer's pinset and that of each other member."""

import json
from pathlib import Path

from node.http.rest.app import build_app
from pinstate.cid import parse_cid
from pinstate.pin import Pin
from pinstate.state import PinState
from raft_over_libp2p.errors import ProposalRefused
from tests.support.node.fakes import (
    CID_V0,
    CID_V1,
    B,
    C,
    FakeConsensus,
    api_config,
    client_of,
    fake_backend,
)
from tests.unit.node.http.rest.one_peer import OneReachablePeer

PIN, OTHER = (Pin.of(parse_cid(cid), name="n", timestamp=10**18) for cid in (CID_V0, CID_V1))


async def test_members_are_compared_one_after_another(tmp_path: Path) -> None:
    consensus = FakeConsensus(PinState([PIN, OTHER]))
    rpc = OneReachablePeer([PIN.replace(name="x")])
    app = build_app(fake_backend(consensus, api_config(tmp_path), rpc=rpc))

    async with client_of(app) as client:
        lines = [json.loads(line) for line in (await client.get("/raft/check")).text.splitlines()]

    unreachable, member, *differences = sorted(lines, key=lambda line: line.get("count", 9))
    assert (C, [], "connection refused") == tuple(
        unreachable[k] for k in ("peer", "compared", "error")
    )
    assert (B, 2, "") == tuple(member[name] for name in ("peer", "count", "error"))
    assert {"name", "expire_at"} <= set(member["compared"])
    assert [(["name"], "n", "x"), ([], "n", None)] == [
        (line["fields"], line["here"]["name"], line["there"] and line["there"]["name"])
        for line in differences
    ]


async def test_peer_that_lags_compares_nothing(tmp_path: Path) -> None:
    consensus = FakeConsensus(PinState([PIN]), error=ProposalRefused("not in sync within 10 s"))
    app = build_app(fake_backend(consensus, api_config(tmp_path), rpc=OneReachablePeer([])))

    async with client_of(app) as client:
        lines = [json.loads(line) for line in (await client.get("/raft/check")).text.splitlines()]

    error = "the peer that was asked lags: not in sync within 10 s"
    assert [error, error] == [line["error"] for line in lines]
