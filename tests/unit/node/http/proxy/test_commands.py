"""The commands that the cluster runs instead of the IPFS daemon."""

import json
from collections.abc import Iterator
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import pytest
from trio.testing import MockClock

from node.content.placement.replaced_pins import successor_of
from node.content.upkeep.garbage_collection import UNLISTED
from node.http.proxy.limits import MAX_ARGUMENTS
from node.ipfs.blocks import RemovedBlock, RepoStat
from node.ipfs.repo_info import PeerGarbage, Refusal
from pinstate.cid import cid_text, parse_cid, raw_sha256_cid
from pinstate.pin import Pin, PinMode
from pinstate.state import PinState
from raft_over_libp2p.errors import InconsistentState, NoLeader, OutcomeUnknown
from tests.support.node.cluster_fakes import OTHER, OWN, THIRD
from tests.support.node.fakes import CID_V0, CID_V1
from tests.support.node.proxy_rig import FORM, Rig, form, lines_of, request_bytes

A, B, C = (cid_text(raw_sha256_cid(text)) for text in (b"a", b"b", b"c"))
CLI_ADD = "add?empty-dirs=true&encoding=json&inline-limit=32&progress=false&stream-channels=true"
"""What ``ipfs add`` sends, apart from ``pin=true``."""


def pinset(rig: Rig) -> dict[str, Pin]:
    return {pin.cid_text: pin for pin in rig.member.consensus.pins.list()}


def with_pins(rig: Rig) -> None:
    rig.member.consensus.pins = PinState(
        [
            Pin.of(parse_cid(A), name="holiday photos", expire_at=4 * 10**18, timestamp=0),
            Pin.of(parse_cid(B), name="läuft", mode=PinMode.DIRECT, timestamp=0),
        ]
    )


async def test_every_argument_is_pinned_in_each_form(rig: Rig) -> None:
    rig.member.resolved = {f"/ipfs/{A}/x": parse_cid(CID_V0), "/ipns/name": parse_cid(CID_V1)}

    answer = await rig.ask(
        f"pin/add/{A}?arg=/ipfs/{B}/&arg={A}/x&arg=/ipns/name&n=site&replication=1",
        headers=FORM,
        body=form(f"{C}\r\n\n{A}\n".encode()),
    )

    assert [{"Pins": [A, B, CID_V0, CID_V1, C, A]}] == lines_of(answer)
    assert [("site", PinMode.RECURSIVE, 1)] * 5 == [
        (pin.name, pin.mode, pin.replication_factor_max) for pin in rig.member.consensus.committed
    ]


@pytest.mark.parametrize("query", ["recursive=false", "r=0", "type=direct&recursive=true"])
async def test_direct_pin(rig: Rig, query: str) -> None:
    await rig.ask(f"pin/add?arg={A}&{query}")

    assert (PinMode.DIRECT, 0) == (pinset(rig)[A].mode, pinset(rig)[A].max_depth)


@pytest.mark.parametrize(
    ("target", "status", "message"),
    [
        ("pin/add", 400, 'argument "ipfs-path" is required'),
        (f"pin/add?arg={C}&arg=nonsense", 400, "error decoding Cid"),
        (f"pin/add?arg={C}&arg=/ipfs", 400, "error decoding Cid"),
        (f"pin/add?arg={C}&arg={A}/absent", 502, "no link named"),
        (f"pin/add?arg={C}&type=indirect", 400, "recursive or direct"),
        (f"pin/add?arg={C}&r=true&recursive=false", 400, "more than once"),
        (f"pin/add?arg={C}&timeout=soon", 400, "error parsing timeout"),
        (
            f"pin/add?arg={A}&name=holiday%20photos&recursive=false",
            500,
            "already pinned in recursive mode",
        ),
        (f"pin/rm?arg={C}", 500, "not pinned or pinned indirectly"),
        (f"pin/rm?arg={A}&recursive=false", 500, f"{A} is pinned recursively"),
        (f"pin/update?arg={A}", 400, "to-path"),
        (f"pin/update?arg={C}&arg={A}", 500, "not recursively pinned"),
        (f"pin/update?arg={B}&arg={C}", 500, "not recursively pinned"),
        (f"pin/ls?arg={A}&arg={C}", 500, f"path '{C}' is not pinned"),
        (f"pin/ls?arg={A}&type=direct&stream=true", 500, f"path '{A}' is not pinned"),
        ("pin/ls?type=indirect", 400, "no indirect pins"),
    ],
)
async def test_refused_command_changes_nothing(
    rig: Rig, target: str, status: int, message: str
) -> None:
    with_pins(rig)
    before = pinset(rig)

    answer = await rig.ask(target)

    [error] = lines_of(answer)
    assert (status, "not-done", before) == (answer.status, error["Outcome"], pinset(rig))
    assert message in error["Message"]


