"""A user with a password downloads a file from the page of a real peer."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio

from node import ClusterPeer
from pinstate.cid import cid_text, raw_sha256_cid
from tests.browser.chromium import BINARY, chromium
from tests.node.embedding.peers import SETTINGS
from tests.node.fake_ipfs import FakeIPFS
from tests.system.daemons import free_ports

pytestmark = [
    pytest.mark.browser,
    pytest.mark.slow,
    pytest.mark.skipif(BINARY is None, reason="needs chromium"),
]

HTML = b"<!doctype html><script>localStorage.setItem('ran', 'yes')</script>"
LOOPBACK = "/ip4/127.0.0.1/tcp"


async def test_html_file_is_downloaded_and_its_script_does_not_run(
    tmp_path: Path, nursery: trio.Nursery
) -> None:
    kubo, cid, [port] = FakeIPFS(nursery), raw_sha256_cid(HTML), free_ports(1)
    kubo.data[cid] = HTML
    listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
    await nursery.start(trio.serve_listeners, kubo._serve, listeners)
    users = {"ann": "secret"}
    opening = ClusterPeer.open(
        tmp_path / "peer",
        listen=f"{LOOPBACK}/0",
        api=f"{LOOPBACK}/{port}",
        ipfs=f"{LOOPBACK}/{listeners[0].socket.getsockname()[1]}",
        settings=SETTINGS | {"api.restapi.basic_auth_credentials": users},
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

        await browser.evaluate("document.querySelector('#hits a').click()")

        has_run = False
        with trio.fail_after(60):
            while not target.exists() and not has_run:
                await trio.sleep(0.1)
                has_run = await browser.evaluate("localStorage.getItem('ran') !== null")
        size_bytes = (await peer.status(cid_text(cid))).size_bytes

    assert not has_run
    assert (target.read_bytes(), size_bytes) == (HTML, len(HTML))
