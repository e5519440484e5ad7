"""No request to the HTTP APIs drops the name of another job, or takes that job's content."""

import json
import shlex
from contextlib import asynccontextmanager
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
import trio

from node.api.pin_lists import removal_of
from node.api.pin_merging import merged
from node.api.pin_names import NAMES_KEY, names_of, views, without_record
from node.content.cluster_pins import PinConflict
from node.content.placement.replaced_pins import marked, replaced_views, successor_of
from node.http.pinning_service import build_pinning_service
from node.http.rest.app import build_app
from node.pinset.pin_clock import PinClock
from pinstate.cid import cid_text, raw_sha256_cid
from pinstate.pin import NANOSECONDS_PER_S as S
from pinstate.pin import Pin, PinMode, PinType
from pinstate.pin_json import pin_to_json, time_text
from pinstate.state import PinState
from raft_over_libp2p.errors import ProposalRefused
from tests.support.node.cluster_fakes import OTHER, THIRD
from tests.support.node.fakes import api_config, client_of, fake_backend
from tests.unit.node.content.replication.rounds_rig import CID, member_with

TEXT, KEEP = cid_text(CID), "/raft/keep-names"
NEXT = raw_sha256_cid(b"next")
NOW_S = 100
CTL = "mode=recursive&replication-max=0&replication-min=0&shard-size=0&user-allocations="
"""What ``ipfs-cluster-ctl pin add`` sends for the options that its user has not given."""


def named(*names: tuple[str, int], cid: bytes = CID) -> Pin:
    """Return a pin whose names, each with its expiry, were written at the seconds 1, 2 and so on."""
    pin = None
    for date_s, (text, expire_s) in enumerate(names, 1):
        request = Pin.of(cid, name=text, timestamp=date_s * S).replace(
            expire_at=expire_s * S or None
        )
        pin = merged(request, pin, date_s * S, 0)
    return pin


ONE, TWO = named(("monthly", 0)), named(("monthly", 0), ("daily", 500))
EXPIRED = named(("monthly", 0), ("daily", 50))
MONTHLY, DAILY = {"monthly": (1, 0)}, {"daily": (2, 500)}


@pytest.fixture
def serving(tmp_path):
    @asynccontextmanager
    async def serving(*pins: Pin, latest: Pin | None = None, knows_time: bool = True):
        """Serve ``pins``, while the leader has ``latest``."""
        await trio.sleep_until(NOW_S)
        member, config = member_with(*pins), api_config(tmp_path)
        consensus, content = member.consensus, member.content()
        consensus.unseen = PinState([latest]) if latest and latest not in pins else None
        if not knows_time:
            member.clock_offsets_s = {OTHER: -60, THIRD: 60}
        backend = fake_backend(consensus, config, content=content)

        def names(cid: bytes = CID) -> dict[str, tuple[int, int]] | None:
            pin = consensus.pins.get(cid)
            return pin and {text: name[1:3] for text, name in names_of(pin).items()}

        async with (
            client_of(build_app(backend)) as rest,
            client_of(build_pinning_service(backend, config)) as service,
        ):
            yield SimpleNamespace(
                rest=rest, service=service, names=names, pins=content.pins, consensus=consensus
            )

    return serving


async def send(peer, method: str, path: str, *lines: dict) -> list[dict]:
    body = "\n".join(map(json.dumps, lines))
    response = await peer.rest.request(method, path, content=body)
    return [json.loads(line) for line in response.text.splitlines()]


async def view(peer, name: str) -> dict:
    [hit] = (await peer.rest.get("/raft/search", params={"name": name})).json()["hits"]
    return hit["pin"]


