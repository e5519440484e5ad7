"""The unchanged examples of each release run with today's packages.

The code in the READMEs of 0.1 and 0.2, and in the guide of 0.1, consists of parts of these examples.
A program that is the same in two releases runs once. ``test_with_go.py`` needs a network namespace, so
``tests/system/interop_cluster/test_consensus_examples.py`` runs it.
"""

import os
import re
import socket
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import httpx
import pytest
import trio

from node import ClusterPeer
from pinstate import cid_text, raw_sha256_cid
from tests.project.compatibility.write_data import cid_of
from tests.support.documents import Program, blocks, programs, run, started
from tests.support.kubo.scripted import ScriptedKubo
from tests.support.kubo.server import on_loopback
from tests.support.long_cases import first_in_ci
from tests.support.node.embedded_peers import ANY_PORT, SETTINGS, local
from tests.support.processes.daemons import free_ports, made_peers
from tests.support.processes.go_build import build_ipfs
from tests.support.processes.kubo import Kubo
from tests.support.rattler_stand_in import write_stand_in
from tests.support.releases import RELEASES, extract_fixture, extract_release
from tests.support.waiting import eventually, until

UNTIL_0_3 = RELEASES[:3]
"""Later releases changed only the archive, the demo, and some programs on pages. 0.7 added two examples."""
CHANGED_PAGES = ("forwarding", "leases", "members", "recovering", "upgrading", "watches")
"""The pages whose programs differ between 0.2 and 0.3, and need nothing else to run."""


