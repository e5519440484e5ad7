"""Kubo is taken from the PATH or installed, with a stand-in for py-rattler."""

import hashlib
import os
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest
import trio

from node import ClusterPeer
from node.errors import NodeError
from node.kubo.repository import set_up
from tests.support.kubo.stand_in import config_of, is_running, write_ipfs
from tests.support.rattler_stand_in import BUILDS
from tests.support.waiting import until

pytestmark = pytest.mark.slow

MAIN = """
import runpy, node.kubo.program, tests.support.rattler_stand_in as stand_in
node.kubo.program.BUILDS = stand_in.BUILDS
runpy.run_module("node", run_name="__main__")
"""
INIT = (sys.executable, "-c", MAIN, "init", "--ipfs", "managed", "-c")


def calls(tools):
    return [int(pid) for pid in (tools / "calls").read_text().split()]


def names(folder):
    return sorted(path.name for path in folder.iterdir())


def test_recent_ipfs_on_the_path_needs_no_download(tmp_path, tools):
    program = write_ipfs(tools, version="0.39.0")

    assert program == set_up(config_of(tmp_path / "peer"), pytest.fail)
    assert [] == calls(tools)


@pytest.mark.parametrize("version", ["0.38.2", "unknown"])
def test_kubo_is_installed_once_and_moves_with_the_folder(tmp_path, tools, version):
    write_ipfs(tools, version=version)
    told = []
    with ThreadPoolExecutor() as threads:
        runs = [threads.submit(set_up, config_of(tmp_path / "a"), told.append) for _ in range(2)]
    (tmp_path / "a").rename(tmp_path / "b")

    assert [tmp_path / "a/kubo/ipfs"] * 2 == [run.result() for run in runs]
    assert tmp_path / "b/kubo/ipfs" == set_up(config_of(tmp_path / "b"), told.append)
    assert 1 == len(calls(tools)) == len(told)
    assert ["ipfs", "repo"] == names(tmp_path / "b/kubo")


def test_init_without_a_network_names_the_remedy_and_leaves_nothing(tmp_path, tools):
    (tools / "fail").touch()
    ran = subprocess.run([*INIT, tmp_path / "new/peer"], capture_output=True, text=True)

    assert 1 == ran.returncode
    for text in ("installing Kubo 0.40.1", "or put Kubo 0.39 or later on the PATH", "no route to"):
        assert text in ran.stderr
    assert ["tools"] == names(tmp_path)


def test_download_asks_for_one_build_by_its_hash(tmp_path, tools):
    set_up(config_of(tmp_path / "peer"), str)

    assert f"kubo==0.40.1[build=stand_in_0,sha256={'ab' * 32}]" == (tools / "specs").read_text()


def test_download_with_another_hash_is_neither_run_nor_installed(tmp_path, tools):
    (tools / "package").write_text(f"#!/bin/sh\n: > {tmp_path}/ran\necho ipfs version 0.40.1\n")

    with pytest.raises(NodeError, match="wrong SHA-256"):
        set_up(config_of(tmp_path / "peer"), str)
    assert ["peer", "tools"] == names(tmp_path)
    assert [] == names(tmp_path / "peer")


def test_platform_without_a_tested_build_needs_its_own_kubo(tmp_path, tools, monkeypatch):
    monkeypatch.setattr("platform.machine", lambda: "vax")
    config = config_of(tmp_path / "peer")

    with pytest.raises(NodeError, match=r"no download of Kubo for \w+ vax; put Kubo"):
        set_up(config, pytest.fail)
    assert [] == calls(tools) == names(tmp_path / "peer")
    assert write_ipfs(tools) == set_up(config, pytest.fail)


def test_kubo_that_an_earlier_release_installed_stays_in_use(tmp_path, tools, monkeypatch):
    monkeypatch.setattr("node.kubo.program.BUILDS", {})
    config = config_of(tmp_path / "peer")

    assert write_ipfs(config.folder.kubo) == set_up(config, pytest.fail)