@pytest.mark.parametrize(
    ("path", "line"),
    [
        (f"/pins/{TEXT}?name=b", None),
        (f"/pins/{TEXT}?{CTL}&name=b", None),
        (f"{KEEP}/pins/{TEXT}?name=b&keep-names=false", None),
        (f"/pins/{TEXT}?name=b&mode=direct&replication=1&show-replaced=true", None),
        (f"/pins/{TEXT}?name=b&meta-{NAMES_KEY}={TWO.metadata[NAMES_KEY]}", None),
        (f"/pins/{TEXT}?name=b&pin-update={cid_text(NEXT)}", None),
        (f"/raft/keep-options/pins/{TEXT}?name=b", None),
        ("/pins?keep-dates=true", {"cid": TEXT, "name": "b"}),
        ("/pins?keep-dates=true", {"cid": TEXT, "name": "b", "type": "pin"}),
        ("/pins?name=b", {"cid": TEXT}),
    ],
)
@pytest.mark.parametrize("is_seen", [True, False], ids=["seen", "unseen"])
async def test_write_adds_its_name(autojump_clock, serving, path, line, is_seen) -> None:
    model = Pin.of(NEXT)
    async with serving(model, *[ONE] * is_seen) as peer:
        peer.consensus.unseen = PinState([model, ONE])

        await send(peer, "POST", path, *[line] * bool(line))

        pin = peer.pins.find(CID)
        assert MONTHLY | {"b": (NOW_S, 0)} == peer.names()
        assert (True, PinMode.RECURSIVE) == (pin.is_everywhere, pin.mode)
        assert ("b", NOW_S * S) == (pin.name, pin.timestamp)


@pytest.mark.parametrize("start", ["", KEEP])
@pytest.mark.parametrize("path", [f"/pins/{TEXT}", "/pins"])
@pytest.mark.parametrize("is_stored", [True, False])
async def test_no_name_is_a_name_and_only_a_second_name_brings_a_record(
    autojump_clock, serving, start, path, is_stored
) -> None:
    async with serving(*[named(("monthly", 500))] * is_stored) as peer:
        await send(peer, "POST", start + path, {"cid": TEXT})

        assert [*["monthly"] * is_stored, ""] == list(peer.names())
        assert ((NOW_S, 0), is_stored) == (peer.names()[""], bool(peer.pins.find(CID).metadata))


@pytest.mark.parametrize(
    ("stored", "target", "flags"),
    [
        (ONE, f"/pins/{TEXT}?{CTL}&name=&expire-in=9s", ["--expire-in=9s"]),
        (ONE, f"/pins/{TEXT}?replication=1", ["--rmin=1", "--rmax=1"]),
        (TWO, f"{KEEP}/pins/{TEXT}?keep-names=false&expire-in=9s", ["--expire-in=9s"]),
        (ONE, f"/raft/keep-options/pins/{TEXT}?expire-in=9s", ["--expire-in=9s"]),
        (ONE, "/pins?expire-in=9s", ["--expire-in=9s"]),
        (ONE, "/pins?meta-a=b c", ["--metadata=a=b c"]),
        (named(("monthly", 500)), "/pins?replication=-1", ["--rmin=-1", "--rmax=-1"]),
    ],
)
async def test_request_that_may_be_an_edit_or_a_second_job_is_refused_with_both_commands(
    autojump_clock, serving, stored, target, flags
) -> None:
    async with serving(stored) as peer:
        [answer] = await send(peer, "POST", target, {"cid": TEXT})

        edit, job = map(shlex.split, (answer.get("error") or answer["message"]).split("`")[1::2])
        name = ["--name=ITS_NAME" if stored is TWO else "--name=monthly"]
        pin_add = ["raft-node", "pin", "add"]
        assert ["echo", TEXT, "|", *pin_add, "--keep-options", *name, *flags, "-"] == edit
        assert [*pin_add, "--name=NAME", *flags, TEXT] == job
        assert ("not-done", PinState([stored])) == (answer["outcome"], peer.consensus.pins)


@pytest.mark.parametrize("path", [f"{KEEP}/pins/{TEXT}", f"{KEEP}/pins"])
async def test_job_with_the_flag_and_without_a_name_is_no_edit(autojump_clock, serving, path):
    async with serving(ONE) as peer:
        await send(peer, "POST", f"{path}?expire-in=9s&replication=1", {"cid": TEXT})

        assert MONTHLY | {"": (NOW_S, NOW_S + 9)} == peer.names()
        assert peer.pins.find(CID).is_everywhere


