"""The README's programs store their pins, and its figures are those of the page on performance.

``tests/system/test_first_contact.py`` and ``tests/packaging/check_install.py`` run its commands.
"""

from __future__ import annotations

import ast
import re
from pathlib import Path
from typing import Final

import pytest
import trio

from benchmarks.pages import MANUAL_PAGE, headline_table
from node import ClusterPeer
from pinstate import PinMode, parse_cid
from tests.examples.test_documents import PROJECT, blocks
from tests.node.embedding.peers import ANY_PORT, cid
from tests.node.fake_ipfs import PEER_IDS, FakeIPFS
from tests.system.daemons import free_ports

README: Final = PROJECT / "README.md"


async def _serve(kubo: FakeIPFS) -> str:
    """Serve the API of ``kubo`` on loopback, and return its multiaddr."""
    listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
    kubo.nursery.start_soon(trio.serve_listeners, kubo._serve, listeners)
    return f"/ip4/127.0.0.1/tcp/{listeners[0].socket.getsockname()[1]}"


async def _without_multicast(*_: object) -> None:
    await trio.sleep_forever()


@pytest.mark.slow
async def test_programs_of_the_readme_store_their_pins_on_ipfs(
    tmp_path: Path,
    nursery: trio.Nursery,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("node.member.discover", _without_multicast)
    peer_program, client_program = blocks(README)
    # Pins take some time, so a program that does not wait finds nothing stored.
    kubos = [FakeIPFS(nursery, peer_id, pin_s=0.5) for peer_id in PEER_IDS]
    ipfs, kubo_address = [await _serve(kubo) for kubo in kubos]
    (port,) = free_ports(1)
    api = f"/ip4/127.0.0.1/tcp/{port}"

    async with ClusterPeer.open("first", listen=ANY_PORT, ipfs=ipfs, api=api) as first:
        client_program = client_program.replace(":9094", f":{port}")
        await trio.to_thread.run_sync(exec, client_program, {"cid_text": cid("client")})
        assert {parse_cid(cid("client")): PinMode.RECURSIVE} == kubos[0].pinned

        names = {"address": ANY_PORT, "member": first.addresses[0], "secret": first.secret}
        names |= {"kubo_address": kubo_address, "cid_text": cid("peer")}
        code = compile(peer_program, README, "exec", flags=ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
        await eval(code, names)  # noqa: S307 - the README's own text

    assert [PinMode.RECURSIVE] * 2 == [kubo.pinned.get(parse_cid(cid("peer"))) for kubo in kubos]
    assert re.fullmatch(rf"{cid('peer')}: .+ pinned, .+ pinned\n", capsys.readouterr().out)


def test_figures_of_the_readme_are_medians_of_the_benchmarks() -> None:
    table = headline_table((PROJECT / MANUAL_PAGE).read_text())

    assert f"<!-- bench:headlines -->\n\n{table}\n\n<!-- /bench:headlines -->" in README.read_text()
    assert "not measured" not in table