@pytest.mark.parametrize(
    ("failure", "named"),
    [
        ("ModuleNotFoundError(\"No module named 'rattler'\")", "No module named 'rattler'"),
        ("Exception('failed to link: No space left on device (os error 28)')", "Make room for"),
        ("OSError(28, 'No space left on device')", "Make room for"),
    ],
)
def test_local_failure_of_a_download_is_not_blamed_on_the_network(tmp_path, tools, failure, named):
    (tools / "rattler.py").write_text(f"raise {failure}")

    with pytest.raises(NodeError, match=named) as raised:
        set_up(config_of(tmp_path / "peer"), str)
    assert "Check the network" not in str(raised.value)


@pytest.mark.parametrize(
    ("text", "named"),
    [
        # A missing interpreter and a missing loader of glibc give the same error.
        ("#!/nonexistent/loader\n", "cannot run on this system, which lacks the program's loader"),
        ("a program for another processor", "cannot run: Exec format error"),
        ("#!/bin/sh\necho GLIBC_2.34 not found >&2; exit 1", "GLIBC_2.34 not found"),
    ],
)
def test_download_that_cannot_run_names_the_cause(tmp_path, tools, monkeypatch, text, named):
    (tools / "package").write_text(text)
    [(system, package)] = BUILDS.items()
    package = replace(package, program_sha256=hashlib.sha256(text.encode()).hexdigest())
    monkeypatch.setattr("node.kubo.program.BUILDS", {system: package})

    with pytest.raises(NodeError, match=f"^the downloaded Kubo .*{named}.*own packages"):
        set_up(config_of(tmp_path / "peer"), str)
    assert [] == names(tmp_path / "peer")


def test_failed_download_tells_why_the_present_programs_are_not_used(tmp_path, tools):
    config = config_of(tmp_path / "peer")
    old, installed = write_ipfs(tools, version="0.38.2"), write_ipfs(config.folder.kubo)
    installed.chmod(0o644)
    (tools / "fail").touch()

    with pytest.raises(NodeError) as raised:
        set_up(config, str)
    assert str(raised.value).startswith(
        f"{old} is Kubo 0.38, which is too old; {installed} cannot run: Permission denied; "
        "cannot download Kubo from conda-forge. Check the network"
    )
    assert installed.exists()


def test_killed_init_ends_its_download_and_can_be_repeated(tmp_path, tools):
    (tools / "hold").touch()
    with subprocess.Popen([*INIT, tmp_path / "peer"]) as init:
        try:
            [installer] = until(lambda: calls(tools))
        finally:
            os.kill(init.pid, signal.SIGKILL)
    try:
        until(lambda: not is_running(installer))
    finally:
        (tools / "hold").unlink()

    subprocess.run([*INIT, tmp_path / "peer"], check=True)
    assert ["ipfs", "repo"] == names(tmp_path / "peer/kubo")


def test_download_that_hangs_ends_at_its_time_limit(tmp_path, tools, monkeypatch):
    (tools / "hold").touch()
    monkeypatch.setattr("node.kubo.builds.INSTALL_S", 1)

    with pytest.raises(NodeError, match="within 1 s"):
        set_up(config_of(tmp_path / "peer"), str)
    assert [] == names(tmp_path / "peer")


async def test_cancelled_open_ends_its_download_and_leaves_nothing(tmp_path, tools, caplog):
    async def open_peer():
        async with ClusterPeer.open(tmp_path / "peer", ipfs="managed"):
            pytest.fail("the download never ends")

    (tools / "hold").touch()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(open_peer)
        [installer] = await trio.to_thread.run_sync(until, lambda: calls(tools))
        nursery.cancel_scope.cancel()

    assert not is_running(installer)
    assert ["tools"] == names(tmp_path)
    assert "installing Kubo" in caplog.text
