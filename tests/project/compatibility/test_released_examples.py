"""The unchanged examples of 0.8, and the programs of its manual, run with today's packages.

``test_with_go.py`` needs a network namespace, so ``tests/system/interop_cluster/test_consensus_examples.py``
runs it.
"""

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

from keys import ClusterSecret
from node import ClusterPeer
from pinstate import cid_text, raw_sha256_cid
from tests.support.documents import Program, blocks, programs, run, started
from tests.support.kubo.scripted import ScriptedKubo
from tests.support.kubo.server import on_loopback
from tests.support.node.embedded_peers import ANY_PORT, SETTINGS
from tests.support.processes.daemons import free_ports, made_peers
from tests.support.processes.go_build import build_ipfs
from tests.support.processes.kubo import Kubo
from tests.support.releases import extract_fixture, extract_release
from tests.support.waiting import eventually, until

RELEASE = "6f1cf11"
PLAIN = (
    "client-2", "cluster-peer-2", "cluster-peer-3", "consensus-1", "consensus-2",
    "servers-2", "servers-3", "servers-4", "servers-5", "state-machines-1", "state-machines-2",
)  # fmt: skip
"""The programs that need nothing else to run, by their page and their number on it."""
TUTORIAL, FASTAPI, PYTEST = "tutorial-1", "servers-1", "state-machines-3"
CLIENT, CLUSTER_PEER = "client-1", "cluster-peer-1"
OPEN_JOINER = "consensus-3"


