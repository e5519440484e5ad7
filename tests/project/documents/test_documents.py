"""Runs the code of the documentation, checks its types, and builds the documentation."""

import re
import shutil
import socket
import subprocess
from contextlib import ExitStack
from pathlib import Path

import httpx
import pytest

from tests.support.documents import PAGES, blocks, programs, run, started
from tests.support.paths import PROJECT
from tests.support.processes.daemons import free_ports

KV = PROJECT / "examples/kv.py"
KV_PYSYNCOBJ = Path(__file__).with_name("kv_pysyncobj.py")
PROGRAMS = {
    f"{name}-{number}": program
    for name, page in PAGES.items()
    for number, program in enumerate(programs(page), start=1)
}
TUTORIAL, FASTAPI, PYTEST = "tutorial-1", "servers-1", "state-machines-3"
NEED_KUBO = {"client-1", "cluster-peer-1"}
"""The tests in tests/system/interop_cluster run these programs."""


@pytest.mark.parametrize("name", sorted(set(PROGRAMS) - {TUTORIAL, FASTAPI, PYTEST, *NEED_KUBO}))
def test_program_of_a_page_prints_what_the_page_shows(name: str, tmp_path: Path) -> None:
    program = PROGRAMS[name]

    printed = run("python", program.save(tmp_path / "program.py"), cwd=tmp_path, is_silent=True)

    assert printed
    assert program.output == printed


def test_tests_in_the_section_about_testing_pass(tmp_path: Path) -> None:
    PROGRAMS[PYTEST].save(tmp_path / "test_counters.py")

    assert "3 passed" in run("pytest", "-W", "error::UserWarning", cwd=tmp_path)


def test_fastapi_application_of_the_documentation_runs_on_uvicorn(tmp_path: Path) -> None:
    PROGRAMS[FASTAPI].save(tmp_path / "app.py")
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        started(
            f"uvicorn app:app --fd {listener.fileno()}", tmp_path, pass_fds=[listener.fileno()]
        ),
        httpx.Client(timeout=50, trust_env=False) as client,
    ):
        url = f"http://127.0.0.1:{listener.getsockname()[1]}/counters/visits"

        assert [1, 2, 2] == [client.request(verb, url).json() for verb in ("POST", "POST", "GET")]


def ask(server: subprocess.Popen[str], line: str) -> str:
    server.stdin.write(f"{line}\n")
    return server.stdout.readline().strip()


@pytest.mark.timeout(120)
def test_store_of_the_tutorial_survives_the_loss_of_its_leader(tmp_path: Path) -> None:
    PROGRAMS[TUTORIAL].save(tmp_path / "kv.py")
    ports = dict(zip(("9001", "9002", "9003"), map(str, free_ports(3)), strict=True))
    create_keys, start = (
        re.sub("900[123]", lambda port: ports[port[0]], block)
        for block in blocks(PAGES["tutorial"], "sh")
    )
    run("sh", "-c", create_keys, cwd=tmp_path)
    ids = [line.rpartition("/")[2] for line in (tmp_path / "founders.txt").read_text().split()]
    commands = start.splitlines()
    with ExitStack() as stack:
        errors = stack.enter_context((tmp_path / "errors.txt").open("a"))
        servers = [stack.enter_context(started(each, tmp_path, stderr=errors)) for each in commands]
        for server in servers:
            ask(server, "")
        assert "stored" == ask(servers[0], "set colour blue")
        assert "blue" == ask(servers[1], "get colour")

        leader = ids.index(ask(servers[1], "").split()[-1])
        servers[leader].kill()
        assert "stored" == ask(servers[leader - 1], "set colour green")

        restarted = stack.enter_context(started(commands[leader], tmp_path, stderr=errors))
        assert "green" == ask(restarted, "get colour")

    assert "" == (tmp_path / "errors.txt").read_text()


def test_store_of_the_tutorial_has_at_most_40_lines_and_no_more_than_with_pysyncobj() -> None:
    ours, theirs = KV.read_text(), KV_PYSYNCOBJ.read_text()

    assert [ours] == blocks(PAGES["tutorial"])
    assert ours.count("\n") <= min(40, theirs.count("\n"))


def test_store_with_pysyncobj_is_a_working_program(tmp_path: Path) -> None:
    port = str(free_ports(1)[0])

    assert "stored\nb\n" == run(
        "python", KV_PYSYNCOBJ, port, cwd=tmp_path, stdin="set a b\nget a\n"
    )


@pytest.mark.timeout(240)
@pytest.mark.parametrize(
    "checker",
    [
        "mypy",
        pytest.param(
            "pyright", marks=pytest.mark.skipif(not shutil.which("node"), reason="needs Node.js")
        ),
    ],
)
def test_checker_infers_operations_and_results_and_accepts_every_page(
    checker: str, tmp_path: Path
) -> None:
    files = [program.save(tmp_path / f"page_{name}.py") for name, program in PROGRAMS.items()]
    inferred = shutil.copy(Path(__file__).with_name("inferred_types.py"), tmp_path)

    run(checker, inferred, *files, cwd=PROJECT)


@pytest.mark.timeout(240)
def test_documentation_builds_without_broken_links(tmp_path: Path) -> None:
    run("sphinx-build", "--quiet", "--fail-on-warning", "-c", "docs", ".", tmp_path, cwd=PROJECT)