async def test_answer_has_the_name_and_the_expiry_of_its_request(autojump_clock, serving) -> None:
    async with serving(ONE) as peer:
        [answer] = await send(peer, "POST", f"/pins/{TEXT}?name=b&expire-in=9s")
        [listed] = await send(peer, "GET", "/allocations")

        assert ("b", time_text((NOW_S + 9) * S)) == (answer["name"], answer["expire_at"])
        assert ("monthly", time_text(None)) == (listed["name"], listed["expire_at"])


async def test_sharded_pin_refuses_a_second_name_and_the_removal_of_its_name(
    autojump_clock, serving
) -> None:
    async with serving(Pin.of(CID, name="a").replace(type=PinType.META)) as peer:
        for method in ("POST", "DELETE"):
            [error] = await send(peer, method, f"{KEEP}/pins/{TEXT}?name=a")
            assert (409, True) == (error["code"], "sharded" in error["message"])


@pytest.mark.parametrize(
    "path", [f"/raft/keep-options/pins/{TEXT}?", "/pins?keep-dates=true&keep-options=true&"]
)
@pytest.mark.parametrize(
    ("stored", "query", "expected"),
    [
        (TWO, "meta-a=1", MONTHLY | DAILY),
        (named(("a", 200)), "expire-in=900s", {"a": (NOW_S, NOW_S + 900)}),
        (
            named(("a", 200), ("b", 300)),
            "expire-in=900s",
            {"a": (1, 200), "b": (2, 300), "": (NOW_S, NOW_S + 900)},
        ),
        (EXPIRED, "name=daily", MONTHLY | {"daily": (NOW_S, 0)}),
        (named(("a", 500)), "name=b", {"a": (1, 500), "b": (NOW_S, 0)}),
    ],
)
async def test_kept_options_give_no_name_the_expiry_of_another(
    autojump_clock, serving, path, stored, query, expected
) -> None:
    async with serving(stored) as peer:
        await send(peer, "POST", path + query, {"cid": TEXT})

        assert expected == peer.names()


@pytest.mark.parametrize("query", ["name=monthly", "keep-options=true"])
@pytest.mark.parametrize(
    "stored",
    [ONE, EXPIRED, views(TWO)[0].replace(timestamp=7 * S)],
    ids=["one", "expired", "record of 0.8"],
)
async def test_only_name_can_lower_its_factors_and_keeps_its_date(
    autojump_clock, serving, stored, query
):
    async with serving(stored) as peer:
        await send(peer, "POST", f"/pins?keep-dates=true&replication=2&{query}", {"cid": TEXT})

        pin = peer.pins.find(CID)
        assert (2, S, MONTHLY) == (pin.replication_factor_max, pin.timestamp, peer.names())
        assert not pin.metadata


async def test_report_names_the_other_names_and_only_the_own_expiry(
    autojump_clock, serving
) -> None:
    async with serving(TWO) as peer:
        path = f"/pins/{TEXT}?show-replaced=true&expire-in=1h&meta-a=1&name="
        [new], [again] = [await send(peer, "POST", path + name) for name in ("b", "daily")]

    assert ({}, ["monthly", "daily"]) == (new["replaced"], new["other_names"])
    assert (["expire_at", "metadata"], ["monthly", "b"]) == (
        list(again["replaced"]),
        again["other_names"],
    )


@pytest.mark.parametrize("more", [{}, {"is_exact": True}], ids=["repair", "merge"])
async def test_correction_without_the_record_drops_no_name(autojump_clock, serving, more) -> None:
    line = pin_to_json(without_record(TWO)) | {"expected": pin_to_json(TWO)} | more
    async with serving(TWO) as peer:
        [result] = await send(peer, "POST", "/pins?keep-dates=true", line)

        assert ("done", MONTHLY | DAILY) == (result["outcome"], peer.names())


@pytest.mark.parametrize(
    ("path", "more"),
    [(f"{KEEP}/pins", {}), ("/pins", {"is_exact": True, "expected": pin_to_json(ONE)})],
    ids=["import", "merge"],
)
async def test_line_with_a_record_brings_all_its_names(autojump_clock, serving, path, more) -> None:
    async with serving(ONE) as peer:
        line = pin_to_json(named(("a", 0), ("b", 0))) | more
        await send(peer, "POST", f"{path}?keep-dates=true", line)

        assert MONTHLY | {"a": (1, 0), "b": (2, 0)} == peer.names()


