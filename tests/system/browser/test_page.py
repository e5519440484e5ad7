"""The web page in a real browser, with the answers of a fake peer."""

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from tests.system.browser.chromium import BINARY, Browser
from tests.system.browser.fake_peer import (
    DEGRADED,
    FAKE_CLOCK,
    HEALTHY,
    NO_QUORUM,
    FakePeer,
    member,
    sample,
    serving,
    space,
)

pytestmark = [
    pytest.mark.browser,
    pytest.mark.skipif(BINARY is None, reason="needs chromium"),
]


@asynccontextmanager
async def _page(
    browser: Browser,
    folder: Path,
    samples: Sequence[dict] = (),
    script: str = "",
    **overview: object,
) -> AsyncIterator[FakePeer]:
    """Open the page of a peer whose overview has these fields. ``script`` runs first."""
    async with serving(folder) as peer, browser.private_window():
        peer.overview |= overview
        peer.samples += samples
        await browser.devtools("Page.addScriptToEvaluateOnNewDocument", source=FAKE_CLOCK + script)
        await browser.open(peer.url)
        await _state(browser, "live")
        yield peer


async def _state(browser: Browser, state: str) -> None:
    await browser.until(f"document.body.dataset.state === '{state}'")


async def test_page_shows_the_overview(browser: Browser, tmp_path: Path) -> None:
    async with _page(browser, tmp_path):
        shown = await browser.text("main")

    for text in (
        "The cluster works normally.",
        "Yes every pin has all its copies; counted 3 s ago all copies 1,284",
        "node-2 since ",
        "elected because node-3 did not respond for 1.2 s",
        "1 voter may fail Working voters: 3 of 3. Writes need 2.",
        "node-1 voter, this peer responds none ok ok",
        "photos-2026.tar 4,210 blocks",
        "warning: no content is pinned at the moment: connection refused",
    ):
        assert text in shown


async def test_page_warns_of_single_copies_and_of_copies_in_one_group(
    browser: Browser, tmp_path: Path
) -> None:
    single = {"survives_members": 0, "survival": "losing one member can lose content"}
    crowded = {"survives_members": 1, "survives_group": False, "groups": 2}
    async with _page(browser, tmp_path, copies=HEALTHY["copies"] | single) as peer:
        answer, shown = await browser.text("#copies .big.warning"), await browser.text("#copies")
        peer.overview |= {"copies": HEALTHY["copies"] | crowded}
        await browser.until(
            "document.querySelector('#copies .big.warning')?.innerText === 'Only in one group'"
        )

    assert answer == "Only one copy"
    assert single["survival"] in shown


async def test_page_shows_versions_a_low_disk_and_a_pinset_that_differs(
    browser: Browser, tmp_path: Path
) -> None:
    members = [
        member(1, is_self=True, is_disk_low=True, version="0.4.0", pinset={"verdict": "differs"}),
        member(2, role="leader", implementation="go", version="1.1.6", pinset=None),
    ]
    async with _page(browser, tmp_path, members=members):
        headline, table = await browser.text("#headline .error"), await browser.text("#members")

    assert headline == "The pinsets of the members differ."
    assert "node-1 voter, this peer responds none low ok differs 0.4.0" in table
    assert "node-2 leader responds none ok ok not compared Go 1.1.6" in table


async def test_page_marks_the_members_that_are_not_ready(browser: Browser, tmp_path: Path) -> None:
    members = [
        member(1, is_self=True, not_ready="loading", lag_entries=None),
        member(2, role="leader", not_ready=None),
        member(3, not_ready="no-contact", lag_entries=None),
    ]
    async with _page(browser, tmp_path, members=members):
        table = await browser.text("#members")

    for row in (
        "node-1 voter, this peer loading",
        "node-2 leader responds",
        "node-3 voter no contact",
    ):
        assert row in table


async def _lines(browser: Browser, series: str) -> list[str]:
    """Return the paths of a series. A chart is 300 wide and 100 high, with the origin at its top left."""
    return await browser.evaluate(
        f"[...document.querySelectorAll('.line.{series}')].map((line) => line.getAttribute('d'))"
    )


