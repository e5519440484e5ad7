"""`raft-node init` in a folder that was used before."""

import json
import re
import shlex
from pathlib import Path
from types import SimpleNamespace

import pytest

from raft_over_libp2p.storage.bootstrap import bootstrap_cluster
from raft_over_libp2p.storage.data_folder import DataFolder
from raft_over_libp2p.types import Configuration, ServerID
from tests.support.node.cli_runner import Run
from tests.support.node.fakes import A
from tests.support.node.refusing_port import refusing_port

MEMBER = f"/ip4/127.0.0.1/tcp/9196/p2p/{A}"
FOUNDERS = ",".join(f"/ip4/127.0.0.1/tcp/{port}" for port in (9096, 9196, 9296))
SECRET = "ab" * 32


@pytest.fixture
def answers(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Pretend to be a terminal. Each hidden prompt takes one of the returned answers."""
    terminal, answers = SimpleNamespace(isatty=lambda: True), [SECRET]
    monkeypatch.setattr("node.cli.init.sys", SimpleNamespace(stdin=terminal, argv=["raft-node"]))
    monkeypatch.setattr("click.termui.hidden_prompt_func", lambda _: answers.pop())
    return answers


def secret_in(folder: Path) -> str:
    return json.loads((folder / "service.json").read_text())["cluster"]["secret"]


@pytest.mark.slow
@pytest.mark.parametrize("typed", [SECRET, ""])
@pytest.mark.parametrize(
    "flag", ["--wait", f"--join={MEMBER}", f"--peers={MEMBER}", f"--founders={FOUNDERS}"]
)
def test_init_force_asks_for_the_secret_of_the_other_members(
    run: Run, tmp_path: Path, answers: list[str], flag: str, typed: str
) -> None:
    run("init")
    old, answers[:] = secret_in(tmp_path / "peer"), [typed]

    ran = run("init", "--force", flag)

    assert (0, [], typed or old) == (ran.code, answers, secret_in(tmp_path / "peer"))


@pytest.mark.slow
def test_init_force_without_a_terminal_keeps_the_secret_and_says_how_to_change_it(
    run: Run, tmp_path: Path
) -> None:
    run("init")
    old = secret_in(tmp_path / "peer")

    ran = run("init", "--force", "--join", MEMBER)

    assert (0, old) == (ran.code, secret_in(tmp_path / "peer"))
    assert "--custom-secret" in ran.out


@pytest.mark.slow
def test_init_asks_for_no_secret_that_it_would_not_use(run: Run, answers: list[str]) -> None:
    run("init")

    alone, refused = run("init", "--force"), run("init", "--join", MEMBER)

    assert (0, 2, [SECRET]) == (alone.code, refused.code, answers)
    assert "state cleanup" not in refused.err


@pytest.mark.slow
@pytest.mark.usefixtures("answers")
def test_first_error_of_init_join_has_the_whole_remedy(run: Run, tmp_path: Path) -> None:
    folder = tmp_path / "my peer"
    own = ServerID(json.loads(run("init", "--json", "-c", str(folder)).out)["id"])
    join = ("init", "-c", str(folder), "--join", MEMBER)
    with DataFolder.open(folder / "raft", own) as data:
        bootstrap_cluster(data, Configuration.of_voters(own))
        while_running = run(*join)

    refused = run(*join)
    (cleanup,) = re.findall("`raft-node (state cleanup.*?)`", refused.err)
    cleaned = run(*shlex.split(cleanup), "--force")
    joined = run(*join, "--force")

    assert while_running == refused
    assert "with --force" in refused.err
    assert f"init --force --join ADDRESS -c '{folder}'" in cleaned.out
    assert "pin leftovers" in cleaned.out
    assert (0, SECRET) == (joined.code, secret_in(folder))
    assert f"raft-node daemon -c '{folder}'" in joined.out


def test_advice_to_start_the_daemon_names_the_given_folder(run: Run, tmp_path: Path) -> None:
    folder = str(tmp_path / "other")
    with refusing_port() as port:
        run("init", "-c", folder, "--api-listen", f"/ip4/127.0.0.1/tcp/{port}")

        assert f"`raft-node daemon -c {folder}`" in run("id", "-c", folder).err
