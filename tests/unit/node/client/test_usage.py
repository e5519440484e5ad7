"""`usage` and `rebalance` of the clients."""

import pytest

from node import MemberShare, Unfinished, Unsupported
from node.monitoring.usage import usage_of
from tests.support.node.fake_daemon import FakeDaemon, ndjson
from tests.unit.node.cli.round_lines import line_of, shares
from tests.unit.node.client.connecting import Connect
from tests.unit.node.monitoring.usage_views import NOTHING, view


def test_usage_arrives_as_the_daemon_made_it(connect: Connect, other: FakeDaemon) -> None:
    usage = usage_of([view("a"), view("b", **NOTHING)], [])
    other.answers["GET /raft/usage"] = ndjson(usage.to_json())

    assert usage == connect(other.url).usage()


def test_stuck_rebalance_says_how_much_room_is_missing(connect: Connect, other: FakeDaemon) -> None:
    stuck = line_of(unfinished=1, stuck=1, missing_bytes=2000, shares=shares(2, 1))
    other.answers |= {f"{method} /raft/rebalance": ndjson(stuck) for method in ("GET", "POST")}
    other.answers["GET /raft/status"] = ndjson({"pins": 5})
    client = connect(other.url)

    with pytest.raises(Unfinished, match=r"2\.0 kB of room is missing") as raised:
        client.rebalance()

    assert (MemberShare(**shares(2, 1)[0]),) == raised.value.progress.shares
    assert 2000 == client.rebalance(dry_run=True).missing_bytes


def test_rebalance_without_room_fails_after_its_moves(connect: Connect, other: FakeDaemon) -> None:
    line = line_of(changed=1, changed_bytes=10, missing_bytes=2000) | {"is_done": False}
    other.answers["POST /raft/rebalance"] = ndjson(line)
    other.answers["GET /raft/status"] = ndjson({"pins": 5})

    with pytest.raises(Unfinished, match="a member cannot get its share"):
        connect(other.url).rebalance()


@pytest.mark.parametrize("method", ["usage", "rebalance"])
def test_go_daemon_is_unsupported(connect: Connect, other: FakeDaemon, method: str) -> None:
    with pytest.raises(Unsupported, match="Go peer"):
        getattr(connect(other.url), method)()
