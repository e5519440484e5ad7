"""Walking through a pinned folder on the page, in a real browser."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from node.http.rest.content import ContentHandlers
from node.http.rest.pin_status import PinStatusHandlers
from node.http.rest.search import SearchHandlers
from pinstate import PinState
from pinstate.cid import cid_text
from tests.support.node.dags import MemoryBlocks
from tests.support.node.fakes import FakeClusterPins, FakeConsensus, api_config, fake_backend
from tests.support.node.searched_pins import pin_on
from tests.support.waiting import eventually
from tests.system.browser.chromium import BINARY, Browser
from tests.system.browser.fake_peer import serving

pytestmark = [
    pytest.mark.browser,
    pytest.mark.skipif(BINARY is None, reason="needs chromium"),
]

HTML = b"<!doctype html><script>localStorage.setItem('ran', 'yes')</script>"
_NAMES = (
    "[...document.querySelectorAll('#entries p > :first-child')].map((each) => each.textContent)"
)


@asynccontextmanager
async def _opened(
    browser: Browser, folder: Path, blocks: MemoryBlocks, root: bytes, name: str = "site"
) -> AsyncIterator[None]:
    """Open the only pin from the list. Downloads go to ``folder / "downloads"``."""
    consensus = FakeConsensus(PinState([pin_on(1, name).replace(cid=root)]))
    backend = replace(
        fake_backend(consensus, api_config(folder), pins=FakeClusterPins(consensus, {})),
        held_blocks=SimpleNamespace(below=lambda _root: nullcontext(blocks)),
    )
    handlers = SearchHandlers(backend), PinStatusHandlers(backend), ContentHandlers(backend)
    routes = [route for each in handlers for route in each.routes()]
    async with serving(folder, routes, basic_auth={"ann": "secret"}) as peer:
        await browser.open_window()
        await browser.devtools(
            "Browser.setDownloadBehavior", behavior="allow", downloadPath=str(folder / "downloads")
        )
        await browser.open(peer.url.replace("://", "://ann:secret@"))
        await browser.until("document.querySelector('#hits .open')")
        await _go(browser, "document.querySelector('#hits .open').click()")
        yield
        await browser.devtools("Page.navigate", url="about:blank")


async def _go(browser: Browser, action: str) -> str:
    """Run ``action``, which changes the place. Return the path and the summary."""
    await browser.evaluate(
        f"new Promise((done) => {{ addEventListener('hashchange', () => done()); {action}; }})"
    )
    await browser.until("!document.querySelector('#listed').textContent.includes('…')")
    path = await browser.evaluate(
        "[...document.querySelectorAll('#path li')].map((li) => li.textContent)"
    )
    return f"{' / '.join(path)}: {await browser.text('#listed')}"


def _click(selector: str) -> str:
    return f"document.querySelector({selector!r}).click()"


async def test_user_walks_into_a_folder_saves_a_file_and_goes_back(browser, tmp_path: Path) -> None:
    blocks, target = MemoryBlocks(), tmp_path / "downloads" / "a & b.html"
    docs = blocks.folder([(target.name.encode(), blocks.put(HTML))])
    blocks.stated[docs] = 1234
    entries = [(b"a", blocks.put(b"12345")), (b"docs #1?", docs), (b"up", blocks.symlink(b"../x"))]
    async with _opened(browser, tmp_path, blocks, blocks.folder(entries)):
        top = await browser.text("#entries")
        assert "docs #1? folder, about 1.2 kB Download tar a 5 B Download up → ../x link" == top

        assert "Pins / site / docs #1?: 1 entry" == await _go(browser, _click("#entries .name"))
        await browser.evaluate(_click("#entries li > a"))
        await eventually(target.exists, within_s=60)
        assert HTML == target.read_bytes()
        assert await browser.evaluate("localStorage.getItem('ran')") is None

        assert "Pins / site: 3 entries" == await _go(browser, _click("#path li + li a"))
        assert "Pins / site / docs #1?: 1 entry" == await _go(browser, "history.back()")
        await _go(browser, _click("#path a"))
        assert "Newest pins" in (shown := await browser.text("main"))
        assert "Content of a pin" not in shown


async def test_large_folder_comes_in_pages_and_finds_an_entry_by_name(browser, tmp_path) -> None:
    blocks, names = MemoryBlocks(), [f"file {number}" for number in range(250)]
    root = blocks.trie((name.encode(), blocks.put(name.encode())) for name in names)
    async with _opened(browser, tmp_path, blocks, root):
        summaries, shown = [await browser.text("#listed")], await browser.evaluate(_NAMES)
        for _ in range(2):
            summaries.append((await _go(browser, _click("#folder-next"))).partition(": ")[2])
            shown += await browser.evaluate(_NAMES)
        is_last = await browser.evaluate("document.querySelector('#folder-next').disabled")
        await browser.evaluate("document.querySelector('[name=entry]').value = 'file 77'")
        await _go(browser, _click("#look-up button"))
        found = await browser.text("#entries")

    more = ["Entries 1 to 100; more follow.", "Entries 101 to 200; more follow."]
    assert ([*more, "Entries 201 to 250 of 250."], True) == (summaries, is_last)
    assert (sorted(names), "file 77 7 B Download") == (sorted(shown), found)


async def test_odd_names_stay_text_and_lead_to_their_own_entries(browser, tmp_path: Path) -> None:
    blocks, odd = MemoryBlocks(), "<img src=x>\u202e\u200f" + "long" * 50
    root = blocks.folder([(b"..", blocks.folder([])), (b"", blocks.put(b"x"))])
    names = [odd.encode(), b"%41/\xff\xc3\xa9\xa9 \xf0\x9f\x98\x80\n", b"%2e%2e", b"\\"]
    for name in reversed(names):
        root = blocks.folder([(name, root)])
    async with _opened(browser, tmp_path, blocks, root, odd):
        await browser.resize(360, 640)
        for _ in names:
            path = await _go(browser, _click("#entries .name"))
        facts = await browser.evaluate(
            "[document.querySelectorAll('#entries a, img').length, document.documentElement.scrollWidth]"
        )

    text = r"<img src=x>\u202e\u200f" + "long" * 50
    assert rf"Pins / {text} / {text} / %41/\udcffé\udca9 😀\u000a / %2e%2e / \: 2 entries" == path
    assert [0, 360] == facts


async def test_address_that_leads_nowhere_shows_why_or_the_pins(browser, tmp_path: Path) -> None:
    blocks = MemoryBlocks()
    root = blocks.folder([])
    async with _opened(browser, tmp_path, blocks, root):
        assert "The folder is empty." == await browser.text("#listed")
        missing = await _go(browser, f"location.hash = '/{cid_text(root)}/absent'")
        await _go(browser, f"location.hash = '/{cid_text(root)}/%2E./%2E./raft/snapshot'")

        assert "This cannot be opened: " in missing
        assert await browser.evaluate("document.querySelector('#folder').hidden")


async def test_good_file_is_found_although_a_lost_block_fails_its_page(browser, tmp_path) -> None:
    blocks = MemoryBlocks()
    root = blocks.folder([(b"good", blocks.put(b"12345")), (b"lost", lost := blocks.put(b"x"))])
    del blocks.data[lost]
    async with _opened(browser, tmp_path, blocks, root):
        assert "no holder has the block" in await browser.text("#listed")
        assert await browser.evaluate("document.querySelector('[name=entry]').checkVisibility()")

        await browser.evaluate("document.querySelector('[name=entry]').value = 'goo'")
        await browser.evaluate(_click("#look-up button"))
        await browser.until("document.querySelector('#listed').textContent.includes('goo')")
        await browser.evaluate("document.querySelector('[name=entry]').value += 'd'")
        await _go(browser, _click("#look-up button"))

        assert "good 5 B Download" == await browser.text("#entries")