@pytest.fixture(scope="module")
def examples(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder for each release with only its examples, so that they cannot import its packages."""
    folder = tmp_path_factory.mktemp("examples")
    for release in RELEASES:
        source = extract_release(release, tmp_path_factory.mktemp("source"))
        (source / "examples").rename(folder / release)
    return folder


def save_program(release: str, name: str, path: Path) -> Path:
    """Write the program of a page of ``release`` to ``path``, and return the page."""
    page = extract_fixture(f"pages-of-{release}", path.parent) / f"docs/embedding/{name}.md"
    path.write_text("\n\n".join(blocks(page)))
    return page


def program_on_page(release: str, name: str, number: int, folder: Path) -> Program:
    """Return a program of a page of ``release``, counting from 1. Since 0.6, a page can have several."""
    page = extract_fixture(f"pages-of-{release}", folder) / f"docs/embedding/{name}.md"
    return programs(page)[number - 1]


def keep_on_loopback(program: Path) -> None:
    """Make the ``ClusterPeer`` in ``program`` use a free port, and no multicast."""
    quiet = rf"\1, settings={SETTINGS}"
    text, count = re.subn(r'(ClusterPeer\.open\("\w+")', quiet, program.read_text())
    assert 1 == count
    program.write_text(text.replace("/tcp/9096", "/tcp/0"))


@contextmanager
def serving(module: str, cwd: Path, variables: str = "") -> Iterator[httpx.Client]:
    """Run the FastAPI application of ``module``, and yield a client of it."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        url, number = f"http://127.0.0.1:{listener.getsockname()[1]}", listener.fileno()
        with (
            started(f"env {variables} uvicorn {module}:app --fd {number}", cwd, pass_fds=[number]),
            httpx.Client(base_url=url, timeout=50, trust_env=False) as client,
        ):
            yield client


@pytest.mark.parametrize("release", first_in_ci(1, UNTIL_0_3))
def test_released_embed_example_pins_a_cid(examples: Path, release: str) -> None:
    out = run("python", "embed.py", cwd=examples / release)

    assert out.startswith("QmY7Yh4UquoXHLPFo2XbhXkhBvFoPwmQUSa92pxnxjQuPU is ")


@pytest.mark.parametrize("release", first_in_ci(1, UNTIL_0_3))
def test_released_example_with_three_peers_reads_the_pin_from_all(
    examples: Path, release: str
) -> None:
    assert 3 == run("python", "embed_three_peers.py", cwd=examples / release).count("(hello)")


def test_released_http_examples_pin_a_file(examples: Path, tmp_path: Path) -> None:
    with made_peers(tmp_path) as [daemon]:
        daemon.start()
        daemon.wait_for("leader: ")
        for release in UNTIL_0_3:
            file = tmp_path / release
            file.write_text(release)
            out = run("python", "pin_over_http.py", file, daemon.url, cwd=examples / release)

            assert f" {release}\n" in out


def test_counters_of_1bc56ef_count(examples: Path) -> None:
    out = run("python", "counters.py", cwd=examples / "1bc56ef")

    assert "after 3 more there are 6 apples\nthe leader reads 6\n" == out


def test_tests_of_the_counters_of_1bc56ef_pass(examples: Path) -> None:
    assert "3 passed" in run("pytest", "-o", "trio_mode=true", cwd=examples / "1bc56ef")


@pytest.mark.parametrize("release", first_in_ci(1, UNTIL_0_3[1:]))
def test_released_store_keeps_a_value_over_a_restart(
    examples: Path, tmp_path: Path, release: str
) -> None:
    command = ("python", examples / release / "kv.py", str(free_ports(1)[0]))

    assert "stored\n" == run(*command, cwd=tmp_path, stdin="set a b\n")
    assert "b\n" == run(*command, cwd=tmp_path, stdin="get a\n")


@pytest.mark.long
@pytest.mark.timeout(180)
def test_demo_of_0725d88_ends_with_equal_pinsets(examples: Path, tmp_path: Path) -> None:
    without_ipfs = ("env", "PATH=", f"TMPDIR={tmp_path}", sys.executable)

    assert "pinsets are equal" in run(
        *without_ipfs, "demo", "--files", "60", cwd=examples / "0725d88"
    )


@pytest.mark.long
@pytest.mark.timeout(180)
def test_demo_of_0_4_ends_with_equal_pinsets(examples: Path, tmp_path: Path) -> None:
    stand_in = write_stand_in(tmp_path)["PYTHONPATH"]
    (tmp_path / "fail").touch()  # The demo cannot install Kubo, and goes on without content.
    offline = ("env", "PATH=", f"TMPDIR={tmp_path}", f"PYTHONPATH={stand_in}", sys.executable)

    assert "pinsets are equal" in run(*offline, "demo", "--files", "60", cwd=examples / "6ca4be5")


@pytest.mark.go
@pytest.mark.long
@pytest.mark.timeout(600)
def test_demo_of_0_5_heals_a_block_on_a_managed_kubo(examples: Path, tmp_path: Path) -> None:
    python = ("env", f"PATH={build_ipfs().parent}", f"TMPDIR={tmp_path}", sys.executable)

    out = run(*python, "demo", "--files", "60", cwd=examples / "05b86cb")

    assert "pinsets are equal" in out
    assert re.search(r"healed +1 copy", out), out


@pytest.mark.parametrize(
    ("release", "name"),
    [
        *first_in_ci(2, (("0725d88", name) for name in ("host", *CHANGED_PAGES))),
        *first_in_ci(1, (("aa3958b", name) for name in ("store", *CHANGED_PAGES))),
        *first_in_ci(1, (("6ca4be5", name) for name in ("bulk", "recovering"))),
        pytest.param("05b86cb", "host", marks=pytest.mark.long),
    ],
)
def test_program_on_a_released_page_prints_what_the_page_shows(
    release: str, name: str, tmp_path: Path
) -> None:
    page = save_program(release, name, tmp_path / "program.py")

    assert blocks(page, "text") == [run("python", "program.py", cwd=tmp_path)]


def test_tests_on_the_page_of_0725d88_pass(tmp_path: Path) -> None:
    save_program("0725d88", "testing", tmp_path / "test_jobs.py")

    assert "3 passed" in run("pytest", cwd=tmp_path)


@pytest.mark.parametrize(
    ("release", "name", "number"),
    [
        ("f573ea6", "servers", 3),
        ("f573ea6", "state-machines", 1),
        ("f573ea6", "state-machines", 2),
        ("0b93c5c", "consensus", 1),
    ],
)
def test_program_on_a_page_since_0_6_prints_what_the_page_shows(
    release: str, name: str, number: int, tmp_path: Path
) -> None:
    program = program_on_page(release, name, number, tmp_path)

    assert program.output
    assert program.output == run("python", program.save(tmp_path / "program.py"), cwd=tmp_path)


def test_tests_on_the_page_of_0_6_pass(tmp_path: Path) -> None:
    program_on_page("f573ea6", "state-machines", 3, tmp_path).save(tmp_path / "test_counters.py")

    assert "3 passed" in run("pytest", cwd=tmp_path)


@pytest.mark.parametrize("release", first_in_ci(1, UNTIL_0_3[1:]))
def test_released_fastapi_application_counts(tmp_path: Path, release: str) -> None:
    save_program(release, "asyncio", tmp_path / "app.py")
    with serving("app", tmp_path) as client:
        assert [1, 1] == [
            client.request(verb, "/counters/visits").json() for verb in ("POST", "GET")
        ]


async def _check_output(page: Path, program: Path, argument: str) -> None:
    """Compare what ``program`` prints with ``page``. The model of Kubo gives content other CIDs."""
    printed = await trio.to_thread.run_sync(
        partial(run, "python", program, argument, cwd=program.parent)
    )
    [shown] = blocks(page, "text")

    assert re.sub(r"Qm\w{44}", "CID", shown) == re.sub(r"baf\w{56}", "CID", printed)


async def test_cluster_peer_on_the_page_of_0_3_uploads_and_watches(
    tmp_path: Path, nursery: trio.Nursery
) -> None:
    page = save_program("aa3958b", "cluster-peer", program := tmp_path / "program.py")
    keep_on_loopback(program)

    await _check_output(page, program, await on_loopback(ScriptedKubo(), nursery))


async def test_client_on_the_page_of_0_3_uploads_two_copies(
    tmp_path: Path, nursery: trio.Nursery
) -> None:
    page = save_program("aa3958b", "client", program := tmp_path / "program.py")
    one, other = [await on_loopback(ScriptedKubo(number), nursery) for number in range(2)]
    open_peer = partial(ClusterPeer.open, listen=ANY_PORT, settings=SETTINGS)

    async with (
        open_peer(tmp_path / "first", ipfs=one, api=ANY_PORT) as first,
        open_peer(tmp_path / "second", ipfs=other, join=first.addresses, secret=first.secret),
        httpx.AsyncClient(base_url=first.api_url) as http,
    ):
        # As in Go, a member gets pins over HTTP only after its first metrics have arrived.
        await eventually(
            partial(http.get, "/monitor/metrics/freespace"), lambda got: len(got.json()) == 2
        )
        await _check_output(page, program, first.api_url)


@pytest.mark.long
async def test_archive_of_0_3_joins_and_stores_a_car_file(examples: Path, tmp_path: Path) -> None:
    (tmp_path / "archive.py").write_text((examples / "aa3958b/archive.py").read_text())
    keep_on_loopback(tmp_path / "archive.py")
    (tmp_path / "ipfs").write_text('#!/bin/sh\necho "$@"\n')
    (tmp_path / "ipfs").chmod(0o700)

    async with ClusterPeer.open(tmp_path / "first", **local()) as first:
        variables = (
            f'PATH="{tmp_path}{os.pathsep}$PATH" LISTEN={ANY_PORT} '
            f"JOIN={first.addresses[0]} CLUSTER_SECRET={first.secret.reveal_hex()}"
        )
        with serving("archive", tmp_path, variables) as client:
            answer = await trio.to_thread.run_sync(client.post, f"/pins/{cid_of(0)}")

    assert 2 == answer.text.count(" pinned"), answer.text
    assert f"dag export {cid_of(0)}\n" == (tmp_path / f"cars/{cid_of(0)}.car").read_text()


async def test_archive_of_0_4_joins_and_downloads_a_car_file(
    examples: Path, tmp_path: Path, nursery: trio.Nursery
) -> None:
    (tmp_path / "archive.py").write_text((examples / "6ca4be5/archive.py").read_text())
    keep_on_loopback(tmp_path / "archive.py")
    ipfs = await on_loopback(ScriptedKubo(blocks={raw_sha256_cid(b"text"): b"text"}), nursery)
    cid = cid_text(raw_sha256_cid(b"text"))

    async with ClusterPeer.open(
        tmp_path / "first", listen=ANY_PORT, settings=SETTINGS, ipfs=ipfs
    ) as first:
        variables = (
            f"LISTEN={ANY_PORT} JOIN={first.addresses[0]} "
            f"CLUSTER_SECRET={first.secret.reveal_hex()}"
        )
        with serving("archive", tmp_path, variables) as client:
            answer = await trio.to_thread.run_sync(client.post, f"/pins/{cid}")

    assert 2 == answer.text.count(" pinned"), answer.text
    assert (tmp_path / f"cars/{cid}.car").read_bytes().endswith(b"text")


@pytest.fixture
def kubo(tmp_path: Path) -> Iterator[Kubo]:
    with Kubo(build_ipfs(), tmp_path / "kubo") as kubo:
        yield kubo


@pytest.mark.go
@pytest.mark.timeout(120, func_only=True)
def test_small_cluster_of_0_7_pins_and_unpins_on_kubo(
    examples: Path, tmp_path: Path, kubo: Kubo
) -> None:
    program, cid = examples / "0b93c5c/small_cluster.py", kubo.add("text")
    run("python", program, "init", "peers", f"/ip4/127.0.0.1/tcp/{free_ports(1)[0]}", cwd=tmp_path)
    url = f"http://127.0.0.1:{kubo.api_multiaddr.rpartition('/')[2]}"

    with started(f"python {program} run peers/1 {url}", tmp_path) as peer:
        for command, is_pinned in (f"pin {cid} 1", True), (f"unpin {cid}", False):
            peer.stdin.write(f"{command}\n")

            assert "done\n" == peer.stdout.readline()
            until(lambda: cid in kubo.post("pin/ls").get("Keys", {}), is_pinned.__eq__)
