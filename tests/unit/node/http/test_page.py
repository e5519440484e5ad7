"""The files of the web page, without a browser. ``tests/system/browser`` shows them in one."""

import re
from pathlib import Path

import pytest

from tests.support.node.fakes import FakeConsensus, api_client


async def test_page_and_all_files_that_it_names_are_served(tmp_path: Path) -> None:
    async with api_client(FakeConsensus(), tmp_path) as client:
        page = await client.get("/")
        names = re.findall(r'(?:href|src)="(.+?)"', page.text)
        answers = [await client.get(f"/{name}") for name in names]

    assert page.headers["content-type"] == "text/html; charset=utf-8"
    assert ["image/svg+xml", "text/css; charset=utf-8", "text/javascript; charset=utf-8"] == [
        answer.headers["content-type"] for answer in answers
    ]


@pytest.mark.parametrize("path", ["/", "/page/main.js"])
async def test_browser_may_load_files_of_this_peer_only(tmp_path: Path, path: str) -> None:
    async with api_client(FakeConsensus(), tmp_path) as client:
        answer = await client.get(path)

    policy = answer.headers["content-security-policy"].split("; ")
    assert "default-src 'none'" in policy
    assert {"'none'", "'self'"} == {each.partition(" ")[2] for each in policy}


async def test_other_files_of_the_package_are_not_served(tmp_path: Path) -> None:
    async with api_client(FakeConsensus(), tmp_path) as client:
        answer = await client.get("/page/handlers.py")

    assert answer.status_code == 404


async def test_page_needs_the_password(tmp_path: Path) -> None:
    async with api_client(FakeConsensus(), tmp_path, basic_auth={"ann": "secret"}) as client:
        answer = await client.get("/")

    assert answer.status_code == 401
    assert answer.headers["www-authenticate"].startswith("Basic ")


async def test_history_is_served_only_with_the_password(tmp_path: Path) -> None:
    async with api_client(FakeConsensus(), tmp_path, basic_auth={"ann": "secret"}) as client:
        refused = await client.get("/raft/history")
        answer = await client.get("/raft/history", auth=("ann", "secret"))

    assert refused.status_code == 401
    assert answer.json() == {"window_s": 300, "interval_s": 5, "samples": []}
