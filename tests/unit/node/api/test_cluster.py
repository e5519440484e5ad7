"""The logic that peers and clients share: arguments, timeouts, waits and outcomes."""

import inspect
import math
import subprocess
import sys
from pathlib import Path

import pytest

from node.api.blocking import BlockingCluster
from node.api.cluster import Cluster
from node.api.errors import InvalidRequest, NotDone, OutcomeUnknown, Unavailable, WaitFailed
from node.api.results import PeerStatus, PinStatus
from pinstate.cid import parse_cid
from pinstate.pin import Pin, PinMode
from tests.unit.node.api.memory_cluster import CID, MemoryCluster, status_of

PEER = "12D3KooWD3eckifWpRn9wQpMG9R9hX3sD158z7EqHWmweQAJU5SA"


async def test_pin_passes_its_options_under_the_names_of_ipfs_cluster() -> None:
    cluster = MemoryCluster()

    await cluster.pin(
        f"/ipfs/{CID}/a", name="a&b", replication=(1, 2), holders=[PEER], metadata={"k": "v"},
        expire_in_s=90, mode=PinMode.DIRECT, origins=["/dns/a", "/dns/b"],
    )  # fmt: skip

    query = {
        "name": "a&b", "replication-min": "1", "replication-max": "2", "user-allocations": PEER,
        "meta-k": "v", "expire-in": "90.000000s", "mode": "direct", "origins": "/dns/a,/dns/b",
    }  # fmt: skip
    assert [(f"/ipfs/{CID}/a", query, 60)] == cluster.calls


@pytest.mark.parametrize(
    "arguments",
    [
        *({"cid": cid} for cid in ("", "recover", b"Qm", "/ipns", "/ipfs/../peers/a", "/a/b")),
        *({"replication": n} for n in (0, -2, True, "2", 1.5, (2, 1), (-1, 2), (1, 2, 3))),
        *({"timeout_s": seconds} for seconds in (0, -1, math.nan, math.inf, "5")),
        *({"metadata": pairs} for pairs in ({"": "v"}, {"k": 1}, ["k"])),
        *({"holders": holders} for holders in (PEER, ["node-a"], [f"{PEER},{PEER}"])),
        {"name": "\ud800"},
        {"name": None},
        {"expire_in_s": 0},
        {"mode": "direct"},
        {"origins": "/dns/a"},
    ],
    ids=ascii,
)
async def test_pin_refuses_a_wrong_argument_before_it_asks_the_peer(arguments: dict) -> None:
    cluster = MemoryCluster()

    with pytest.raises(InvalidRequest):
        await cluster.pin(**{"cid": CID} | arguments)

    assert [] == cluster.calls


@pytest.mark.parametrize(
    ("content", "said"),
    [("report.txt", "bytes or a Path"), (Path("missing"), "cannot read"), (Path("a\0"), "null")],
)
async def test_add_refuses_what_it_cannot_upload(content: object, said: str) -> None:
    with pytest.raises(InvalidRequest, match=said):
        await MemoryCluster().add(content)


async def test_wait_returns_when_the_minimum_of_holders_store_the_content() -> None:
    polls = [status_of("pinned", "pinning", "pinning"), status_of("pinned", "pinned", "pin_error")]

    await MemoryCluster(lambda: polls.pop(0)).pin(CID, replication=(2, 3), wait=True)

    assert [] == polls


@pytest.mark.parametrize(("timeout_s", "expected_s"), [(7.3, 7.3), (None, 600)])
async def test_wait_ends_at_the_timeout_with_the_progress(timeout_s, expected_s: float) -> None:
    cluster = MemoryCluster(lambda: status_of("pinned", "pinning"))

    with pytest.raises(WaitFailed, match="pinned on 1 of 2 peers") as raised:
        await cluster.pin(CID, wait=True, timeout_s=timeout_s)

    assert (CID, pytest.approx(expected_s, abs=0.06)) == (
        raised.value.pin.cid_text,
        cluster.clock_s,
    )


@pytest.mark.parametrize("error", [Unavailable("down"), OutcomeUnknown("down")])
@pytest.mark.parametrize("method", ["pin", "unpin", "add"])
async def test_failure_after_the_commit_is_wait_failed(method: str, error: Exception) -> None:
    cluster = MemoryCluster(read_error=error)
    await cluster.pin(CID)

    with pytest.raises(WaitFailed, match="down") as raised:
        await getattr(cluster, method)(b"a" if method == "add" else CID, wait=True)

    assert CID == raised.value.pin.cid_text


