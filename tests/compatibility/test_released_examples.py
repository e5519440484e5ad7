"""The unchanged examples of each release run with today's packages.

The code in both READMEs and in the guide of 1bc56ef consists of parts of these examples.
"""

from __future__ import annotations

import socket
import sys
from pathlib import Path

import httpx
import pytest

from tests.compatibility.releases import RELEASES, extract_fixture, extract_release
from tests.examples.test_documents import blocks, run, started
from tests.system.daemons import free_ports, made_peers

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def examples(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder for each release with only its examples, so that they cannot import its packages."""
    folder = tmp_path_factory.mktemp("examples")
    for release in RELEASES:
        source = extract_release(release, tmp_path_factory.mktemp("source"))
        (source / "examples").rename(folder / release)
    return folder


def save_program(name: str, path: Path) -> Path:
    """Write the program of a page of 0725d88 to ``path``, and return the page."""
    page = extract_fixture("pages-of-0725d88", path.parent) / f"docs/embedding/{name}.md"
    path.write_text("\n\n".join(blocks(page)))
    return page


@pytest.mark.parametrize("release", RELEASES)
def test_released_embed_example_pins_a_cid(examples: Path, release: str) -> None:
    out = run("python", "embed.py", cwd=examples / release)

    assert out.startswith("QmY7Yh4UquoXHLPFo2XbhXkhBvFoPwmQUSa92pxnxjQuPU is ")


@pytest.mark.parametrize("release", RELEASES)
def test_released_example_with_three_peers_reads_the_pin_from_all(
    examples: Path, release: str
) -> None:
    assert 3 == run("python", "embed_three_peers.py", cwd=examples / release).count("(hello)")


def test_released_http_examples_pin_a_file(examples: Path, tmp_path: Path) -> None:
    with made_peers(tmp_path) as [daemon]:
        daemon.start()
        daemon.wait_for("leader: ")
        for release in RELEASES:
            file = tmp_path / release
            file.write_text(release)
            out = run("python", "pin_over_http.py", file, daemon.url, cwd=examples / release)

            assert f" {release}\n" in out


def test_counters_of_1bc56ef_count(examples: Path) -> None:
    out = run("python", "counters.py", cwd=examples / "1bc56ef")

    assert "after 3 more there are 6 apples\nthe leader reads 6\n" == out


def test_tests_of_the_counters_of_1bc56ef_pass(examples: Path) -> None:
    assert "3 passed" in run("pytest", "-o", "trio_mode=true", cwd=examples / "1bc56ef")


def test_store_of_0725d88_keeps_a_value_over_a_restart(examples: Path, tmp_path: Path) -> None:
    command = ("python", examples / "0725d88/kv.py", str(free_ports(1)[0]))

    assert "stored\n" == run(*command, cwd=tmp_path, stdin="set a b\n")
    assert "b\n" == run(*command, cwd=tmp_path, stdin="get a\n")


@pytest.mark.timeout(180)
def test_demo_of_0725d88_ends_with_equal_pinsets(examples: Path, tmp_path: Path) -> None:
    without_ipfs = ("env", "PATH=", f"TMPDIR={tmp_path}", sys.executable)

    assert "pinsets are equal" in run(
        *without_ipfs, "demo", "--files", "60", cwd=examples / "0725d88"
    )


@pytest.mark.parametrize(
    "name", ["forwarding", "host", "leases", "members", "recovering", "upgrading", "watches"]
)
def test_program_on_a_page_of_0725d88_prints_what_the_page_shows(name: str, tmp_path: Path) -> None:
    page = save_program(name, tmp_path / "program.py")

    assert blocks(page, "text") == [run("python", "program.py", cwd=tmp_path)]


def test_tests_on_the_page_of_0725d88_pass(tmp_path: Path) -> None:
    save_program("testing", tmp_path / "test_jobs.py")

    assert "3 passed" in run("pytest", cwd=tmp_path)


def test_fastapi_application_of_0725d88_counts(tmp_path: Path) -> None:
    save_program("asyncio", tmp_path / "app.py")
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        started(
            f"uvicorn app:app --fd {listener.fileno()}", tmp_path, pass_fds=[listener.fileno()]
        ),
        httpx.Client(timeout=50, trust_env=False) as client,
    ):
        url = f"http://127.0.0.1:{listener.getsockname()[1]}/counters/visits"

        assert [1, 1] == [client.request(verb, url).json() for verb in ("POST", "GET")]