@pytest.mark.parametrize(
    "body", [form(A.encode())[:-9], form(b"\xff"), form(f"{A}\n".encode() * (MAX_ARGUMENTS + 1))],
    ids=["cut", "no text", "too many"],
)  # fmt: skip
async def test_malformed_list_of_arguments_pins_nothing(rig: Rig, body: bytes) -> None:
    answer = await rig.ask(f"pin/add?arg={B}", headers=FORM, body=body)

    assert (400, {}) == (answer.status, pinset(rig))


@pytest.mark.parametrize(
    ("cause", "status", "outcome"),
    [(NoLeader("no leader"), 503, "no-leader"), (OutcomeUnknown("too late"), 504, "unknown")],
)
async def test_failed_commit_tells_its_outcome(
    rig: Rig, cause: Exception, status: int, outcome: str
) -> None:
    rig.member.consensus.error = cause

    answer = await rig.ask(f"pin/add?arg={A}&timeout=2h")

    [error] = lines_of(answer)
    assert (status, outcome) == (answer.status, error["Outcome"])
    assert (outcome == "unknown") == error["Message"].startswith("the outcome is unknown")


async def test_every_argument_is_unpinned(rig: Rig) -> None:
    with_pins(rig)

    answer = await rig.ask(f"pin/rm?arg={A}&arg={B}&arg={A}")

    assert ([{"Pins": [A, B, A]}], {}) == (lines_of(answer), pinset(rig))


@pytest.mark.parametrize("command", ["pin/add", "pin/rm"])
async def test_command_waits_until_each_change_is_shown_but_only_after_the_last_commit(
    rig: Rig, command: str
) -> None:
    with_pins(rig)
    consensus, waits = rig.member.consensus, []

    async def until_applied(op, deadline) -> None:
        waits.append((op.subject.cid_text, consensus.pins))

    with patch.object(consensus, "until_applied", until_applied):
        await rig.ask(f"{command}?arg={A}&arg={B}")

    assert [(A, consensus.pins), (B, consensus.pins)] == waits


async def test_error_after_a_change_says_what_was_done(rig: Rig) -> None:
    with_pins(rig)

    [error] = lines_of(await rig.ask(f"pin/rm?arg={A}&arg={C}&arg={B}"))

    assert ("unknown", {B}) == (error["Outcome"], set(pinset(rig)))
    assert f"{C}: not pinned or pinned indirectly; the first 1 of 3 CIDs" in error["Message"]


@pytest.mark.parametrize(("query", "successor"), [("", parse_cid(C)), ("unpin=false", None)])
async def test_update_keeps_the_options_and_the_old_pin_until_the_new_one_is_stored(
    rig: Rig, autojump_clock: MockClock, query: str, successor: bytes | None
) -> None:
    with_pins(rig)

    answer = await rig.ask(f"pin/update?arg={A}&arg={C}&{query}")

    old, new = pinset(rig)[A], pinset(rig)[C]
    assert ([{"Pins": [A, C]}], successor) == (lines_of(answer), successor_of(old))
    assert (old.name, old.expire_at, old.cid) == (new.name, new.expire_at, new.pin_update)


async def test_update_back_to_a_replaced_pin_keeps_it(rig: Rig, autojump_clock: MockClock) -> None:
    with_pins(rig)

    await rig.ask(f"pin/update?arg={A}&arg={C}")
    await rig.ask(f"pin/update?arg={C}&arg={A}&unpin=false")

    assert [None, None] == [successor_of(pinset(rig)[cid]) for cid in (A, C)]


@pytest.mark.parametrize("query", ["", "unpin=false"])
@pytest.mark.parametrize("expire_at", [None, 5 * 10**18])
async def test_update_to_a_pinned_cid_does_not_shorten_its_life(
    rig: Rig, autojump_clock: MockClock, query: str, expire_at: int | None
) -> None:
    with_pins(rig)
    archive = Pin.of(parse_cid(C), name="archive", expire_at=expire_at, timestamp=0)
    rig.member.consensus.pins = PinState([pinset(rig)[A], archive])

    answer = await rig.ask(f"pin/update?arg={A}&arg={C}&{query}")

    new = pinset(rig)[C]
    assert (200, "archive", expire_at) == (answer.status, new.name, new.expire_at)


