"""Downloads from the page, in a real browser."""

import tarfile
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio

from node import ClusterPeer
from node.http.rest.content import ContentHandlers
from node.http.rest.pin_status import PinStatusHandlers
from node.http.rest.search import SearchHandlers
from pinstate import PinState
from pinstate.cid import cid_text, raw_sha256_cid
from tests.support.kubo.scripted import ScriptedKubo
from tests.support.kubo.server import on_loopback
from tests.support.node.dags import MemoryBlocks
from tests.support.node.embedded_peers import SETTINGS
from tests.support.node.fakes import FakeClusterPins, FakeConsensus, api_config, fake_backend
from tests.support.node.searched_pins import pin_on
from tests.support.processes.daemons import free_ports
from tests.support.waiting import eventually
from tests.system.browser.chromium import BINARY, chromium
from tests.system.browser.fake_peer import serving

pytestmark = [
    pytest.mark.browser,
    pytest.mark.skipif(BINARY is None, reason="needs chromium"),
]

HTML = b"<!doctype html><script>localStorage.setItem('ran', 'yes')</script>"
LOOPBACK = "/ip4/127.0.0.1/tcp"


async def test_html_file_is_downloaded_and_its_script_does_not_run(
    tmp_path: Path, nursery: trio.Nursery
) -> None:
    kubo, cid, [port] = ScriptedKubo(), raw_sha256_cid(HTML), free_ports(1)
    kubo.add_blocks({cid: HTML})
    users = {"ann": {"password": "secret", "role": "read"}}
    opening = ClusterPeer.open(
        tmp_path / "peer",
        listen=f"{LOOPBACK}/0",
        api=f"{LOOPBACK}/{port}",
        ipfs=await on_loopback(kubo, nursery),
        settings=SETTINGS | {"consensus.raft_node.api_users": users},
    )
    target = tmp_path / "downloads" / "a & b.html"
    async with opening as peer, chromium() as browser:
        await peer.pin(cid_text(cid), name=f"site/{target.name}", wait=True)
        await browser.devtools(
            "Browser.setDownloadBehavior", behavior="allow", downloadPath=str(target.parent)
        )
        await browser.open(f"http://ann:secret@127.0.0.1:{port}/")
        await browser.until(
            f"document.querySelector('#hits .content')?.innerText.includes('{len(HTML)} B')"
        )

        await browser.evaluate("document.querySelector('#hits .download').click()")

        has_run = False
        with trio.fail_after(60):
            while not target.exists() and not has_run:
                await trio.sleep(0.1)
                has_run = await browser.evaluate("localStorage.getItem('ran') !== null")
        size_bytes = (await peer.status(cid_text(cid))).size_bytes

    assert not has_run
    assert (target.read_bytes(), size_bytes) == (HTML, len(HTML))


async def test_folder_is_downloaded_as_tar_if_no_holder_tells_its_kind(tmp_path: Path) -> None:
    blocks, target = MemoryBlocks(), tmp_path / "downloads" / "site.tar"
    root = blocks.folder([(b"index.html", blocks.put(HTML))])
    consensus = FakeConsensus(PinState([pin_on(1, "site").replace(cid=root)]))
    backend = replace(
        fake_backend(consensus, api_config(tmp_path), pins=FakeClusterPins(consensus, {})),
        held_blocks=SimpleNamespace(below=lambda _root: nullcontext(blocks)),
    )
    handlers = SearchHandlers(backend), PinStatusHandlers(backend), ContentHandlers(backend)
    routes = [route for each in handlers for route in each.routes()]
    async with serving(tmp_path, routes) as peer, chromium() as browser:
        await browser.devtools(
            "Browser.setDownloadBehavior", behavior="allow", downloadPath=str(target.parent)
        )
        await browser.open(peer.url)
        await browser.until("document.querySelector('#hits .download')")
        assert await browser.text("#hits .content") == "size unknown Open Download"

        await browser.evaluate("document.querySelector('#hits .download').click()")

        await eventually(target.exists, within_s=60)

    with tarfile.open(target) as archive:
        assert archive.getnames() == [cid_text(root), f"{cid_text(root)}/index.html"]