@pytest.mark.parametrize("kind", [PinType.DATA, PinType.META])
async def test_unchanged_pin_without_a_record_goes_unless_it_is_sharded(
    autojump_clock, serving, kind
) -> None:
    async with serving(pin := Pin.of(CID).replace(type=kind)) as peer:
        await send(peer, "DELETE", "/raft/unchanged-pins", pin_to_json(pin))

        assert (kind == PinType.META) == (CID in peer.consensus.pins)


@pytest.mark.parametrize(
    ("old", "query", "name", "expire_s"),
    [(TWO, "", "", 0), (TWO, "&name=daily", "daily", 500), (EXPIRED, "", "", 0)],
)
async def test_new_version_gets_no_name_of_another_job(
    autojump_clock, serving, old, query, name, expire_s
) -> None:
    async with serving(old) as peer:
        await send(peer, "POST", f"/pins/{cid_text(NEXT)}?pin-update={TEXT}{query}")

        assert ({name: (NOW_S, expire_s)}, None) == (
            peer.names(NEXT),
            peer.pins.find(NEXT).metadata or None,
        )


async def test_repair_takes_no_name_or_metadata_that_go_has_mixed_in(
    autojump_clock, serving
) -> None:
    right = named(("monthly", 0), ("", 0))
    mixed = right.replace(name="leaked", metadata={**right.metadata, "leaked": "1"})
    line = pin_to_json(without_record(right)) | {"expected": pin_to_json(mixed)}
    async with serving(mixed) as peer:
        await send(peer, "POST", "/pins?keep-dates=true", line)

        assert PinState([right]) == peer.consensus.pins


@pytest.mark.parametrize("start", ["", "/raft/keep-options"])
async def test_users_own_value_of_the_records_key_is_refused(
    autojump_clock, serving, start
) -> None:
    async with serving(TWO) as peer:
        [error] = await send(peer, "POST", f"{start}/pins/{TEXT}?meta-{NAMES_KEY}=mine")

        assert (400, PinState([TWO])) == (error["code"], peer.consensus.pins)


@pytest.mark.parametrize(
    ("stored", "outcome"), [(TWO, "done"), (ONE, "not-done"), (EXPIRED, "not-done")]
)
@pytest.mark.parametrize("hit", [views(TWO)[1], named(("daily", 0))], ids=["view", "one name"])
async def test_list_from_a_search_by_name_removes_no_other_name(
    autojump_clock, serving, stored, outcome, hit
) -> None:
    line = removal_of(TEXT, pin_to_json(hit))
    async with serving(stored) as peer:
        [result] = await send(peer, "DELETE", "/pins", line)

        assert (outcome, True) == (result["outcome"], "monthly" in peer.names())
        assert (
            {"cid": TEXT}
            == removal_of(TEXT, pin_to_json(TWO))
            == removal_of(TEXT, {"name": "a", "metadata": {NAMES_KEY: 1}})
        )


async def test_member_with_a_full_disk_denies_no_name_that_it_has_missed(
    autojump_clock, serving
) -> None:
    async with serving(ONE) as peer:
        peer.consensus.is_disk_full, peer.consensus.error = True, ProposalRefused("not in sync")

        [error] = await send(peer, "DELETE", f"{KEEP}/pins/{TEXT}?name=daily")

        assert 503 == error["code"]


@pytest.mark.parametrize("stored", [ONE, TWO])
@pytest.mark.parametrize(
    ("method", "target"),
    [("DELETE", f"{KEEP}/pins/{TEXT}?name=monthly"), ("POST", f"/pins/{TEXT}?name=b")],
)
async def test_copy_that_differs_from_the_leaders_ends_a_write_at_once(
    autojump_clock, serving, stored, method, target
) -> None:
    async with serving(stored) as peer:
        peer.consensus.log_if_unchanged = AsyncMock(return_value=[False])

        response = await peer.rest.request(method, target)

        assert (503, True) == (response.status_code, "differs" in response.text)
        assert PinState([stored]) == peer.consensus.pins


