"""The instructions of the README and of the tutorial, followed in network namespaces."""

import json
import os
import re
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import pytest

from tests.support.documents import blocks
from tests.support.paths import PROJECT
from tests.support.processes.go_build import build_ipfs
from tests.support.processes.launcher import Process, launch
from tests.support.processes.namespaces import Namespace, missing_for_namespaces
from tests.support.waiting import until
from tests.system.chaos.network import open_network

pytestmark = [pytest.mark.go, pytest.mark.root, pytest.mark.timeout(180)]

_README = PROJECT / "README.md"
_TUTORIAL = PROJECT / "docs/tutorial.md"
_PATIENCE_S = 60.0


@dataclass
class Machine:
    """A user's home directory on a machine with an address of its own and no default route."""

    namespace: Namespace
    home: Path
    daemons: list[Process] = field(default_factory=list)

    def run(self, command: str) -> subprocess.CompletedProcess[str]:
        """Run a command in a shell; wait for its end."""
        return subprocess.run(
            self._in_shell(command), env=self._environment(), capture_output=True, text=True
        )

    def run_and_type(self, command: str, prompt: str, answer: str) -> tuple[int, str]:
        """Run ``command`` in a terminal and type ``answer`` after ``prompt``; return what it showed."""
        ours, theirs = os.openpty()
        with os.fdopen(ours, "r+b", buffering=0) as terminal:
            process = subprocess.Popen(
                ["setsid", "--ctty", "--wait", *self._in_shell(command)],
                env=self._environment(), stdin=theirs, stdout=theirs, stderr=theirs,
            )  # fmt: skip
            os.close(theirs)
            shown = b""
            while part := _read(terminal.fileno()):
                shown += part
                if prompt.encode() in shown and answer:
                    terminal.write(answer.encode() + b"\n")
                    answer = ""
        return process.wait(), shown.decode()

    def start(self, command: str) -> Path:
        """Run ``command`` in a terminal of its own; return the file with what it prints."""
        log = self.home / f"terminal-{len(self.daemons)}"
        with log.open("wb") as file:
            shell = self._in_shell(f"exec {command}")
            self.daemons.append(launch(shell, file, environment=self._environment()))
        return log

    def stop(self) -> None:
        for daemon in self.daemons:
            daemon.send_signal(signal.SIGTERM)
            daemon.wait(_PATIENCE_S)
        self.daemons.clear()

    def _in_shell(self, command: str) -> list[str]:
        return [*self.namespace.command, "sh", "-c", command]

    def _environment(self) -> dict[str, str]:
        tools = Path(sys.executable).parent
        path = f"{tools}:{self.home}/bin:{os.environ['PATH']}"
        return {"HOME": str(self.home), "PATH": path, "IPFS_TELEMETRY": "off"}


def _read(descriptor: int) -> bytes:
    try:
        return os.read(descriptor, 4096)
    except OSError:  # the other side of a terminal was closed
        return b""


@pytest.fixture
def machines(tmp_path: Path) -> Iterator[tuple[Machine, Machine]]:
    missing = missing_for_namespaces()
    if missing is not None:
        pytest.skip(missing)
    with open_network(("10.77.0.1", "10.77.0.2"), seed=1) as network, ExitStack() as stack:
        made = []
        for namespace in network.namespaces:
            home = tmp_path / namespace.address
            (home / "bin").mkdir(parents=True)
            (home / "bin/ipfs").symlink_to(build_ipfs())
            made.append(Machine(namespace, home))
            stack.callback(made[-1].stop)
        yield made[0], made[1]


def _instructions(heading: str) -> list[list[str]]:
    """Return the commands of a section of the README, a list for each block."""
    section = _README.read_text().split(f"## {heading}\n")[1].split("\n## ")[0]
    found = re.findall(r"```\w*\n(.*?)```", section, re.DOTALL)
    return [[line.partition("#")[0].strip() for line in block.splitlines()] for block in found]


def _wait_for(log: Path, text: str) -> str:
    """Return the line of ``log`` that holds ``text``, once it is there."""
    said = until(log.read_text, lambda said: text in said, within_s=_PATIENCE_S)
    return next(line for line in said.splitlines() if text in line)


def test_commands_and_programs_of_the_readme_work_one_after_another(
    machines: tuple[Machine, Machine],
) -> None:
    machine, _ = machines
    _, (init, daemon), commands, _ = _instructions("For operators")

    assert 0 == machine.run(init).returncode
    _wait_for(machine.start(daemon), "leader: ")
    ran = machine.run(" && ".join(["cd", *commands]))
    assert 0 == ran.returncode, ran.stderr
    assert "hello\n" == (machine.home / "copy.txt").read_text()

    printed = ""
    for program in 2 * blocks(_README):
        (machine.home / "program.py").write_text(program)
        ran = machine.run("cd && python program.py")
        assert (0, "") == (ran.returncode, ran.stderr)
        printed += ran.stdout
    assert re.fullmatch(r"(12D3KooW\w+ 1\nb'hello'\n)\1", printed)


def _on_screen(output: str) -> str:
    """Return what a terminal shows of ``output``: no colours, and no progress bars, which erase themselves."""
    output = re.sub(r"(?s)\x1b\[\?25l.*?\x1b\[\?25h", "", output)
    return re.sub(r"\x1b\[[\d;]*[A-Za-z]|\r", "", output)


def _without_dates(text: str) -> str:
    return re.sub(r"\d{4}-\d\d-\d\dT[\d:]{8}Z", "DATE", text)


