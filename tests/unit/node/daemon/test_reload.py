"""A running peer takes over service.json: all changes, or none."""

import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import httpx
import pytest
import trio

from node.config import Folder, ServiceJSON, load_config
from node.config.schema import JSONValue
from node.daemon.reload import Reloader
from node.http.rest.app import build_app
from node.http.server.server import APIServer
from node.http.services import REST_API
from node.monitoring.events import Events
from tests.support.node.certificates import self_signed
from tests.support.node.fakes import FakeConsensus, fake_backend

RESTAPI = ("api", "restapi")
OWN = ("consensus", "raft_node")


@dataclass
class Peer:
    """A peer with an HTTP API, and what it tells its operator."""

    folder: Path
    reloader: Reloader
    client: httpx.AsyncClient
    events: Events
    levels: list[str] = field(default_factory=list)

    def set(self, component: tuple[str, ...], key: str, value: JSONValue) -> None:
        service = ServiceJSON.read(self.folder / "service.json")
        service.set(component, key, value)
        service.write()

    async def said_of_reload(self) -> list[tuple[str, str]]:
        known = len(self.events.latest())
        await self.reloader.reload()
        return [(event.level, event.text) for event in self.events.latest()[known:]]


@asynccontextmanager
async def a_peer(folder: Path) -> AsyncIterator[Peer]:
    service = ServiceJSON.default(folder / "service.json")
    service.set(RESTAPI, "http_listen_multiaddress", "/ip4/127.0.0.1/tcp/0")
    service.write()
    read = partial(load_config, Folder(folder), {})
    config, consensus, events, levels = read(), FakeConsensus(), Events(), []
    server = APIServer.bind(config.api)
    reloader = Reloader(
        config,
        read,
        events,
        servers={REST_API: server},
        backend=fake_backend(consensus, config.api),
        set_log_level=levels.append,
    )
    async with trio.open_nursery() as nursery:
        app = build_app(fake_backend(consensus, config.api))
        await nursery.start(server.run, app, trio.Event())
        async with httpx.AsyncClient(base_url=server.urls[0]) as client:
            yield Peer(folder, reloader, client, events, levels)
        nursery.cancel_scope.cancel()


@pytest.mark.slow
async def test_a_new_password_is_asked_for_also_on_open_connections(tmp_path: Path) -> None:
    async with a_peer(tmp_path) as peer:
        before = await peer.client.get("/id")
        peer.set(RESTAPI, "basic_auth_credentials", {"ann": "secret"})
        said = await peer.said_of_reload()
        without = await peer.client.get("/id")
        granted = await peer.client.get("/id", auth=("ann", "secret"))

    assert (200, 401, 200) == (before.status_code, without.status_code, granted.status_code)
    changed = "reloaded; changed settings: api.restapi.basic_auth_credentials"
    reloaded, (level, warning) = said
    assert (("info", changed), "warning") == (reloaded, level)
    assert "api.pinsvcapi changes pins without one" in warning


@pytest.mark.slow
async def test_api_keeps_its_password_when_its_section_is_removed(tmp_path: Path) -> None:
    async with a_peer(tmp_path) as peer:
        peer.set(RESTAPI, "basic_auth_credentials", {"ann": "secret"})
        await peer.said_of_reload()
        peer.set(("api",), "restapi", None)
        level, text = (await peer.said_of_reload())[0]
        answer = await peer.client.get("/id")

    assert (401, "error") == (answer.status_code, level)
    assert text.endswith("api.restapi: restart the daemon to switch this API off")


@pytest.mark.slow
async def test_the_log_level_changes(tmp_path: Path) -> None:
    async with a_peer(tmp_path) as peer:
        peer.set(OWN, "log_level", "debug")
        await peer.said_of_reload()

    assert ["debug"] == peer.levels


@pytest.mark.slow
@pytest.mark.parametrize("key_file", ["missing.pem", "zero\0.pem"], ids=["missing", "zero-byte"])
async def test_one_wrong_setting_leaves_all_others_as_they_were(
    tmp_path: Path, key_file: str
) -> None:
    async with a_peer(tmp_path) as peer:
        peer.set(OWN, "log_level", "debug")
        peer.set(RESTAPI, "basic_auth_credentials", {"ann": "secret"})
        peer.set(RESTAPI, "ssl_cert_file", "missing.pem")
        peer.set(RESTAPI, "ssl_key_file", key_file)
        [(level, text)] = await peer.said_of_reload()
        answer = await peer.client.get("/id")

    assert "error" == level
    assert text.startswith("nothing was reloaded: ")
    assert "missing.pem" in text
    assert ([], 200) == (peer.levels, answer.status_code)


@pytest.mark.slow
async def test_a_malformed_file_changes_nothing(tmp_path: Path) -> None:
    async with a_peer(tmp_path) as peer:
        (tmp_path / "service.json").write_text("{")
        [(level, text)] = await peer.said_of_reload()

    assert "error" == level
    assert "is not JSON" in text


@pytest.mark.slow
async def test_a_setting_that_needs_a_restart_is_named_until_then(tmp_path: Path) -> None:
    async with a_peer(tmp_path) as peer:
        peer.set(("cluster",), "peername", "ann")
        first = await peer.said_of_reload()
        second = await peer.said_of_reload()

    assert first == second
    assert ("warning", "restart the daemon to change cluster.peername") == first[-1]


@pytest.mark.slow
async def test_a_renewed_certificate_is_used_for_new_connections(tmp_path: Path) -> None:
    cert_file, key_file = self_signed(tmp_path)
    async with a_peer(tmp_path) as peer:
        peer.set(RESTAPI, "ssl_cert_file", str(cert_file))
        peer.set(RESTAPI, "ssl_key_file", str(key_file))
        await peer.said_of_reload()
        url = str(peer.client.base_url).replace("http:", "https:")
        self_signed(tmp_path)
        await peer.said_of_reload()
        renewed = ssl.create_default_context(cafile=cert_file)
        async with httpx.AsyncClient(base_url=url, verify=renewed) as client:
            answer = await client.get("/id")

    assert 200 == answer.status_code