async def test_unpin_wait_fails_if_a_member_keeps_the_content() -> None:
    cluster = MemoryCluster(lambda: status_of("unpinned", error="unpin_disable"))
    await cluster.pin(CID)

    with pytest.raises(WaitFailed, match="not removed on peer-0: unpin_disable"):
        await cluster.unpin(CID, wait=True)


async def test_wait_for_all_members_includes_one_that_knows_only_the_earlier_pin() -> None:
    peers = {
        "holder": PeerStatus(status="pinned", ipfs_id="a"),
        "lagging": PeerStatus(status="remote", ipfs_id="b"),
        "without IPFS": PeerStatus(status="remote"),
    }
    cluster = MemoryCluster(lambda: PinStatus(cid=CID, peers=peers))

    with pytest.raises(WaitFailed, match="pinned on 1 of 2 peers"):
        await cluster.pin(CID, replication=-1, wait=True)


@pytest.mark.parametrize("earlier", [None, Pin.of(parse_cid(CID), replication_factor_min=1)])
async def test_add_returns_the_pin_once_a_lagging_peer_has_applied_it(earlier: Pin | None) -> None:
    cluster = MemoryCluster(applied_at_s=3, earlier=earlier)

    pin = await cluster.add(b"some content", replication=2)

    assert 2 == pin.replication_factor_min
    assert b"\r\n\r\nsome content\r\n" in cluster.uploaded


async def test_add_whose_pin_never_shows_is_wait_failed() -> None:
    with pytest.raises(WaitFailed, match="does not list it"):
        await MemoryCluster(applied_at_s=math.inf).add(b"a")


async def test_upload_that_exceeds_the_timeout_lacks_its_end() -> None:
    cluster = MemoryCluster(piece_s=4)

    with pytest.raises(NotDone, match="nothing is pinned"):
        await cluster.add(b"a", timeout_s=10)

    assert not cluster.uploaded.endswith(b"--\r\n")


async def test_reads_ask_the_leader_unless_they_are_local() -> None:
    cluster = MemoryCluster()

    assert [None, None] == [await cluster.get(CID), await cluster.get(CID, local=True)]
    assert ["linearizable", "local"] == [query["consistency"] for _, query, _ in cluster.calls]


@pytest.mark.parametrize(
    ("states", "needs_leader"),
    [
        (("unpinned", "cluster_error"), True),
        (("unpinned", "pinned"), False),
        (("cluster_error",), False),
    ],
)
async def test_status_needs_a_leader_only_to_say_that_a_cid_is_not_pinned(
    states: tuple[str, ...], needs_leader: bool
) -> None:
    cluster = MemoryCluster(poll=lambda: status_of(*states))

    assert status_of(*states) == await cluster.status(CID)
    assert [{"consistency": "linearizable"}] * needs_leader == [call[1] for call in cluster.calls]


async def test_read_that_gets_no_answer_is_unavailable() -> None:
    cluster = MemoryCluster(read_error=OutcomeUnknown("no quorum"))
    await cluster.pin(CID)

    for read in (cluster.get(CID), cluster.status(CID), anext(cluster.pins())):
        with pytest.raises(Unavailable, match="no quorum"):
            await read


def test_blocking_class_has_each_method_with_its_parameters_and_docstring() -> None:
    def described(kind: type) -> dict[str, object]:
        methods = {
            name: each for name, each in inspect.getmembers(kind) if not name.startswith("_")
        }
        return {name: (inspect.signature(m).parameters, m.__doc__) for name, m in methods.items()}

    assert described(Cluster) == described(BlockingCluster)


@pytest.mark.slow
def test_shared_classes_import_no_event_loop_and_no_network_package() -> None:
    heavy = "{'httpx', 'trio', 'starlette', 'libp2p'}"
    program = f"import sys, node.api.blocking; print({heavy} & set(sys.modules))"

    assert "set()\n" == subprocess.check_output([sys.executable, "-c", program], text=True)


@pytest.mark.parametrize("is_car", [False, True])
async def test_skip_unchanged_needs_a_path_and_no_car(tmp_path, is_car: bool) -> None:
    with pytest.raises(InvalidRequest, match="skip_unchanged needs"):
        await MemoryCluster().add(tmp_path if is_car else b"a", car=is_car, skip_unchanged=True)
