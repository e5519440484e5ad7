"""Two real daemons whose every read of the pinset's database takes 50 ms (needs strace)."""

import shutil
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest

from benchmarks.fake_ipfs import fake_ipfs
from benchmarks.prepared_pinset import PreparedPinset
from tests.support.processes.daemons import Daemon, made_peers, writing

pytestmark = [
    pytest.mark.timeout(180),
    pytest.mark.skipif(shutil.which("strace") is None, reason="needs strace (a Debian package)"),
]

PINS = 600
WITH_A_KNOWN_FILE = """
from node.pinset import loading
from node.cli.main import main
loading.token_hex = lambda _: "pins"
main()
"""


def start_slowly(daemon: Daemon) -> None:
    daemon.program = (
        *("strace", "--daemonize=grandchild", "--seccomp-bpf", "-f", "-qq", "-o", "/dev/null"),
        *("-P", str(daemon.folder / "raft/pinset/pins.sqlite"), "-e", "trace=pread64"),
        *("-e", "inject=pread64:delay_enter=50ms", daemon.program[0], "-c", WITH_A_KNOWN_FILE),
    )
    daemon.start()


@pytest.mark.long
def test_listings_searches_and_counts_cause_no_election(tmp_path: Path) -> None:
    pinset = PreparedPinset.cached(PINS, tmp_path / "prepared")
    with ExitStack() as stack:
        ipfs = tuple(stack.enter_context(fake_ipfs(pinset)) for _ in range(2))
        daemons = stack.enter_context(made_peers(tmp_path, 2, ipfs=ipfs))
        pinset.store(daemons, is_go=False)
        for daemon in daemons:
            start_slowly(daemon)
        before = [daemon.wait_until(lambda status: status["leader"]) for daemon in daemons]
        [leader] = [daemon for daemon in daemons if daemon.peer_id == before[0]["leader"]]

        def get(url: str) -> str:
            with leader.http() as http:
                return http.get(url).raise_for_status().text

        urls = (
            "/allocations",
            "/pins",
            "/raft/search?name-prefix=photo&limit=1000",
            f"http://127.0.0.1:{leader.pinning_port}/pins?name=hoto&match=partial",
            "/raft/status?digest=true",
        )
        with writing(leader) as written, ThreadPoolExecutor(len(urls)) as clients:
            *listings, counted, _ = clients.map(get, urls)
            assert written

        assert [listing.count('"photo-') for listing in listings] == [PINS] * 3
        assert f'"count":{PINS},' in counted
        assert [daemon.status()["term"] for daemon in daemons] == [before[0]["term"]] * 2
