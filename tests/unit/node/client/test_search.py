"""Searches and long lists through the clients, the embedded peer and `raft-node pin ls`."""

import json
from collections.abc import Iterator
from datetime import UTC, date, datetime
from pathlib import Path

import pytest

from keys.peer_id import PeerID
from node import ClusterClient, InvalidRequest, SearchHit, Unavailable, Unsupported
from node.cli import pin_ls
from node.embedding.local_cluster import LocalCluster
from pinstate import PinState, pin_to_json
from raft_over_libp2p.errors import NoLeader, StorageError
from tests.support.node.cli_runner import Run, serving
from tests.support.node.fake_daemon import Answer, FakeDaemon
from tests.support.node.fakes import CID_V0, A, B, FakeConsensus, api_config, fake_backend
from tests.support.node.searched_pins import ODD_NAME, PINS, PINSET, pin_on
from tests.unit.node.client.connecting import Connect

CONDITIONS = {
    "name_prefix": "PHOTOS",
    "ignore_case": True,
    "metadata": {"owner": "ann"},
    "holder": "node-a",
    "since": date(2026, 1, 1),
    "before": datetime(2026, 1, 3, tzinfo=UTC),
    "limit": 1,
}
FIRST_HIT = SearchHit(
    pin=PINSET.get(PINS[1].cid),
    created=datetime(2026, 1, 2, tzinfo=UTC),
    holders={A: "node-a", B: "node-b"},
)


@pytest.fixture
def consensus() -> FakeConsensus:
    return FakeConsensus(PINSET)


class FailingPinset(PinState):
    def pages(self) -> Iterator:
        yield from super().pages()
        raise StorageError("the disk\nfailed")


def test_client_pages_through_a_search(connect: Connect, url: str) -> None:
    client = connect(url)

    first = client.search(**CONDITIONS)
    second = client.search(**CONDITIONS, cursor=first.cursor)

    assert first.hits == (FIRST_HIT,)
    assert ([hit.pin.name for hit in second.hits], second.cursor) == (["photos/b"], None)


async def test_embedded_peer_gives_the_same_hits_and_errors(
    consensus: FakeConsensus, tmp_path: Path
) -> None:
    peer = LocalCluster(fake_backend(consensus, api_config(tmp_path)))

    assert (await peer.search(**CONDITIONS)).hits == (FIRST_HIT,)
    for bad in (
        {"holder": "nobody"},
        {"since": datetime(2026, 1, 1)},  # noqa: DTZ001
        {"before": 5},
        {"limit": "5"},
        {"limit": 0},
        {"name": "\ud800"},
        {"metadata": {"": "a"}},
    ):
        with pytest.raises(InvalidRequest):
            await peer.search(**bad)
    consensus.error = NoLeader("nobody leads")
    with pytest.raises(Unavailable):
        await peer.search()
    assert len((await peer.search(local=True)).hits) == len(PINS)


@pytest.mark.parametrize("body", [{}, {"outcome": "not-done"}], ids=["go", "earlier release"])
def test_daemon_without_searches_is_passed_over_and_never_lists_all_pins(
    run: Run, daemon: FakeDaemon, url: str, body: dict
) -> None:
    refusal = json.dumps({"code": 404, "message": "not found"} | body)
    daemon.answers["GET /raft/search"] = Answer(refusal.encode(), 404)

    ran = run("--host", daemon.url, "pin", "ls", "--name", "a")

    assert (ran.code, ran.out) == (1, "")
    with ClusterClient(daemon.url) as alone, pytest.raises(Unsupported):
        alone.search(name="a")
    with ClusterClient(daemon.url, url) as client:
        assert client.search(**CONDITIONS).hits == (FIRST_HIT,)


@pytest.mark.slow
def test_cursor_goes_to_the_daemon_that_wrote_it_or_fails(url: str, tmp_path: Path) -> None:
    with serving(FakeConsensus(PinState(), peer_id=PeerID.parse(B)), tmp_path) as second:
        with ClusterClient(url) as client:
            cursor = client.search(limit=2).cursor
        with ClusterClient(second, url) as client:
            assert len(client.search(cursor=cursor).hits) == 3
        with ClusterClient(second) as client, pytest.raises(Unavailable, match="another peer"):
            client.search(cursor=cursor)


