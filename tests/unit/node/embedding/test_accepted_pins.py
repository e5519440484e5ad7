"""Each pin that a peer accepts, or that a Go peer commits, can be listed, exported and imported."""

import json
import random
import time
from functools import partial

import httpx
import pytest
import trio

from node import AsyncClusterClient, ClusterPeer
from node.cli.main import main
from pinstate import Pin, cid_text, parse_cid, raw_sha256_cid
from pinstate.cid import identity_multiaddr_cid
from pinstate.errors import UnstorablePin
from pinstate.log_op import LogOp, OpCodec
from pinstate.origins import parse_origin
from pinstate.pin import PinType
from pinstate.pin_fields import LAST_LISTED_NS
from pinstate.pin_json import pin_to_json
from tests.support.long_cases import first_in_ci
from tests.support.node.embedded_peers import ANY_PORT, local
from tests.support.node.odd_pins import FALSE_HOLDER, ORIGINS, PEER
from tests.support.processes.daemons import free_ports

pytestmark = pytest.mark.slow

LETTERS = [
    *"aZ0 ,;|\"'\\/%&=<>",
    "\0",
    "\n",
    "\r",
    "\t",
    "\x1b",
    "\x7f",
    "\x9b",
    "\u202e",
    "\u2028",
    *"é東😀\ufeff",
]
EXPIRIES = [
    "2999-01-01T00:00:00.123456789Z", "9999-12-31T23:59:59Z", "9999-12-31T23:59:59-05:00",
    "9999-12-31T23:59:59.999999999-23:59", "0001-01-01T00:00:00+14:00", "1970-01-01T00:00:00Z",
]  # fmt: skip
GO_TIMES_S = [2**31, 2**33, 253_402_300_799, 253_402_300_800, 2**53, 2**63 - 1]
"""A user of a Go peer can choose an expiry beyond 9999, and its clock gives the timestamp."""
PAST_TIMES_S = [-(2**63), -62_135_596_801, -1, 1]


def text(rng, lengths):
    return "".join(rng.choices(rng.sample(LETTERS, rng.choice([1, 5])), k=rng.choice(lengths)))


def some_cid(rng):
    if rng.random() < 0.2:  # Such a CID contains its block.
        return identity_multiaddr_cid(rng.randbytes(rng.choice([3, 200, 1200, 4000])))
    return rng.choice([raw_sha256_cid(rng.randbytes(8)), b"\x12\x20" + rng.randbytes(32)])


def requested_pin(rng):
    fields = {
        "name": text(rng, [0, 8, 63, 255, 4000]),
        "mode": rng.choice(["direct", "recursive"]),
        "type": "pin",
        "shard_size": rng.choice([1, 2**64 - 1]),
        "expire_at": rng.choice(EXPIRIES),
        "metadata": {
            text(rng, [0, 1, 30]): text(rng, [0, 9, 4000]) for _ in range(rng.randint(0, 3))
        },
        "origins": rng.choices(ORIGINS, k=rng.choice([0, 1, 3, 3, 600])),
        "allocations": [PEER] * rng.choice([1, 100]),
    }
    given = {name: value for name, value in fields.items() if rng.random() < 0.6}
    return {"cid": cid_text(some_cid(rng))} | given


