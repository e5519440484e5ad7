"""`--keep-names` and `pin rm --name` take routes that older daemons lack, and tell what they did."""

import json
import shlex
import sys

import pytest

from node.api.pin_names import keeping_names, merged, views, without_record
from pinstate.cid import raw_sha256_cid
from pinstate.pin import Pin
from pinstate.pin_json import pin_to_json
from tests.support.node.fake_daemon import Answer, ndjson

KEEP = "/raft/keep-names"
ONE = merged(keeping_names(Pin.of(raw_sha256_cid(b"a"), name="monthly")), None, 10**18, 0)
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


def test_replaced_name_tells_of_the_flag_and_a_kept_one_is_shown(ask, daemon) -> None:
    replaced = {"replaced": {"name": {"old": "monthly", "new": "daily"}}}
    daemon.answers[f"POST /pins/{CID}"] = ndjson(pin_to_json(ONE) | replaced)
    assert "With --keep-names" in ask(f"pin add --ns --name daily {CID}").err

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
    daemon.answers[f"DELETE /pins/{CID}"] = ndjson(pin_to_json(ONE.replace(timestamp=12 * 10**17)))

    _, line, *words = shlex.split(ask(f"pin rm {CID}").out.splitlines()[-1])

    expected = pin_to_json(without_record(views(ONE)[0]))
    assert json.loads(line).items() <= expected.items()
    assert (expected["timestamp"], "--keep-names") == (json.loads(line)["timestamp"], words[-1])


def test_dry_run_of_a_list_shows_the_new_name_and_the_refused_removal(ask) -> None:
    added, removed = ask("pin add - --dry-run --json --name b"), ask("pin rm - --dry-run")

    assert ["monthly", "daily\x1b", "b"] == list(json.loads(added.out)["options"]["names"]["new"])
    assert (1, True) == (removed.code, removed.out.startswith(f"refused     {CID}"))


def test_list_from_a_search_removes_and_undoes_only_its_name(run, ask, daemon, monkeypatch) -> None:
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    daemon.answers["DELETE /pins"] = ndjson({"outcome": "done", "error": ""})
    listed = json.dumps(pin_to_json(views(TWO)[0])).encode()

    ran = run("--host", daemon.url, "pin", "rm", "-", stdin=listed)

    assert {"cid": CID, "only_name": "monthly"} == json.loads(daemon.requests[-1].body)
    assert (True, False) == ('"name":"monthly"' in ran.out, "daily" in ran.out)


def test_listing_tells_of_the_names_that_its_table_lacks(ask, daemon) -> None:
    daemon.answers["GET /allocations"] = ndjson(pin_to_json(ONE), pin_to_json(TWO))

    assert f'{CID} is also named "monthly"\n' == ask(f"pin ls {CID}").err
    assert ask("pin ls").err.startswith("1 of these")
