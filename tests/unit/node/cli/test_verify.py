"""What `pin verify` makes of the daemon's answer."""

import json

import pytest

from node.cli.verify import MAX_NAMED_UNCHECKED
from node.content.upkeep.verify_round import Condition
from pinstate.cid import cid_text, raw_sha256_cid
from tests.support.node.cli_runner import Run
from tests.support.node.fake_daemon import Answer, FakeDaemon, ndjson
from tests.support.node.fakes import CID_V0, C


def answer_with(*conditions: str, is_complete: bool = True) -> Answer:
    copy = {"peer": C, "peername": "node-c", "reason": "a \x1b[2J reason"}
    pins = [{"cid": CID_V0, "name": "", "copies": [copy | {"condition": c}]} for c in conditions]
    counts = {condition.value: conditions.count(condition) for condition in Condition}
    return ndjson(*pins, {"total": 2, "checked": 2, **counts, "is_complete": is_complete})


@pytest.mark.parametrize(
    ("conditions", "code", "said"),
    [
        (["healed"], 0, "healed       1 copy"),
        (["damaged", "not_checked"], 1, "1 copy damaged or missing"),
        (["missing"], 1, "1 copy damaged or missing"),
        (["not_pinned"], 1, "1 CID not pinned"),
        (["healed", "not_checked"], 3, "1 copy could not be checked"),
    ],
)
def test_verify_exits_with_0_only_if_every_copy_is_whole(
    run: Run, daemon: FakeDaemon, conditions: list[str], code: int, said: str
) -> None:
    daemon.answers["POST /raft/verify"] = answer_with(*conditions)

    ran = run("--host", daemon.url, "pin", "verify")

    assert code == ran.code
    assert said in ran.out + ran.err
    assert all(text in ran.out for text in (CID_V0, "node-c", "reason"))
    assert "\x1b" not in ran.out


@pytest.mark.parametrize(
    ("answer", "said"),
    [
        (answer_with(is_complete=False), "incomplete"),
        (ndjson({"error": "the disk failed", "outcome": "not-done"}), "the disk failed"),
        (Answer(b'{"message": "not found", "outcome": "not-done"}', 404), "earlier release"),
        (Answer(b'{"message": "not found"}', 404), "Go peer"),
    ],
)
def test_verify_without_a_whole_answer_fails(
    run: Run, daemon: FakeDaemon, answer: Answer, said: str
) -> None:
    daemon.answers["GET /raft/verify"] = answer

    ran = run("--host", daemon.url, "pin", "verify", "--dry-run", CID_V0)

    assert (1, "") == (ran.code, ran.out)
    assert said in ran.err


def test_verify_names_few_unchecked_copies_of_a_member_unless_in_json(
    run: Run, daemon: FakeDaemon
) -> None:
    count = MAX_NAMED_UNCHECKED + 2
    daemon.answers["POST /raft/verify"] = answer_with(*["not_checked"] * count)

    text = run("--host", daemon.url, "pin", "verify").out
    *pins, last = map(
        json.loads, run("--host", daemon.url, "pin", "verify", "--json").out.splitlines()
    )

    assert MAX_NAMED_UNCHECKED == text.count(CID_V0)
    assert "2 copies more not checked on node-c" in text
    assert (count, count, True) == (len(pins), last["not_checked"], last["is_complete"])


@pytest.mark.parametrize(("count", "requests"), [(0, 0), (300, 2)])
def test_verify_sends_a_list_in_batches_and_an_empty_one_not_at_all(
    run: Run, daemon: FakeDaemon, count: int, requests: int
) -> None:
    daemon.answers["POST /raft/verify"] = answer_with("healed")
    cids = [cid_text(raw_sha256_cid(b"%d" % number)) for number in range(count)]

    ran = run("--host", daemon.url, "pin", "verify", "-", "--json", stdin="\n".join(cids).encode())

    bodies = [json.loads(each.body) for each in daemon.requests if "verify" in each.name]
    assert cids == [cid for body in bodies for cid in body["cids"]]
    assert (0, requests) == (ran.code, json.loads(ran.out.splitlines()[-1])["healed"])


@pytest.mark.parametrize(
    "words", [[""], ["no-cid"], [f"{CID_V0}/a"], ["-", CID_V0], ["--format", "csv"]]
)
def test_verify_refuses_what_is_no_cid(run: Run, daemon: FakeDaemon, words: list[str]) -> None:
    assert 2 == run("--host", daemon.url, "pin", "verify", *words).code
    assert ["GET /raft/search"] * (words == ["no-cid"]) == [each.name for each in daemon.requests]