async def test_charts_open_with_the_history_and_its_gaps_despite_a_wrong_clock(
    browser: Browser, tmp_path: Path
) -> None:
    samples = [sample(300, 10), sample(295, 5), sample(100, 0), sample(95, 2)]
    samples += [sample(90, None), sample(85, 4), sample(80, 4)]
    one_day_ahead = """
        const RealDate = Date;
        Date = class extends RealDate {
            constructor(time = Date.now()) { super(time); }
            static now() { return RealDate.now() + 86_400_000; }
        };"""
    async with _page(browser, tmp_path, samples, one_day_ahead):
        lines = await _lines(browser, "commits")
        current = await browser.text("#commits .value")

    assert lines == [
        "M0.00 0.00L5.00 50.00",
        "M200.00 100.00L205.00 80.00",
        "M215.00 60.00L220.00 60.00",
    ]
    assert current == "\N{EN DASH}"  # The latest sample is 80 s old.


async def test_page_of_a_follower_adds_the_leaders_latency_and_forgets_it_after_a_restart(
    browser: Browser, tmp_path: Path
) -> None:
    async with _page(browser, tmp_path, [sample(10, 1), sample(5, 1)]) as peer:
        peer.samples.append(sample(0, 7))
        await browser.until("document.querySelector('#commits .value').innerText === '7'")
        watched = await _lines(browser, "commit")
        peer.samples = []
        await browser.until("!document.querySelector('#commits .line')")
        restarted = await _lines(browser, "commit")

    # 4.2 ms of 6 ms, since the page was opened.
    assert (["M295.00 30.00L300.00 30.00"], []) == (watched, restarted)


async def test_page_shows_missing_copies_and_a_full_member_that_is_drained(
    browser: Browser, tmp_path: Path
) -> None:
    async with _page(browser, tmp_path, **DEGRADED):
        shown = await browser.text("main")

    assert "At risk 2 pins have too few copies" in shown
    assert "node-1 voter, draining, this peer responds none ok full" in shown


async def test_page_tells_certain_copies_only_while_it_is_live_and_shows_the_checks(
    browser: Browser, tmp_path: Path
) -> None:
    reason = "2 copies of every pin are certain; node-3 does not respond"
    copies = HEALTHY["copies"] | {"verdict": "unknown", "reason": reason, "certain_copies": 2}
    checks = {"damaged": 0, "healed": 3, "scrub_interval_s": 2_592_000, "oldest_check_age_s": 7200}
    off = checks | {"damaged": 1, "scrub_interval_s": 0, "oldest_check_age_s": None}
    members = [member(1, is_self=True, checks=checks), member(2, checks=off), member(3)]
    notes = ["the scrub is off on <b>node-2"]
    async with _page(browser, tmp_path, copies=copies, members=members, notes=notes) as peer:
        shown = await browser.text("main")
        about_members = await browser.text("[aria-labelledby=members-title]")
        peer.stop.set()
        await _state(browser, "stale")
        outdated = await browser.text("#copies")

    assert f"At least 2 copies {reason}" in shown
    assert "node-1 0 3 every 30 days 2 h ago node-2 1 3 off \N{EN DASH} " in shown
    assert about_members.endswith("Note: the scrub is off on <b>node-2")
    assert outdated.startswith("Unknown this page is not up to date")


async def test_page_follows_the_cluster_into_the_loss_of_its_quorum(
    browser: Browser, tmp_path: Path
) -> None:
    async with _page(browser, tmp_path) as peer:
        peer.overview |= NO_QUORUM
        await browser.until("document.title.startsWith('✕')")
        verdict = await browser.text("#verdict")
        members = await browser.text("#members")

    assert verdict.startswith("The cluster has no quorum and accepts no writes. node-2 and node-3")
    assert "node-3 voter no response" in members
    assert "no response for 31 s: no route to host" in members


async def test_page_shows_the_first_refusal_of_a_starting_peer_at_once(
    browser: Browser, tmp_path: Path
) -> None:
    async with serving(tmp_path) as peer, browser.private_window():
        peer.failure = "this peer is not ready"
        await browser.devtools(
            "Page.addScriptToEvaluateOnNewDocument", source="performance.now = () => 0;"
        )
        await browser.open(peer.url)
        await _state(browser, "stale")

        assert "this peer is not ready" in await browser.text("#stale")


async def test_page_says_that_its_data_is_old_until_the_peer_answers_again(
    browser: Browser, tmp_path: Path
) -> None:
    async with _page(browser, tmp_path) as peer:
        peer.failure = "too many requests at once"
        await _state(browser, "stale")
        refused = await browser.text("#stale")
        peer.failure = ""
        await _state(browser, "live")
        peer.stop.set()
        await _state(browser, "stale")
        gone = await browser.text("#stale")
        copies = await browser.text("#copies")

    assert copies.startswith("Unknown this page is not up to date")
    assert refused.startswith("node-1 cannot answer: too many requests at once. Everything below")
    assert gone.startswith("node-1 does not respond. Everything below is from ")


