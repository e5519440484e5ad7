"""In a terminal, `pin rm` prints commands that restore the pins, and that fail without a copy."""

import shlex
import sys
import time
from pathlib import Path

import pytest

from keys.identity import Identity
from node.cli.undo import MAX_COMMANDS
from node.client.json_client import JSONClient
from pinstate.cid import raw_sha256_cid
from pinstate.pin import NANOSECONDS_PER_S, Pin, PinMode
from pinstate.state import PinState
from tests.support.node.cli_runner import Ran

pytestmark = pytest.mark.slow

HEADING = "You can undo this until the next garbage collection:\n"


class Terminal:
    def __init__(self, run, url, consensus, monkeypatch) -> None:
        self._run, self._url, self._consensus, self._patch = run, url, consensus, monkeypatch
        self.status, get = "pinned", JSONClient.get

        def get_status(client, path, *others):
            if not path.startswith("/pins/"):
                return get(client, path, *others)
            return {"cid": path.removeprefix("/pins/"), "peer_map": {"B": {"status": self.status}}}

        monkeypatch.setattr(JSONClient, "get", get_status)

    def remove(self, pins: list[Pin], *words: str, is_list: bool = False) -> Ran:
        self._patch.setattr(sys.stdout, "isatty", lambda: True)
        self._consensus.pins, cids = PinState(pins), [pin.cid_text for pin in pins]
        command = ["--host", self._url, "pin", "rm", *(["-"] if is_list else cids), *words]
        ran = self._run(*command, stdin="\n".join(cids).encode())
        assert not len(self._consensus.pins)
        return ran

    def undo(self, removal: Ran, *flags: str) -> list[Ran]:
        results = []
        for line in removal.out.split(HEADING)[1].splitlines():
            words, stdin = shlex.split(line)[1:], b""
            if words[-2] == "<":
                words, stdin = words[:-2], Path(words[-1]).read_bytes()
            else:
                words, stdin = words[3:], words[0].encode()
            results.append(self._run(*words, *flags, stdin=stdin))
        return results


@pytest.fixture
def terminal(run, url, consensus, monkeypatch, tmp_path) -> Terminal:
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    return Terminal(run, url, consensus, monkeypatch)


def pins_of(count: int, **options: object) -> list[Pin]:
    return [Pin.of(raw_sha256_cid(bytes([n]))).replace(**options) for n in range(count)]


@pytest.mark.parametrize("is_list", [False, True])
@pytest.mark.parametrize(
    ("count", "name", "key", "is_saved"),
    [
        (2, "-it's $(a) `b` 図", "k", False),
        (1, "two\nlines\x1b", "k", True),
        (1, "name", "k=k", False),
        (MAX_COMMANDS + 1, "name", "k", True),
    ],
)
def test_undo_of_a_removal_restores_all_options(
    terminal, consensus, count, name, key, is_saved, is_list
) -> None:
    options = {"name": name, "metadata": {key: "a=b c"}, "mode": PinMode.DIRECT, "max_depth": 0}
    options |= {"replication_factor_min": 1, "replication_factor_max": 2}
    expire_at = time.time_ns() + 3600 * NANOSECONDS_PER_S
    pins = pins_of(count, expire_at=expire_at, **options)

    removal = terminal.remove(pins, is_list=is_list)

    assert is_saved == ("removed-pins-" in removal.out)
    assert {0} == {ran.code for ran in terminal.undo(removal)}
    for pin in pins:
        restored = consensus.pins.get(pin.cid)
        assert options == {option: getattr(restored, option) for option in options}
        assert abs(restored.expire_at - expire_at) < 60 * NANOSECONDS_PER_S


@pytest.mark.parametrize("count", [1, MAX_COMMANDS + 1])
def test_undo_without_a_copy_fails_and_names_pin_rm_for_each_pin(terminal, count) -> None:
    removal, terminal.status = terminal.remove(pins := pins_of(count)), "pinning"

    [ran] = terminal.undo(removal, "--wait-timeout=1ms")

    assert (1, True) == (ran.code, "--wait-timeout=1m " in removal.out)
    assert all(f"`raft-node pin rm {pin.cid_text}`" in ran.err for pin in pins)


def test_undo_gives_the_date_and_works_after_a_holder_has_left(terminal, consensus) -> None:
    member, gone = consensus.peer_id, Identity(b"g" * 32).peer_id
    factors = {"replication_factor_min": 1, "replication_factor_max": 2, "timestamp": 10**18}

    removal = terminal.remove(pins_of(1, allocations=(gone.multihash, member.multihash), **factors))

    assert f'"allocations":["{gone}","{member}"]' in removal.out
    assert '"timestamp":"2001-09-09T01:46:40Z"' in removal.out
    assert "user_allocations" not in removal.out
    assert [0] == [ran.code for ran in terminal.undo(removal)]


def test_undo_names_the_holders_for_a_go_daemon(terminal, consensus, monkeypatch) -> None:
    monkeypatch.setattr("node.cli.status.get_status", lambda _client: None)

    removal = terminal.remove(pins_of(1, allocations=(consensus.peer_id.multihash,)))

    assert f'"user_allocations":["{consensus.peer_id}"]' in removal.out


def test_removals_before_a_failed_one_get_their_undo(terminal) -> None:
    removal = terminal.remove(pins_of(1), pins_of(2)[1].cid_text)

    assert (1, [0]) == (removal.code, [ran.code for ran in terminal.undo(removal)])


def test_undo_shows_no_password_and_is_absent_from_json(terminal) -> None:
    assert "=USER:PASS\n" in terminal.remove(pins_of(1), "--basic-auth", "me:secret").out
    assert HEADING not in terminal.remove(pins_of(1), "--json", is_list=True).out


def test_list_is_removed_although_its_undo_cannot_be_saved(terminal, monkeypatch, tmp_path) -> None:
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path / "absent"))

    removal = terminal.remove(pins_of(MAX_COMMANDS + 1), is_list=True)

    assert (0, True) == (removal.code, "cannot prepare the undo" in removal.err)


def test_list_with_a_path_cannot_be_waited_for(run, url, consensus) -> None:
    path = f"/ipfs/{pins_of(1)[0].cid_text}/a"

    ran = run("--host", url, "pin", "add", "-", "--wait", stdin=path.encode())

    assert (2, 0) == (ran.code, len(consensus.pins))