@pytest.fixture(scope="module")
def examples(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with only the examples, so that they cannot import the release's packages."""
    source = extract_release(RELEASE, tmp_path_factory.mktemp("source"))
    return (source / "examples").rename(tmp_path_factory.mktemp("release") / "examples")


@pytest.fixture(scope="module")
def pages(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return extract_fixture(f"pages-of-{RELEASE}", tmp_path_factory.mktemp("pages"))


@pytest.fixture(scope="module")
def manual(pages: Path) -> dict[str, Program]:
    return {
        f"{page.stem}-{number}": program
        for page in pages.glob("docs/embedding/*.md")
        for number, program in enumerate(programs(page), start=1)
    }


@pytest.fixture
def ipfs_program() -> Path:
    """Build Kubo before the time limit of a test begins."""
    return build_ipfs()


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


def test_each_program_of_the_manual_has_a_test(manual: dict[str, Program], examples: Path) -> None:
    others = {TUTORIAL, FASTAPI, PYTEST, CLIENT, CLUSTER_PEER, OPEN_JOINER}
    assert {*PLAIN, *others} == set(manual)
    assert (examples / "kv.py").read_text() == manual[TUTORIAL].code


@pytest.mark.parametrize("name", PLAIN)
def test_program_on_a_released_page_prints_what_the_page_shows(
    manual: dict[str, Program], name: str, tmp_path: Path
) -> None:
    program = manual[name]

    assert program.output
    assert program.output == run("python", program.save(tmp_path / "program.py"), cwd=tmp_path)


def test_released_joiner_without_a_secret_is_refused_and_runs_after_the_upgrade_step(
    manual: dict[str, Program], tmp_path: Path
) -> None:
    program = manual[OPEN_JOINER]
    file = program.save(tmp_path / "program.py")
    with pytest.raises(AssertionError, match="Give all hosts a secret"):
        run("python", file, cwd=tmp_path)

    file.write_text(program.code.replace(", ANY_PORT)", ', ANY_PORT, secret="5e" * 32)'))

    assert program.output == run("python", file, cwd=tmp_path)


def test_tests_on_a_released_page_pass(manual: dict[str, Program], tmp_path: Path) -> None:
    manual[PYTEST].save(tmp_path / "test_counters.py")

    assert "3 passed" in run("pytest", cwd=tmp_path)


def test_released_fastapi_application_counts(manual: dict[str, Program], tmp_path: Path) -> None:
    manual[FASTAPI].save(tmp_path / "app.py")
    with serving("app", tmp_path) as client:
        assert [1, 1] == [
            client.request(verb, "/counters/visits").json() for verb in ("POST", "GET")
        ]


async def _check_output(shown: str, program: Path, argument: str) -> None:
    """Compare what ``program`` prints with ``shown``. The model of Kubo gives content other CIDs."""
    printed = await trio.to_thread.run_sync(
        partial(run, "python", program, argument, cwd=program.parent)
    )

    assert re.sub(r"Qm\w{44}", "CID", shown) == re.sub(r"baf\w{56}", "CID", printed)


async def test_cluster_peer_on_a_released_page_uploads_and_watches(
    manual: dict[str, Program], tmp_path: Path, nursery: trio.Nursery
) -> None:
    program = manual[CLUSTER_PEER].save(tmp_path / "program.py")
    keep_on_loopback(program)
    ipfs = await on_loopback(ScriptedKubo(), nursery)

    await _check_output(manual[CLUSTER_PEER].output, program, ipfs)


async def test_client_on_a_released_page_uploads_two_copies(
    manual: dict[str, Program], tmp_path: Path, nursery: trio.Nursery
) -> None:
    program = manual[CLIENT].save(tmp_path / "program.py")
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
        await _check_output(manual[CLIENT].output, program, first.api_url)


@pytest.mark.go
@pytest.mark.timeout(120, func_only=True)
def test_programs_of_the_released_readme_pin_and_read(
    pages: Path, tmp_path: Path, ipfs_program: Path
) -> None:
    consensus, peer = map(Program, blocks(pages / "README.md"))
    keep_on_loopback(peer.save(tmp_path / "peer.py"))
    python = ("env", f"PATH={ipfs_program.parent}", sys.executable)

    printed = run(*python, consensus.save(tmp_path / "consensus.py"), cwd=tmp_path)

    assert re.fullmatch(r"12D3KooW\w+ 1\n", printed)
    assert "b'hello'\n" == run(*python, "peer.py", cwd=tmp_path)


def test_released_embed_example_pins_a_cid(examples: Path) -> None:
    out = run("python", "embed.py", cwd=examples)

    assert "QmY7Yh4UquoXHLPFo2XbhXkhBvFoPwmQUSa92pxnxjQuPU is in the pinset" in out


def test_released_example_with_three_peers_reads_the_pin_from_all(examples: Path) -> None:
    assert 3 == run("python", "embed_three_peers.py", cwd=examples).count("(hello)")


def test_released_http_example_pins_a_file(examples: Path, tmp_path: Path) -> None:
    (file := tmp_path / "hello.txt").write_text("hello")
    with made_peers(tmp_path) as [daemon]:
        daemon.start()
        daemon.wait_for("leader: ")
        out = run("python", "pin_over_http.py", file, daemon.url, cwd=examples)

    assert f"{cid_text(raw_sha256_cid(b'hello'))} hello.txt\n" == out


def test_released_store_keeps_a_value_over_a_restart(examples: Path, tmp_path: Path) -> None:
    command = ("python", examples / "kv.py", str(free_ports(1)[0]))

    assert "stored\n" == run(*command, cwd=tmp_path, stdin="set a b\n")
    assert "b\n" == run(*command, cwd=tmp_path, stdin="get a\n")


def test_released_pin_service_pins_and_unpins(examples: Path, tmp_path: Path) -> None:
    (examples / "pin_service.py").copy_into(tmp_path)
    variables = (
        f"FOUNDER=yes LISTEN={ANY_PORT} CLUSTER_SECRET={ClusterSecret.generate().reveal_hex()}"
    )
    kept, removed = (cid_text(raw_sha256_cid(content)) for content in (b"kept", b"removed"))

    with serving("pin_service", tmp_path, variables) as client:
        client.put(f"/pins/{kept}?name=kept&days=7").raise_for_status()
        client.put(f"/pins/{removed}?name=removed").raise_for_status()
        client.delete(f"/pins/{removed}").raise_for_status()

        assert {kept: "kept"} == client.get("/pins").json()


@pytest.mark.go
@pytest.mark.long
@pytest.mark.timeout(600)
def test_released_demo_heals_a_block_on_a_managed_kubo(examples: Path, tmp_path: Path) -> None:
    python = ("env", f"PATH={build_ipfs().parent}", f"TMPDIR={tmp_path}", sys.executable)

    out = run(*python, "demo", "--files", "60", cwd=examples)

    assert "pinsets are equal" in out
    assert re.search(r"healed +1 copy", out), out


async def test_released_archive_joins_and_downloads_a_car_file(
    examples: Path, tmp_path: Path, nursery: trio.Nursery
) -> None:
    (tmp_path / "archive.py").write_text((examples / "archive.py").read_text())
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
def test_released_small_cluster_pins_and_unpins_on_kubo(
    examples: Path, tmp_path: Path, kubo: Kubo
) -> None:
    program, cid = examples / "small_cluster.py", kubo.add("text")
    run("python", program, "init", "peers", f"/ip4/127.0.0.1/tcp/{free_ports(1)[0]}", cwd=tmp_path)
    url = f"http://127.0.0.1:{kubo.api_multiaddr.rpartition('/')[2]}"

    with started(f"python {program} run peers/1 {url}", tmp_path) as peer:
        for command, is_pinned in (f"pin {cid} 1", True), (f"unpin {cid}", False):
            peer.stdin.write(f"{command}\n")

            assert "done\n" == peer.stdout.readline()
            until(lambda: cid in kubo.post("pin/ls").get("Keys", {}), is_pinned.__eq__)