@pytest.mark.parametrize(
    "remove",
    [
        lambda peer: send(peer, "DELETE", f"/pins/{TEXT}"),
        lambda peer: send(peer, "DELETE", "/pins", {"cid": TEXT}),
        lambda peer: send(peer, "DELETE", "/raft/unchanged-pins", pin_to_json(peer.listed)),
        lambda peer: peer.service.delete(f"/pins/{TEXT}"),
        lambda peer: peer.service.post(f"/pins/{TEXT}", json={"cid": cid_text(NEXT)}),
    ],
    ids=["one", "list", "unchanged", "service", "replacement"],
)
@pytest.mark.parametrize(
    ("latest", "knows_time", "stays"),
    [(TWO, True, True), (ONE, True, False), (EXPIRED, True, True), (EXPIRED, False, True)],
    ids=["two", "one", "expired", "no agreed time"],
)
async def test_removal_by_cid_is_refused_while_a_pin_has_several_names(
    autojump_clock, serving, remove, latest, knows_time, stays
) -> None:
    async with serving(ONE, latest=latest, knows_time=knows_time) as peer:
        peer.listed = latest
        await remove(peer)
        await peer.pins.latest_state()

        pin = peer.pins.find(CID)
        assert stays == bool(pin and not successor_of(pin))
        assert not stays or PinState([latest]) == peer.consensus.pins


async def test_forced_removal_takes_all_names_and_its_answer_restores_them(
    autojump_clock, serving
) -> None:
    async with serving(TWO) as peer:
        [removed] = await send(peer, "DELETE", f"/pins/{TEXT}?force=true")
        assert peer.names() is None
        await send(peer, "POST", "/pins?keep-dates=true", removed)

        assert (MONTHLY | DAILY, TWO.timestamp) == (peer.names(), peer.pins.find(CID).timestamp)


async def test_content_goes_with_its_last_name_and_each_answer_restores_its_name(
    autojump_clock, serving
) -> None:
    async with serving(TWO) as peer:
        [monthly] = await send(peer, "DELETE", f"{KEEP}/pins/{TEXT}?name=monthly")
        pin = peer.pins.find(CID)
        assert (["daily"], DAILY) == (monthly.pop("other_names"), peer.names())
        assert (500 * S, 2 * S, None) == (pin.expire_at, pin.timestamp, pin.metadata or None)
        [daily] = await send(peer, "DELETE", f"{KEEP}/pins/{TEXT}?name=daily")
        assert (False, None) == ("other_names" in daily, peer.names())

        for line in (daily, monthly):
            await send(peer, "POST", "/pins?keep-dates=true", line)

        assert MONTHLY | DAILY == peer.names()


@pytest.mark.parametrize(
    ("stored", "query", "status", "stays"),
    [
        (Pin.of(CID, name="a"), "name=a", None, False),
        (Pin.of(CID), "name=", None, False),
        (EXPIRED, "name=monthly", None, False),
        (Pin.of(CID, name="a"), "name=b", 404, True),
        (EXPIRED, "name=daily", 404, True),
        (Pin.of(CID), "", 400, True),
        (TWO, "name=daily&name=monthly", 400, True),
    ],
)
async def test_removal_of_a_name_needs_exactly_that_name(
    autojump_clock, serving, stored, query, status, stays
):
    async with serving(stored) as peer:
        [answer] = await send(peer, "DELETE", f"{KEEP}/pins/{TEXT}?{query}")

        assert (status, PinState([stored] * stays)) == (answer.get("code"), peer.consensus.pins)


@pytest.mark.parametrize("listed", [ONE, without_record(ONE)], ids=["record", "no record"])
@pytest.mark.parametrize(
    ("latest", "outcome", "expected"),
    [
        (TWO, "done", DAILY),
        (named(("a", 0), ("monthly", 0)), "not-done", {"a": (1, 0), "monthly": (2, 0)}),
        (named(("a", 0)), "not-done", {"a": (1, 0)}),
        (Pin.of(CID, name="monthly", timestamp=S, metadata={"a": "1"}), "not-done", MONTHLY),
    ],
    ids=["other name", "written again", "removed", "written by Go"],
)
async def test_listed_name_goes_only_if_that_name_is_unchanged(
    autojump_clock, serving, listed, latest, outcome, expected
) -> None:
    async with serving(listed, latest=latest) as peer:
        line = await view(peer, "monthly")

        [result] = await send(peer, "DELETE", "/raft/unchanged-pins", line)

        assert (outcome, expected) == (result["outcome"], peer.names())
        assert (["daily"] if outcome == "done" else None) == result.get("other_names")