async def test_page_fits_a_phone_and_shows_names_as_text(browser: Browser, tmp_path: Path) -> None:
    name = "<img src=x>" + "long" * 50
    members = [member(1, name=name, lag_entries=123_456, lag_s=75.0, problem=name)]
    pins = {"total": 1, "queued": 0, "failed": 1, "error": name}
    pins["pinning"] = [{"cid": "b" * 100, "name": name, "blocks": None}]
    async with _page(browser, tmp_path, members=members, pins=pins, problems=[name]):
        await browser.resize(360, 640)
        width = await browser.evaluate("document.documentElement.scrollWidth")
        images = await browser.evaluate("document.images.length")

    assert (360, 0) == (width, images)


async def test_no_name_of_a_peer_or_a_pin_reorders_the_page(
    browser: Browser, tmp_path: Path
) -> None:
    name = "a\u202e\u200f\u061c\u2067b"
    checks = {"damaged": 0, "healed": 0, "scrub_interval_s": 0, "oldest_check_age_s": None}
    overview = {
        "peername": name,
        "leader": HEALTHY["leader"] | {"name": name, "reason": name},
        "members": [member(1, name=name, is_self=True, problem=name, checks=checks)],
        "pins": HEALTHY["pins"]
        | {"error": name, "pinning": [{"cid": "b", "name": name, "blocks": 1}]},
        "events": [HEALTHY["events"][0] | {"text": name}],
    }
    async with _page(browser, tmp_path, **overview):
        html = await browser.evaluate("document.documentElement.outerHTML")

    assert (set(), True) == (set(html) & set(name[1:-1]), r"a\u202e\u200f\u061c\u2067b" in html)


_BARS = """[...document.querySelectorAll('#usage .bar')].map((bar) => Object.fromEntries(
  [...bar.children].map((part) => [part.classList[0], Math.round(100 * part.getBBox().width / bar.clientWidth)])))"""


async def test_page_draws_a_bar_for_each_member_and_says_its_numbers(
    browser: Browser, tmp_path: Path
) -> None:
    members = [
        space(1, 100, 70, 50, is_self=True, name="<img src=x>\u202e" + "long" * 50),
        space(2, 200, 50, None, implementation="go"),
        space(3, 100, 200, 300),
        member(4, is_reachable=False),
    ]
    async with _page(browser, tmp_path, members=members) as peer:
        await browser.until("document.querySelector('#usage .bar')")
        bars, shown = await browser.evaluate(_BARS), await browser.text("#usage")
        await browser.resize(360, 640)
        width = await browser.evaluate("document.documentElement.scrollWidth")
        peer.overview |= {"members": [space(1, 100, 10, 10, is_self=True)]}
        await browser.until("document.querySelectorAll('#usage .bar').length === 1")

    split, whole = {"pinned": 50, "other": 20, "free": 30}, {"used": 25, "free": 75}
    assert ([split, whole, {"pinned": 100}, {}], 360) == (bars, width)
    for text in (
        r"<img src=x>\u202elong",
        "pinned 50.0 MB other 20.0 MB free 30.0 MB limit 100.0 MB",
        "node-2 used 50.0 MB free 150.0 MB limit 200.0 MB",
        "node-4 pinned unknown other unknown free unknown limit unknown",
        "node-3 pinned 200.0 MB",
        "Total pinned at least 250.0 MB",
        "node-2: Go peers tell no sizes of pins.",
    ):
        assert text in shown


async def test_updates_can_be_paused_with_the_keyboard(browser: Browser, tmp_path: Path) -> None:
    async with _page(browser, tmp_path):
        await browser.press("Tab")
        await browser.press("Space")
        await _state(browser, "paused")
        await browser.press("Space")
        await _state(browser, "live")


async def test_browser_sends_the_password_of_its_login_with_every_request(
    browser: Browser, tmp_path: Path
) -> None:
    async with serving(tmp_path, basic_auth={"ann": "secret"}) as peer, browser.private_window():
        await browser.open(peer.url.replace("://", "://ann:secret@"))
        await _state(browser, "live")


async def test_page_names_a_relayed_pair_and_counts_its_relay(
    browser: Browser, tmp_path: Path
) -> None:
    note = "node-1 and node-3 reach each other only through node-2"
    relayed = [{"members": [member(1)["id"], member(3)["id"]], "relay": member(2)["id"]}]
    async with _page(browser, tmp_path, may_fail=0, relayed=relayed, notes=[note]):
        shown = await browser.text("main")

    for text in ("one more voter or relay fails", "No member may fail", "Relayed: 1 pair", note):
        assert text in shown