def committed_pin(rng):
    """Return a pin within the limits of a request to a Go peer."""
    return Pin.of(
        some_cid(rng),
        name=text(rng, [0, 8, 300, 2000]),
        metadata={text(rng, [0, 5]): text(rng, [0, 2000]) for _ in range(rng.randint(0, 2))},
        timestamp=rng.choice([time.time_ns() // 10**9, *GO_TIMES_S, *PAST_TIMES_S]) * 10**9,
        expire_at=rng.choice([0, *GO_TIMES_S[1:]]) * 10**9 or None,
    ).replace(
        origins=tuple(map(parse_origin, rng.sample(ORIGINS, rng.randint(0, 2)))),
        pin_update=rng.choice([None, some_cid(rng)]),
    )


async def commit_unchecked(peer, pin):
    """Commit ``pin`` as a Go leader does."""
    await peer.consensus.ready(timeout_s=10)
    await peer.consensus.raft.apply(LogOp.pin(pin).encode(), timeout_s=10)


async def command(capfd, peer, *arguments):
    def run():
        with pytest.raises(SystemExit) as ended:
            main([*arguments, "--host", peer.api_url])
        return ended.value.code

    code = await trio.to_thread.run_sync(run)
    out, err = capfd.readouterr()
    assert code == 0, (arguments, out[-500:], err[-500:])
    return out


def options_of(export):
    """Return the exported pins without the fields that an import sets anew."""
    pins = [json.loads(line) for line in export.split("\n") if line]
    for pin in pins:
        pin["expire_at"] = min(pin["expire_at"], "9999-12-30T23:59:59Z")
    return {pin["cid"]: pin | {"timestamp": None, "pin_update": None} for pin in pins}


async def check_listings(http, pinning, cids):
    for path in ("/allocations", "/pins", "/pins?local=true"):
        lines = (await http.get(path)).raise_for_status().content.splitlines()
        assert {json.loads(line)["cid"] for line in lines} == cids, path
    found = (await http.get("/raft/search?limit=1000")).raise_for_status().json()
    assert {hit["pin"]["cid"] for hit in found["hits"]} == cids
    listed = await pinning.get("/pins?status=queued,pinning,pinned,failed&limit=1000")
    assert {each["pin"]["cid"] for each in listed.raise_for_status().json()["results"]} == cids
    for cid in cids:
        for client, path in ((http, "allocations"), (http, "pins"), (pinning, "pins")):
            (await client.get(f"/{path}/{cid}")).raise_for_status().json()


@pytest.mark.parametrize("seed", first_in_ci(1, range(3)))
async def test_accepted_and_committed_pins_can_be_listed_exported_and_imported(
    tmp_path, capfd, seed
):
    rng, export = random.Random(seed), tmp_path / "export.jsonl"
    [port] = free_ports(1)
    async with (
        ClusterPeer.open(
            tmp_path / "a", **local(api=ANY_PORT, pinning_api=f"/ip4/127.0.0.1/tcp/{port}")
        ) as peer,
        ClusterPeer.open(tmp_path / "b", **local(api=ANY_PORT)) as other,
        httpx.AsyncClient(base_url=peer.api_url) as http,
        httpx.AsyncClient(base_url=f"http://127.0.0.1:{port}") as pinning,
    ):
        run, refusals = partial(command, capfd), 0
        for _ in range(40):
            await commit_unchecked(peer, committed_pin(rng))
            answer = await http.post("/pins", content=json.dumps(requested_pin(rng)))
            assert answer.status_code < 500
            refusals += answer.is_error or bool(answer.json().get("error"))
        cids = {pin.cid_text for pin in peer.consensus.state().list()}
        assert 0 < refusals < 30
        assert len(cids) == 80 - refusals

        await check_listings(http, pinning, cids)
        for listing in (("pin", "ls"), ("pin", "status"), ("pin", "status", "--json")):
            shown = await run(peer, *listing)
            assert all(cid in shown for cid in cids)
            assert not set(shown) & set("\0\r\x1b\x7f\x9b\u202e")
        exported = await run(peer, "pin", "ls", "--json")
        await trio.Path(export).write_bytes(exported.encode())
        await run(other, "pin", "import", str(export))

        assert options_of(await run(other, "pin", "ls", "--json")) == options_of(exported)
        for cid in cids:
            (await http.delete(f"/pins/{cid}")).raise_for_status()


async def test_an_expiry_beyond_the_year_9999_is_stored_a_day_before_its_end(tmp_path):
    cid = cid_text(raw_sha256_cid(b"forever"))
    async with (
        ClusterPeer.open(tmp_path, **local(api=ANY_PORT)) as peer,
        httpx.AsyncClient(base_url=peer.api_url) as http,
    ):
        await http.post(f"/pins/{cid}", params={"expire-at": "9999-12-31T23:59:59-05:00"})

        assert peer.consensus.state().get(parse_cid(cid)).expire_at == 253_402_214_399 * 10**9


@pytest.mark.parametrize("seconds", PAST_TIMES_S[:2])
def test_an_expiry_before_the_year_1_is_not_listed_as_never(seconds):
    assert pin_to_json(Pin(expire_at=seconds * 10**9))["expire_at"] == "0001-01-01T00:00:01Z"


async def test_stored_pin_that_go_cannot_list_is_corrected_by_a_merge_and_is_removable(tmp_path):
    pin = Pin.of(raw_sha256_cid(b"old")).replace(expire_at=253_402_300_799 * 10**9)
    line = pin.to_json() | {"allocations": [cid_text(b"\x01\x72" + FALSE_HOLDER)], "is_exact": True}
    pin = pin.replace(allocations=(FALSE_HOLDER,))
    async with (
        ClusterPeer.open(tmp_path, **local(api=ANY_PORT)) as peer,
        httpx.AsyncClient(base_url=peer.api_url) as http,
    ):
        for fields in ({}, {"allocations": [], "name": "\udcff"}):
            refused = await http.post(
                "/pins", content=json.dumps(line | fields | {"expected": None})
            )
            assert "not-done" == refused.json()["outcome"]

        await commit_unchecked(peer, pin)
        listed = (await http.get(f"/allocations/{pin.cid_text}")).json()
        await http.post("/pins", json=listed | {"is_exact": True, "expected": listed})
        stored = peer.consensus.state().get(pin.cid)
        assert ((), LAST_LISTED_NS) == (stored.allocations, stored.expire_at)

        await commit_unchecked(peer, pin)
        (await http.delete(f"/pins/{pin.cid_text}")).raise_for_status()


@pytest.mark.parametrize("fields", [{"timestamp": 10**21}, {"allocations": [FALSE_HOLDER]}])
def test_leader_refuses_a_forwarded_entry_that_go_cannot_list(fields):
    with pytest.raises(UnstorablePin):
        OpCodec().check(LogOp.pin(Pin.of(raw_sha256_cid(b"")).replace(**fields)).encode())


async def test_command_client_and_embedded_peer_remove_a_rootless_shard_by_force(tmp_path, capfd):
    shard = Pin.of(raw_sha256_cid(b"shard")).replace(type=PinType.SHARD)
    async with (
        ClusterPeer.open(tmp_path, **local(api=ANY_PORT)) as peer,
        AsyncClusterClient(peer.api_url) as client,
    ):
        for remove in (
            partial(command, capfd, peer, "pin", "rm", "--force"),
            partial(client.unpin, force=True),
            partial(peer.unpin, force=True),
        ):
            await peer.consensus.log_pin(shard)
            await remove(shard.cid_text)
            assert shard not in peer.consensus.state()