async def test_removal_of_a_name_that_another_request_has_removed_finds_no_pin(
    autojump_clock, serving
) -> None:
    async with serving(ONE) as peer:
        peer.consensus.unseen = PinState()

        [error] = await send(peer, "DELETE", f"{KEEP}/pins/{TEXT}?name=monthly")

        assert 404 == error["code"]


async def test_voters_time_is_unknown_after_a_jump_of_the_own_clock(autojump_clock) -> None:
    now_ns = 5 * S
    clock = PinClock(lambda: now_ns)
    clock.note(clock.read(), 4 * S)
    assert 4 * S == clock.reached_ns

    now_ns += 60 * S

    assert 0 == clock.reached_ns


async def test_search_shows_the_other_live_names_and_no_later_arrival(
    autojump_clock, serving
) -> None:
    async with serving(named(("a", 0), ("old", 50), ("b", 0))) as peer:
        [hit] = (await peer.rest.get("/raft/search?name=a")).json()["hits"]

        assert (["b"], hit["pin"]["timestamp"]) == (hit["other_names"], hit["created"])
        assert [] == (await peer.rest.get("/raft/search?name=old")).json()["hits"]


async def test_pinning_service_adds_and_lists_a_name_and_hides_the_record(
    autojump_clock, serving
) -> None:
    async with serving(ONE) as peer:
        await peer.service.post("/pins", json={"cid": TEXT, "name": "b", "meta": TWO.metadata})
        query = {"name": "monthly", "cid": TEXT, "status": "queued,pinning,pinned,failed"}
        [found] = (await peer.service.get("/pins", params=query)).json()["results"]

        assert ["monthly", "b"] == list(peer.names())
        assert {"cid": TEXT, "name": "monthly"} == found["pin"]


async def request_ids(peer, *names: str) -> list[str]:
    answers = [await peer.service.post("/pins", json={"cid": TEXT, "name": name}) for name in names]
    return [answer.json()["requestid"] for answer in answers]


@pytest.mark.parametrize("names", [("a", "b"), ("", "b"), ("a", "")])
@pytest.mark.parametrize("deleted", [0, 1])
async def test_deleted_request_takes_only_its_name_even_if_it_is_repeated(
    autojump_clock, serving, names, deleted
) -> None:
    async with serving() as peer:
        ids = await request_ids(peer, *names)

        answers = [await peer.service.delete(f"/pins/{ids[deleted]}") for _ in range(2)]

        assert [202, 404] == [answer.status_code for answer in answers]
        left = (await peer.service.get(f"/pins/{ids[1 - deleted]}")).json()
        assert (ids[1 - deleted], [names[1 - deleted]]) == (left["requestid"], list(peer.names()))


@pytest.mark.parametrize(
    ("body", "old", "new"),
    [
        ({"cid": cid_text(NEXT)}, ["a", "b"], ["a"]),
        ({"cid": cid_text(NEXT), "name": "c"}, ["a", "b"], ["c"]),
        ({"cid": TEXT, "name": "c"}, ["b", "c"], []),
        ({"cid": TEXT}, ["b", "a"], []),
    ],
)
async def test_replaced_request_touches_only_its_name(autojump_clock, serving, body, old, new):
    async with serving() as peer:
        first, _ = await request_ids(peer, "a", "b")

        answer = (await peer.service.post(f"/pins/{first}", json=body)).json()

        assert (old, new) == (list(peer.names()), list(peer.names(NEXT) or ()))
        replaced = [view.name for view, _ in replaced_views(peer.pins.find(CID))]
        assert ["a"] * bool(new) == replaced
        found = (await peer.service.get(f"/pins/{answer['requestid']}")).json()
        assert {"name": "a"} | body == answer["pin"] == found["pin"]