@pytest.mark.parametrize(
    ("query", "keys"),
    [
        ("", {A: ("recursive", ""), B: ("direct", "")}),
        ("names=true", {A: ("recursive", "holiday photos"), B: ("direct", "läuft")}),
        ("type=direct", {B: ("direct", "")}),
        ("t=recursive", {A: ("recursive", "")}),
        ("name=photo", {A: ("recursive", "holiday photos")}),
        ("name=Photo", {}),
        (f"arg=/ipfs/{B}", {B: ("direct", "")}),
    ],
)
async def test_both_forms_of_the_list(rig: Rig, query: str, keys: dict[str, Any]) -> None:
    with_pins(rig)

    whole, lines = await rig.ask(f"pin/ls?{query}"), await rig.ask(f"pin/ls?{query}&s=true")

    assert (200, 200) == (whole.status, lines.status)
    assert keys == {c: (e["Type"], e["Name"]) for c, e in json.loads(whole.body)["Keys"].items()}
    assert keys == {line["Cid"]: (line["Type"], line["Name"]) for line in lines_of(lines)}


async def test_large_list_is_sent_page_by_page_and_has_no_end_after_an_error(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    state = PinState([Pin.of(raw_sha256_cid(b"%d" % n)) for n in range(1000)])
    rig.member.consensus.pins = state
    assert 1000 == len(json.loads((await rig.ask("pin/ls")).body)["Keys"])
    first = next(iter(state.pages()))

    def pages(_: PinState) -> Iterator[Any]:
        yield first
        raise InconsistentState("a page is damaged")

    monkeypatch.setattr(PinState, "pages", pages)
    received = await rig.send(request_bytes("pin/ls"))

    assert (len(first), False) == (received.count(b'"recursive"'), b"}}\n" in received)
    assert b"a page is damaged" in received.rpartition(b"X-Stream-Error:")[2]


@pytest.mark.parametrize(
    ("query", "options"),
    [
        ("pin=true", {"cid-version": "0", "raw-leaves": "false", "trickle": "false"}),
        ("t=true&s=size-9", {"trickle": "true", "chunker": "size-9"}),
        ("hash=blake3", {"cid-version": "1", "raw-leaves": "true"}),
        ("cid-version=1&raw-leaves=False", {"cid-version": "1", "raw-leaves": "false"}),
        ("nocopy&timeout=2h&mode=recursive", {"nocopy": "true", "raw-leaves": "true"}),
    ],
)
async def test_add_pins_with_the_options_of_kubo(
    rig: Rig, query: str, options: dict[str, str]
) -> None:
    rig.member.added = [{"Name": "a", "Bytes": 5}, {"Name": "a", "Hash": A, "Size": "0"}]

    answer = await rig.upload(f"{CLI_ADD}&pin-name=site&{query}")

    assert rig.member.added == lines_of(answer)
    assert (options | {"pin": "false"}).items() <= rig.member.uploads[0][2].items()
    assert {A: "site"} == {cid: pin.name for cid, pin in pinset(rig).items()}


@pytest.mark.parametrize("query", ["only-hash=true", "n=1&pin=true", "only-hash", "pin=false"])
async def test_add_without_a_pin(rig: Rig, query: str) -> None:
    rig.member.added = [{"Name": "a", "Hash": A, "Size": "5"}]

    answer = await rig.upload(f"{CLI_ADD}&{query}")

    options, is_stored = rig.member.uploads[0][2], query == "pin=false"
    assert (rig.member.added, {}, "false") == (lines_of(answer), pinset(rig), options["pin"])
    assert (is_stored, is_stored) == ("only-hash" not in options, bool(rig.member.copies()))


@pytest.mark.parametrize(
    "query", ["to-files=/a", "to-files", "inline=true", "mode=420", "max-file-links=9", "E=false"]
)
async def test_add_refuses_an_option_that_it_cannot_honour(rig: Rig, query: str) -> None:
    answer = await rig.upload(f"add?{query}")

    assert (400, []) == (answer.status, rig.member.uploads)
    assert "does not support" in lines_of(answer)[0]["Message"]


async def test_failed_add_names_no_cid_and_ends_with_kubos_error(rig: Rig) -> None:
    rig.member.added = [{"Name": "a", "Bytes": 5}, {"Name": "a", "Hash": A, "Size": "5"}]
    rig.member.consensus.error = NoLeader("no leader")

    answer = await rig.upload("add?progress=true")

    progress, error = lines_of(answer)
    assert ({"Name": "a", "Bytes": 5}, "error") == (progress, error["Type"])
    assert A.encode() not in answer.body


async def test_put_whose_links_cannot_be_fetched_pins_nothing(rig: Rig) -> None:
    rig.member.added, rig.member.unreachable = [{"Cid": {"/": A}}], True

    answer = await rig.upload("dag/put?pin=true")

    assert (502, {}, False) == (answer.status, pinset(rig), A.encode() in answer.body)


async def test_put_with_a_cut_body_pins_nothing(rig: Rig) -> None:
    rig.member.added = [{"Key": A}]

    answer = await rig.ask("block/put?pin=true", headers=FORM, body=form(b"hello")[:-9])

    assert (400, {}) == (answer.status, pinset(rig))


@pytest.mark.parametrize("command", ["add", "block/put", "dag/put"])
async def test_upload_without_room_does_not_reach_the_daemon(rig: Rig, command: str) -> None:
    rig.member.monitor.full = {OTHER, THIRD}

    with patch.object(rig.member, "add", wraps=rig.member.add) as add:
        answer = await rig.upload(f"{command}?pin=true&replication=2")

    add.assert_not_called()
    assert b"not enough peers" in answer.body


async def test_stat_says_how_many_members_are_in_its_sum(
    rig: Rig, autojump_clock: MockClock
) -> None:
    async def repo_stat() -> RepoStat:
        return RepoStat(size_bytes=7, max_bytes=100)

    async def repo_details() -> tuple[int, str]:
        return 3, "fs-repo@18"

    rig.parts["ipfs"] = SimpleNamespace(
        repo_stat=repo_stat, repo_details=repo_details, account=None
    )
    rig.member.holders[THIRD].is_hanging = True

    [stat] = lines_of(await rig.ask("repo/stat"))

    assert (7, 101) == (stat["RepoSize"], stat["StorageMax"])
    assert "2 of 3 members" in stat["RepoPath"]
    assert (3, "fs-repo@18") == (stat["NumObjects"], stat["Version"])
    assert [stat | {"NumObjects": 0, "Version": ""}] == lines_of(await rig.ask("repo/stat?s"))


@pytest.mark.parametrize("error", ["", "cannot connect"])
async def test_gc_lists_the_blocks_and_fails_if_a_member_failed(rig: Rig, error: str) -> None:
    blocks = [RemovedBlock(cid=parse_cid(A)), RemovedBlock(error=f"7{UNLISTED}")]

    async def collect_garbage(*, force: bool) -> list[PeerGarbage]:
        return [
            PeerGarbage(peer=OWN, removed=blocks),
            PeerGarbage(peer=OTHER, peername="other", error=error),
        ]

    rig.parts["garbage"] = SimpleNamespace(collect=collect_garbage)

    first, *others = lines_of(await rig.ask("repo/gc"))

    assert {"Key": {"/": A}} == first
    assert [True] * bool(error) == [
        line["Message"].endswith(f"1 of 2 members: other: {error}") for line in others
    ]
    listed = lines_of(await rig.ask("repo/gc?stream-errors=true"))[1:2]
    assert [{"Key": None, "Error": f"other: {error}"}] * bool(error) == listed


async def test_refused_gc_is_not_done_unless_it_is_forced(rig: Rig) -> None:
    async def collect_garbage(*, force: bool) -> list[PeerGarbage]:
        if force:
            return [PeerGarbage(peer=OWN, removed=[RemovedBlock(cid=parse_cid(A))])]
        return [Refusal(peer=OWN, peername="own", error=f"refused, because of {A}")]

    rig.parts["garbage"] = SimpleNamespace(collect=collect_garbage)

    [refusal] = lines_of(await rig.ask("repo/gc"))

    assert ("not-done", True) == (refusal["Outcome"], refusal["Message"].endswith(A))
    assert [{"Key": {"/": A}}] == lines_of(await rig.ask("repo/gc?force=true"))


@pytest.mark.parametrize("target", [f"pin/add?arg={C}", f"pin/rm?arg={A}", "add", "dag/put?pin=1"])
async def test_follower_refuses_before_it_stores_anything(rig: Rig, target: str) -> None:
    with_pins(rig)
    rig.parts["pins"] = rig.member.content().pins
    rig.parts["pins"].is_follower = True

    [error] = lines_of(await rig.upload(target, b""))

    assert ({A, B}, []) == (set(pinset(rig)), rig.member.uploads)
    assert "follower mode" in error["Message"]
