"""The commands take routes that keep the names of a pin, and tell what they did."""

import json
import shlex
import sys

import pytest

from node.api.pin_merging import merged
from node.api.pin_names import views, without_record
from pinstate.cid import raw_sha256_cid
from pinstate.pin import Pin
from pinstate.pin_json import pin_to_json
from tests.support.node.fake_daemon import Answer, ndjson

KEEP = "/raft/keep-names"
ONE = Pin.of(raw_sha256_cid(b"a"), name="monthly", timestamp=10**18)
TWO = merged(Pin.of(ONE.cid, name="daily\x1b"), ONE, 11 * 10**17, 0)
CID = ONE.cid_text


@pytest.fixture
def ask(run, daemon, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "file").write_text("content")
    daemon.answers[f"GET /allocations/{CID}"] = ndjson(pin_to_json(TWO))
    return lambda line: run("--host", daemon.url, *shlex.split(line), stdin=CID.encode())


def changes(daemon) -> list[str]:
    return [each.name for each in daemon.requests if not each.name.startswith("GET")]


@pytest.mark.parametrize(
    ("line", "route"),
    [
        ("add --keep-names file", f"POST {KEEP}/add"),
        ("add --keep-names --keep-options file", f"POST {KEEP}/add"),
        (f"pin add --keep-names {CID}", f"POST {KEEP}/pins/{CID}"),
        (f"pin add --keep-names --adopt {CID}", f"POST {KEEP}/adopt/{CID}"),
        ("pin add --keep-names -", f"POST {KEEP}/pins"),
        (f"pin rm --name '' {CID}", f"DELETE {KEEP}/pins/{CID}"),
    ],
)
def test_go_daemon_refuses_and_gets_no_request_that_it_would_misread(ask, daemon, line, route):
    ran = ask(line)

    assert (1, True, [route]) == (ran.code, "Go peer" in ran.err, changes(daemon))
    assert ("--keep-options" in line) == ("keep-options" in daemon.requests[-1].query)


@pytest.mark.parametrize("words", ["--name a", "--name a -", f"--name a --force {CID}"])
def test_removal_of_a_name_needs_cids_and_takes_no_force(ask, daemon, words) -> None:
    assert (2, []) == (ask(f"pin rm {words}").code, daemon.requests)


@pytest.mark.parametrize(
    ("line", "route"),
    [
        ("add file", f"POST {KEEP}/add"),
        (f"pin add --ns {CID}", f"POST {KEEP}/pins/{CID}"),
        ("pin add -", f"POST {KEEP}/pins"),
        ("pin import -", f"POST {KEEP}/pins"),
    ],
)
def test_write_without_a_flag_takes_the_route_on_which_0_8_keeps_names(ask, daemon, line, route):
    answer = {"cid": CID, "name": "file", "outcome": "done", "error": ""}
    daemon.answers[f"GET {KEEP}/add"] = Answer(b'{"message": "", "outcome": "not-done"}', 405)
    daemon.answers[route] = ndjson([answer] if line.startswith("add") else answer)

    assert (0, [route]) == (ask(line).code, changes(daemon))


@pytest.mark.parametrize(
    "line",
    [
        "add --expire-in 1h file",
        "add --keep-options file",
        f"pin update {CID} {CID}",
        "pin add --keep-options -",
    ],
)
def test_write_that_0_8_could_misread_needs_the_flag_there(ask, daemon, line):
    daemon.answers[f"GET {KEEP}/add"] = Answer(b'{"message": "", "outcome": "not-done"}', 405)

    ran = ask(line)

    assert (1, True, []) == (ran.code, "release 0.8" in ran.err, changes(daemon))


def test_upload_tells_of_the_other_names_and_of_what_the_pin_keeps(ask, daemon) -> None:
    added = [{"name": "file", "cid": CID, "replaced": {}, "kept": ["expire_at"]}]
    daemon.answers["POST /add"] = Answer(json.dumps(added).encode())
    assert "the pin keeps its expire_at" in ask("add -Q --name b --expire-in 1h file").err

    added = [{"name": "file", "cid": CID, "replaced": {}, "other_names": ["", "a\x1b"]}]
    daemon.answers["POST /add"] = Answer(json.dumps(added).encode())
    assert (
        f'{CID} is also named "", "a\\u001b", so its replication factors can only rise\n'
        == ask("add -Q --name b --replication 1 file").err
    )


def test_removal_tells_that_the_content_stays_and_does_not_wait_for_it(ask, daemon) -> None:
    route, view = f"DELETE {KEEP}/pins/{CID}", pin_to_json(views(TWO)[0])
    daemon.answers[route] = ndjson(view | {"other_names": ["daily"]})
    stays = ask(f"pin rm --name monthly --wait {CID}")
    assert [route] == [each.name for each in daemon.requests if "/pins" in each.name]
    daemon.answers[route] = ndjson(view)

    assert f'removed  {CID}  only the name "monthly"; the content stays as "daily"\n' == stays.out
    assert ask(f"pin rm --name monthly {CID}").out.endswith('"monthly"; the content goes\n')


def test_undo_of_one_name_is_a_command_with_that_names_date(ask, daemon, monkeypatch) -> None:
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    daemon.answers[f"DELETE /pins/{CID}"] = ndjson(pin_to_json(views(TWO)[0]))

    _, line, *words = shlex.split(ask(f"pin rm {CID}").out.splitlines()[-1])

    expected, listed = pin_to_json(without_record(views(TWO)[0])), json.loads(line)
    assert listed == {key: expected[key] for key in listed}
    assert (expected["timestamp"], False) == (listed["timestamp"], "--keep-names" in words)


def test_dry_run_of_a_list_shows_the_new_name_and_the_refused_removal(ask) -> None:
    added, removed = ask("pin add - --dry-run --json --name b"), ask("pin rm - --dry-run")

    assert ["monthly", "daily\x1b", "b"] == list(json.loads(added.out)["options"]["names"]["new"])
    assert (1, True) == (removed.code, removed.out.startswith(f"refused     {CID}"))


@pytest.mark.parametrize("hit", [ONE, views(TWO)[0]], ids=["had one name", "had two"])
def test_list_from_a_search_removes_and_undoes_only_its_name(run, ask, daemon, monkeypatch, hit):
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    daemon.answers["DELETE /pins"] = ndjson({"outcome": "done", "error": ""})
    listed = json.dumps(pin_to_json(hit)).encode()

    ran = run("--host", daemon.url, "pin", "rm", "-", stdin=listed)

    assert {"cid": CID, "only_name": "monthly"} == json.loads(daemon.requests[-1].body)
    assert (True, False) == ('"name":"monthly"' in ran.out, "daily" in ran.out)


def test_listing_tells_of_the_names_that_its_table_lacks(ask, daemon) -> None:
    daemon.answers["GET /allocations"] = ndjson(pin_to_json(ONE), pin_to_json(TWO))

    assert f'{CID} is also named "monthly"\n' == ask(f"pin ls {CID}").err
    assert ask("pin ls").err.startswith("1 of these")


def test_table_shows_a_living_name_although_0_8_has_stored_an_expired_one(ask, daemon) -> None:
    pin = merged(Pin.of(CID, name="scratch", expire_at=10**18), ONE, 10**17, 0)
    daemon.answers["GET /allocations"] = ndjson(pin_to_json(pin.replace(name="scratch")))

    table = ask("pin ls").out

    assert (True, False) == ("monthly" in table, "scratch" in table)