def _differences(machine: Machine, block: str) -> list[str]:
    """Type the commands of a console block, and return those whose output is not the one shown."""
    steps = re.findall(r"(?m)^\$ (.*)\n((?:[^$].*\n)*)", block)
    script = "".join(f"echo @@; {command}\n" for command, _ in steps)
    code, shown = machine.run_and_type(f"set -e; cd; stty cols 80 rows 24\n{script}", "", "")
    if code:
        return [f"exit code {code}\n{shown}"]
    found = []
    for (command, expected), output in zip(steps, _on_screen(shown).split("@@\n")[1:], strict=True):
        pattern = re.escape(_without_dates(expected)).replace(re.escape("..."), ".*")
        if not re.fullmatch(pattern, _without_dates(output), re.DOTALL):
            found.append(f"{command}\n{output}")
    return found


def test_commands_of_the_tutorial_print_what_it_shows(machines: tuple[Machine, Machine]) -> None:
    machine, _ = machines
    steps = re.findall(r"(?s)```(\w+)\n(.*?)```|(press Ctrl-C in the first)", _TUTORIAL.read_text())
    for language, block, stops_leader in steps:
        time.sleep(1)  # A reader needs longer. Two versions of one second could not be told apart.
        if stops_leader:
            machine.daemons[0].send_signal(signal.SIGINT)
            assert 0 == machine.daemons[0].wait(_PATIENCE_S)
        elif language == "sh":
            for line in block.splitlines():
                if " daemon" in line:
                    _wait_for(machine.start(line), "leader: ")
                else:
                    assert 0 == machine.run(line).returncode
        elif re.match(r"\$ .* status\n", block):  # The status changes while the members catch up.
            until(partial(_differences, machine, block), lambda found: not found, within_s=30)
        else:
            assert [] == _differences(machine, block)

    assert (4, 1) == (len(machine.daemons), sum(bool(step[2]) for step in steps))
    assert "COLOUR=blue\n" == (machine.home / "restored/.env").read_text()
    newest, _ = map(
        json.loads, machine.run("raft-node pin ls --name notes --json").stdout.splitlines()
    )
    for daemon in machine.daemons[1:3]:  # The member that was stopped must have its own copy.
        daemon.send_signal(signal.SIGINT)
        daemon.wait(_PATIENCE_S)
    assert machine.run(f"raft-node cat {newest['cid']}/todo.txt").stdout.endswith("feed cat\n")


def test_two_machines_make_a_cluster_by_following_the_readme(
    machines: tuple[Machine, Machine],
) -> None:
    first, second = machines
    _, (init, daemon), _, (join, second_daemon) = _instructions("For operators")
    others = ["echo notes | raft-node add --replication 2 -", "raft-node status"]

    assert 0 == first.run(init).returncode
    log = first.start(daemon)
    printed = _wait_for(log, "to join").partition("to join")[2].strip()
    _wait_for(log, "leader: ")
    secret = json.loads((first.home / ".raft-node/service.json").read_text())["cluster"]["secret"]
    code, shown = second.run_and_type(printed, "secret", secret)
    joined = second.start(second_daemon)
    _wait_for(joined, "votes after")
    # A new member learns the free space of the others a moment after it has joined.
    until(lambda: 2 == second.run("raft-node health metrics freespace").stdout.count("12D3KooW"))
    followed = [second.run(command) for command in others]
    members = json.loads(second.run("raft-node status --json").stdout)["members"]

    assert [0, 0] == [ran.returncode for ran in followed], followed
    assert "notes\n" == first.run(f"raft-node cat {followed[0].stdout.split()[1]}").stdout
    assert "all holders are in a private IPFS network" in followed[1].stdout
    # What the daemon prints is the line that README shows, with this machine's address.
    assert join.partition("/ip4/")[0] == printed.partition("/ip4/")[0]
    assert "/ip4/10.77.0.1/tcp/9096/p2p/12D3KooW" in printed
    assert 0 == code, shown
    assert secret not in log.read_text() + joined.read_text() + shown
    assert ["leader", "voter"] == sorted(member["role"] for member in members)


def test_public_kubo_says_so_and_needs_no_secret(machines: tuple[Machine, Machine]) -> None:
    machine, _ = machines
    settings = "CLUSTER_SECRET= CLUSTER_IPFSHTTP_PINTIMEOUT=1s"
    made = machine.run(f"{settings} raft-node init --ipfs managed --ipfs-network public")
    _wait_for(machine.start("raft-node daemon"), "leader: ")
    read = machine.run("raft-node cat $(echo hello | raft-node add -Q -)")
    dead = machine.run("raft-node pin add --wait QmY7Yh4UquoXHLPFo2XbhXkhBvFoPwmQUSa92pxnxjQuPU")

    assert "hello\n" == read.stdout, read.stderr
    for ran in (made, dead, machine.run("raft-node status")):
        assert "in the public IPFS network" in ran.stdout + ran.stderr


@pytest.mark.long
def test_a_newcomer_that_was_told_to_join_itself_says_so_and_is_corrected(
    machines: tuple[Machine, Machine],
) -> None:
    first, second = machines
    first.run("raft-node init")
    printed = _wait_for(first.start("raft-node daemon"), "to join").partition("to join")[2].strip()
    secret = json.loads((first.home / ".raft-node/service.json").read_text())["cluster"]["secret"]
    wrong = printed.replace("10.77.0.1", "127.0.0.1")

    made = second.run(f"CLUSTER_SECRET={secret} {wrong}")
    refused = second.run("raft-node daemon")
    corrected = second.run(printed.replace("init", "init --force"))
    joined = second.start("raft-node daemon")
    _wait_for(joined, "votes after")

    assert 0 == made.returncode, made.stderr
    assert 2 == refused.returncode
    assert "/ip4/127.0.0.1/tcp/9096" in refused.stderr.splitlines()[-1]
    assert "is this peer itself" in refused.stderr.splitlines()[-1]
    assert 0 == corrected.returncode, corrected.stderr