def test_list_that_the_daemon_cannot_finish_is_an_error(
    run: Run, url: str, consensus: FakeConsensus
) -> None:
    consensus.pins = FailingPinset(PINS)

    ran = run("--host", url, "pin", "ls")

    assert ran.code == 1
    assert "is incomplete: the disk failed" in ran.err
    with ClusterClient(url) as client, pytest.raises(Unavailable, match="the disk failed"):
        list(client.pins())


async def test_list_that_the_embedded_peer_cannot_finish_is_an_error(tmp_path: Path) -> None:
    peer = LocalCluster(fake_backend(FakeConsensus(FailingPinset(PINS)), api_config(tmp_path)))

    with pytest.raises(Unavailable, match="the disk"):
        _ = [pin async for pin in peer.pins()]


@pytest.mark.slow
def test_long_list_arrives_whole_and_in_order(run: Run, url: str, consensus: FakeConsensus) -> None:
    consensus.pins = PinState([*PINS, *(pin_on(1, f"写 {number}") for number in range(600))])

    lines = run("--host", url, "pin", "ls", "--json").out.split("\n")

    expected = [json.dumps(pin_to_json(pin), ensure_ascii=False) for pin in consensus.pins.list()]
    escapes = {0x9B: r"\u009b", 0x202E: r"\u202e"}
    assert lines == [*(line.translate(escapes) for line in expected), ""]
    with ClusterClient(url) as client:
        assert list(client.pins()) == list(consensus.pins.list())


def test_pin_ls_shows_hits_with_holders_and_continues_at_its_cursor(run: Run, url: str) -> None:
    search = ("--host", url, "pin", "ls", "--name-prefix", "photos", "-i", "--holder", "node-a",
              "--since", "2026-01-01", "--before", "2026-02-01", "--filter", "pin")  # fmt: skip

    first = run(*search, "--limit", "1")
    rest = run(*search, "--cursor", first.err.split()[-1])

    assert [line.split() for line in first.out.splitlines()] == [
        ["CID", "NAME", "CREATED", "HOLDERS", "EXPIRES"],
        [PINS[1].cid_text, "Photos/a", "2026-01-02T00:00:00Z", "node-a,", "node-b", "never"],
    ]
    assert [line.split()[3] for line in rest.out.splitlines()[1:]] == ["node-a", "everywhere"]
    assert (rest.code, rest.err) == (0, "")


def test_pin_ls_reads_all_pages_and_warns_without_a_leader(
    run: Run, url: str, consensus: FakeConsensus, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pin_ls, "MAX_HITS", 1)
    consensus.error = NoLeader("nobody leads")

    ran = run("--host", url, "pin", "ls", "--metadata", "owner=ann", "--json")

    assert [json.loads(line)["name"] for line in ran.out.splitlines()] == ["Photos/a", "photos/b"]
    assert ran.err.count("may be out of date") == 1


def test_pin_ls_shows_control_characters_as_text(run: Run, url: str) -> None:
    _, row = run("--host", url, "pin", "ls", "--name", ODD_NAME).out.splitlines()

    assert r"<img src=x onerror=alert(1)>\x1b[2J\x9b\n写真&a=%\u202e" in row


def test_pin_ls_refuses_bad_input(run: Run, url: str) -> None:
    for arguments, reason in [
        ((CID_V0, "--name", "a"), "not both"),
        (("--metadata", "a=1", "--metadata", "a=2"), "two values"),
        (("--metadata", "a"), "KEY=VALUE"),
        (("--limit", "0"), "--limit"),
        (("--holder", ""), "holder is empty"),
        (("--since", "soon"), "2026-01-02"),
        (("--ignore-case",), "needs --name"),
    ]:
        ran = run("--host", url, "pin", "ls", *arguments)
        assert (ran.code, ran.out) == (2, "")
        assert reason in ran.err
