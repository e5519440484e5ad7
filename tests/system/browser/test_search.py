"""The search box in a real browser, with the routes of the daemon."""

from pathlib import Path

import pytest

from keys.peer_id import PeerID
from node.api.pin_merging import merged
from node.http.rest.pin_status import PinStatusHandlers
from node.http.rest.search import SearchHandlers
from node.tracker.interface import PinInfo, TrackerStatus
from pinstate import Pin, PinState
from tests.support.node.fakes import B, FakeClusterPins, FakeConsensus, api_config, fake_backend
from tests.support.node.searched_pins import PINS, pin_on
from tests.system.browser.chromium import BINARY, Browser, chromium
from tests.system.browser.fake_peer import serving

pytestmark = [
    pytest.mark.browser,
    pytest.mark.skipif(BINARY is None, reason="needs chromium"),
]


async def _click(browser: Browser, button: str) -> str:
    """Return the summary and the hits, once the statuses have arrived."""
    await browser.evaluate(f"document.querySelector({button!r}).click()")
    await browser.until("!document.querySelector('#search').parentNode.innerText.includes('…')")
    return f"{await browser.text('#found')} {await browser.text('#hits')}".strip()


async def _search(browser: Browser, **fields: str) -> str:
    await _click(browser, "[type=reset]")
    for name, value in fields.items():
        await browser.evaluate(f"document.querySelector('[name={name}]').value = {value!r}")
    return await _click(browser, "[type=submit]")


async def test_search_box_finds_pins_shows_holders_and_pages(tmp_path: Path) -> None:
    consensus = FakeConsensus(PinState([*PINS, *(pin_on(9, f"log {n:02}") for n in range(25))]))
    failed = PinInfo(cid=b"", status=TrackerStatus.PIN_ERROR, since=0, peer=PeerID.parse(B))
    pins = FakeClusterPins(consensus, {B: failed})
    backend = fake_backend(consensus, api_config(tmp_path), pins=pins)
    routes = [*SearchHandlers(backend).routes(), *PinStatusHandlers(backend).routes()]
    async with serving(tmp_path, routes) as peer, chromium() as browser:
        await browser.open(peer.url)
        await browser.until("document.body?.dataset.state === 'live'")
        await browser.until("document.querySelectorAll('#hits .download').length === 5")
        assert await browser.text("#found") == "Newest pins"

        assert await _search(browser, q=f" {PINS[1].cid_text} ") == (
            f"1 pin matches. Photos/a 2026-01-02 00:00:00 UTC {PINS[1].cid_text} owner=ann "
            "node-a pinned node-b pin error size unknown Open Download"
        )
        odd = await _search(browser, q="<IMG")
        assert r"<img src=x onerror=alert(1)>\u001b[2J\u009b\u000a写真&a=%\u202e" in odd
        assert await browser.evaluate("document.querySelectorAll('img').length") == 0
        found = await _search(browser, holder="node-a", metadata="owner=ann", since="2026-01-02")
        assert found.startswith("1 pin matches. Photos/a")
        assert await _search(browser, q="nothing") == "No pin matches."
        assert "The search failed: the holder 'x' is" in await _search(browser, holder="x")

        first = await _search(browser, q="log")
        assert first.startswith("Pins 1 to 20; more match. log 00")
        assert (await _click(browser, "#next")).startswith("Pins 21 to 25 of 25. log 20")
        assert await _click(browser, "#previous") == first


async def test_search_box_finds_a_pin_by_each_name_with_its_date_and_expiry(tmp_path: Path) -> None:
    monthly = Pin.of(PINS[0].cid, name="<b>monthly", timestamp=10**18)
    daily = Pin.of(monthly.cid, name="daily", expire_at=4 * 10**18, timestamp=15 * 10**17)
    consensus = FakeConsensus(PinState([merged(daily, monthly, daily.timestamp, 0)]))
    backend = fake_backend(consensus, api_config(tmp_path))
    routes = [*SearchHandlers(backend).routes(), *PinStatusHandlers(backend).routes()]
    async with serving(tmp_path, routes) as peer, chromium() as browser:
        await browser.open(peer.url)
        await browser.until("document.querySelectorAll('#hits .download').length === 1")

        assert (await _search(browser, q="<b>")).startswith(
            f"1 pin matches. <b>monthly 2001-09-09 01:46:40 UTC {daily.cid_text} "
            "Also kept as “daily” node-a"
        )
        assert (await _search(browser, q="daily")).startswith(
            "1 pin matches. daily 2017-07-14 02:40:00 UTC, expires 2096-10-02 07:06:40 UTC "
            f"{daily.cid_text} Also kept as “<b>monthly” node-a"
        )