@pytest.mark.parametrize("theirs", [{}, {"app": "B"}])
async def test_search_by_metadata_finds_only_the_names_that_have_it(
    autojump_clock, serving, theirs
):
    async with serving() as peer:
        for name, meta in ("a", {"app": "A"}), ("b", theirs):
            await peer.service.post("/pins", json={"cid": TEXT, "name": name, "meta": meta})
        query = {"meta": '{"app": "A"}', "status": "queued,pinning,pinned,failed"}

        [found] = (await peer.service.get("/pins", params=query)).json()["results"]
        [hit] = (await peer.rest.get("/raft/search?meta-app=A")).json()["hits"]
        await peer.service.delete(f"/pins/{found['requestid']}")

        assert ("a", "a", ["b"]) == (found["pin"]["name"], hit["pin"]["name"], list(peer.names()))
        assert [] == (await peer.rest.get("/raft/search?meta-app=A")).json()["hits"]


@pytest.mark.parametrize("line", [{"cid": TEXT}, {"cid": TEXT, "name": "b"}])
async def test_new_name_in_a_list_gets_the_defaults_and_not_the_options_of_another_job(
    autojump_clock, serving, line
) -> None:
    async with serving() as peer:
        await send(peer, "POST", f"/pins/{TEXT}?name=a&mode=direct&replication=1&meta-job=A")

        await send(peer, "POST", "/pins?keep-dates=true", line)

        pin = peer.pins.find(CID)
        assert (PinMode.RECURSIVE, True) == (pin.mode, pin.is_everywhere)
        assert {} == names_of(pin)[line.get("name", "")].metadata


async def test_rename_of_the_manual_changes_only_the_name(autojump_clock, serving) -> None:
    async with serving() as peer:
        await send(peer, "POST", f"/pins/{TEXT}?name=old&mode=direct&replication=1&meta-job=A")
        before = peer.pins.find(CID)

        await send(peer, "POST", f"/raft/keep-options/pins/{TEXT}?name=new")
        await send(peer, "DELETE", f"{KEEP}/pins/{TEXT}?name=old")

        assert before.replace(name="new") == peer.pins.find(CID)


async def test_pages_of_the_pinning_service_list_each_name_once(autojump_clock, serving) -> None:
    async with serving() as peer:
        ids, listed = await request_ids(peer, *"abcde"), []
        query = {"limit": 2, "status": "queued,pinning,pinned,failed"}
        while page := (await peer.service.get("/pins", params=query)).json()["results"]:
            listed += [each["requestid"] for each in page]
            query["before"] = page[-1]["created"]

        assert sorted(ids) == sorted(listed)


async def test_replacement_gives_a_shared_successor_the_old_name(autojump_clock, serving) -> None:
    async with serving(Pin.of(NEXT, name="site"), ONE) as peer:
        await peer.pins.replace(NEXT, Pin.of(CID), timeout_s=5)

        assert MONTHLY | {"site": (NOW_S, 0)} == peer.names()


async def test_name_that_comes_during_a_replacement_keeps_the_old_pin_for_itself(
    autojump_clock, serving, nursery
) -> None:
    async with serving(ONE) as peer:
        peer.consensus.commit_s = 1

        async def add_name() -> None:
            await trio.sleep(0.5)
            peer.consensus.pins = PinState([TWO])

        nursery.start_soon(add_name)
        await peer.pins.replace(CID, Pin.of(NEXT), timeout_s=5)

        pin = peer.pins.find(CID)
        assert (["monthly"], None) == (
            [view.name for view, _ in replaced_views(pin)],
            successor_of(pin),
        )
        peer.consensus.pins = PinState([TWO])
        with pytest.raises(PinConflict, match='"monthly", "daily"'):
            await peer.pins.replace(CID, Pin.of(NEXT), timeout_s=5)


def test_mark_replaces_no_pin_with_several_names() -> None:
    assert [NEXT, None] == [successor_of(marked(pin, NEXT)) for pin in (ONE, TWO)]


async def test_refused_deletion_removes_no_replaced_version(autojump_clock, serving) -> None:
    pins = marked(Pin.of(NEXT), CID), TWO.replace(pin_update=NEXT)
    async with serving(*pins) as peer:
        response = await peer.service.delete(f"/pins/{TEXT}")

        assert (409, PinState(pins)) == (response.status_code, peer.consensus.pins)
