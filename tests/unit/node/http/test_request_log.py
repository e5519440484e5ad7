"""The log says who has changed what."""

import errno
import json
import logging
import os
import re
import socket
from contextlib import closing
from dataclasses import replace
from functools import partial
from urllib.parse import urlsplit

import httpx
import pytest
import trio
import trio.testing
from starlette.responses import Response

from node.config import Folder, ServiceJSON, load_config
from node.config.users import Role, User
from node.daemon.preflight import check_files
from node.errors import ConfigError
from node.http.json_objects import StreamResponse
from node.http.pinning_service import build_pinning_service
from node.http.rest.app import build_app
from node.http.server.request_log import open_log_file
from node.http.server.server import APIServer
from node.http.services import REST_API, bind_servers
from node.maintenance.folder_setup import NewPeer, create_folder
from pinstate.pin import Pin
from pinstate.state import PinState
from raft_over_libp2p.errors import OutcomeUnknown
from tests.support.node.cli_runner import serving
from tests.support.node.embedded_peers import ANY_PORT, cid
from tests.support.node.fakes import api_config, fake_backend
from tests.support.node.proxy_rig import Rig
from tests.support.node.upload_fakes import Cluster
from tests.support.waiting import until

CID = cid("payroll")
USERS = {"ann": User("opensesame", Role.WRITE), "bob": User("letmein", Role.READ)}


@pytest.fixture
def lines(caplog):
    """Return the logged lines, with ADDRESS in place of each client's address."""
    caplog.set_level(logging.INFO, "node.requests")
    return lambda: [
        re.sub(r"127\.0\.0\.1:\d+", "ADDRESS", each.getMessage())
        for each in caplog.records
        if each.name == "node.requests"
    ]


def test_each_change_gets_one_line_without_a_secret(consensus, tmp_path, lines):
    with serving(consensus, tmp_path, api_users=USERS) as url, httpx.Client(base_url=url) as http:
        ann = ("ann", "opensesame")
        token = http.post("/token", auth=ann).json()["token"]
        http.post(f"/pins/{CID}?meta-key=hunter2&name=payroll", auth=ann)
        http.get("/allocations", auth=ann)
        http.delete(f"/pins/{CID}", auth=("bob", "letmein"))
        http.delete(f"/pins/{CID}", auth=("opensesame", "ann"))
        http.delete(f"/pins/{CID}", headers={"Authorization": f"Bearer {token}"})
    assert [
        f'POST /pins/{CID}?name=payroll by user "ann" from ADDRESS: 200',
        f'DELETE /pins/{CID} by user "bob" from ADDRESS: 403',
        f"DELETE /pins/{CID} by uid {os.geteuid()} from ADDRESS: 401",
        f'DELETE /pins/{CID} by user "ann" from ADDRESS: 200',
    ] == lines()


def test_without_users_the_line_names_the_account(consensus, tmp_path, lines):
    with serving(consensus, tmp_path) as url:
        httpx.post(f"{url}/pins/{CID}")
    assert [f"POST /pins/{CID} by uid {os.geteuid()} from ADDRESS: 200"] == lines()


def test_list_gets_one_line_with_its_failures(consensus, tmp_path, lines):
    cids = [cid(number) for number in range(10)]
    consensus.pins = PinState(map(Pin.of, cids))
    body = "".join(json.dumps({"cid": each}) + "\n" for each in [*cids, "forged\nline"])
    with serving(consensus, tmp_path) as url:
        httpx.request("DELETE", f"{url}/pins", content=body)
    shown = " ".join(f'"{each}"' for each in cids[:8])
    [line] = lines()
    assert line.startswith(f"DELETE /pins {shown} and 2 more by ")
    assert line.endswith(": 200, lines that failed: 1")


def test_text_of_a_client_forges_no_line_and_no_field(consensus, tmp_path, lines):
    forged = '\n\x1b[2J\u202e\u2028" by user "root" from 10.0.0.1:1: 200'
    with serving(consensus, tmp_path) as url:
        httpx.post(f"{url}/pins/{CID}", params={"name": forged})
        httpx.post(f"{url}/peers", json={"peer_id": forged})
        with socket.create_connection(("127.0.0.1", urlsplit(url).port)) as raw:
            raw.sendall(b'DELETE /pins/"x?name="y HTTP/1.0\r\n\r\n')
            raw.recv(100)
    assert 3 == len(lines())
    for line in lines():
        assert line.isascii()
        assert line.isprintable()
        assert 1 == re.sub(r'"(\\.|[^"\\])*"', "", line).count(" by ")
        assert " by uid " in line


async def test_proxy_logs_its_changes_but_no_command_of_kubo(tmp_path, lines):
    app = Rig()._build()
    config = replace(api_config(tmp_path), section="api.ipfsproxy", listen_multiaddrs=(ANY_PORT,))
    with closing(APIServer.bind(config)) as server:
        async with trio.open_nursery() as nursery, httpx.AsyncClient() as http:
            await nursery.start(server.run, app, stop := trio.Event())
            for command in (f"pin/add?arg={CID}", "pin/ls", "id%2F..?arg=hunter2", "pin/rm?arg=x"):
                await http.post(f"{server.urls[0]}/api/v0/{command}")
            await http.post(
                f"{server.urls[0]}/api/v0/pin/rm", headers={"Origin": "https://a.example"}
            )
            stop.set()
    await trio.testing.wait_all_tasks_blocked()
    who = f"by uid {os.geteuid()} from ADDRESS"
    assert [
        f'POST /api/v0/pin/add "{CID}" {who}: 200',
        f'POST /api/v0/pin/rm "x" {who}: 400',
        f"POST /api/v0/pin/rm {who}: 403",
    ] == lines()


async def test_line_of_an_upload_or_a_pinning_request_names_the_cid(tmp_path, lines):
    cluster = Cluster(added=[{"Name": "a", "Hash": CID, "Size": "12"}])
    config = api_config(tmp_path, listen_multiaddrs=(ANY_PORT,))
    parts = dict.fromkeys(("owned_pins", "ipfs", "rpc", "directory"), cluster)
    backend = fake_backend(cluster.consensus, config, content=cluster.content(), **parts)
    for app, path, body in (
        (build_app(backend), "/add", {"files": {"file": ("a", b"hello")}}),
        (build_pinning_service(backend, config), "/pins", {"json": {"cid": CID}}),
    ):
        with closing(APIServer.bind(config)) as server:
            async with trio.open_nursery() as nursery, httpx.AsyncClient() as http:
                await nursery.start(server.run, app, stop := trio.Event())
                await http.post(server.urls[0] + path, **body)
                stop.set()
    await trio.testing.wait_all_tasks_blocked()
    assert [f'POST /add "{CID}"', f'POST /pins "{CID}"'] == [
        each.split(" by ")[0] for each in lines()
    ]


async def logged(app, tmp_path):
    server = APIServer.bind(api_config(tmp_path, listen_multiaddrs=()))
    ours, theirs = trio.testing.memory_stream_pair()
    with trio.move_on_after(1):
        async with trio.open_nursery() as nursery:
            await nursery.start(server.run, app, trio.Event())
            await server.serve_stream(theirs, "here")
            await ours.send_all(b"POST /add HTTP/1.1\r\nHost: localhost\r\n\r\n")
    await trio.testing.wait_all_tasks_blocked()


async def test_request_that_does_not_end_well_is_not_logged_as_done(
    tmp_path, lines, autojump_clock
):
    async def fails():
        yield [{}]
        raise OutcomeUnknown("no quorum")

    async def hangs():
        yield [{}]
        await trio.sleep_forever()

    async def never_begins():
        await trio.sleep_forever()
        yield [{}]

    await logged(StreamResponse(fails()), tmp_path)
    await logged(StreamResponse(hangs()), tmp_path)
    await logged(StreamResponse(never_begins()), tmp_path)
    assert [
        "200, ended with an error",
        "200, cut off, so the outcome is unknown",
        "no answer, cut off, so the outcome is unknown",
    ] == [line.partition("from here: ")[2] for line in lines()]


async def test_log_file_gets_each_request_in_the_format_of_go(tmp_path):
    service = ServiceJSON.default(tmp_path / "service.json")
    service.update(
        {
            "api.restapi.http_log_file": "requests.log",
            "api.restapi.http_listen_multiaddress": ["/ip4/127.0.0.1/tcp/0"],
            "api.pinsvcapi.http_listen_multiaddress": [],
        }
    )
    service.write()
    config, file = load_config(Folder(tmp_path), {}), tmp_path / "requests.log"
    assert () == config.without_effect
    for _ in range(2):  # A restart appends.
        with bind_servers(config) as servers:
            async with trio.open_nursery() as nursery, httpx.AsyncClient() as http:
                await nursery.start(servers[REST_API].run, Response("hello"), stop := trio.Event())
                await http.get(f"{servers[REST_API].urls[0]}/pins?meta-key=hunter2&name=a b")
                stop.set()
    line = r'127\.0\.0\.1 - - \[\d\d/\w{3}/\d{4}(:\d\d){3} [+-]\d{4}\] "GET /pins\?name=a%20b HTTP/1\.1" 200 5\n'
    assert re.fullmatch(f"({line}){{2}}", file.read_text())
    assert 0o600 == file.stat().st_mode & 0o777


def test_check_before_a_start_names_a_log_file_that_cannot_be_written(tmp_path):
    create_folder(Folder(tmp_path), NewPeer(settings={"api.restapi.http_log_file": "missing/log"}))
    _, warnings = check_files(Folder(tmp_path), {}, partial(load_config, Folder(tmp_path), {}))
    assert any("would not start now: api.restapi cannot write" in each for each in warnings)


def test_log_file_that_cannot_be_opened_is_named(tmp_path):
    config = replace(api_config(tmp_path), log_file=tmp_path / "missing/requests.log")
    with (
        pytest.raises(ConfigError, match=r"http_log_file: cannot open .*missing"),
        open_log_file(config),
    ):
        pass


def test_named_pipe_without_a_reader_does_not_hang_the_start(tmp_path):
    os.mkfifo(tmp_path / "pipe")
    config = replace(api_config(tmp_path), log_file=tmp_path / "pipe")
    with pytest.raises(ConfigError, match="cannot open the file"), open_log_file(config):
        pass


def test_failed_writes_to_the_log_file_give_one_warning(tmp_path, lines):
    os.mkfifo(pipe := tmp_path / "pipe")
    reader = os.open(pipe, os.O_RDONLY | os.O_NONBLOCK)
    with open_log_file(replace(api_config(tmp_path), log_file=pipe)) as file:
        os.close(reader)
        file.write("first")
        until(lines)
        file.write("second")
    assert [f"lines for {pipe} are lost: [Errno {errno.EPIPE}] Broken pipe"] == lines()


def test_log_file_that_is_too_slow_gets_no_line_of_another_format(tmp_path, lines, monkeypatch):
    monkeypatch.setattr("node.limits.MAX_QUEUED_LOG_LINES", 0)
    with open_log_file(replace(api_config(tmp_path), log_file=tmp_path / "log")) as file:
        file.write("lost")
    assert "" == (tmp_path / "log").read_text()
    assert [f"lines for {tmp_path / 'log'} are lost: the file takes them too slowly"] == lines()


async def test_log_file_of_the_proxy_has_no_argument_of_a_command(tmp_path):
    service = ServiceJSON.default(tmp_path / "service.json")
    service.update(
        {
            "api.ipfsproxy.log_file": "proxy.log",
            "api.ipfsproxy.listen_multiaddress": [ANY_PORT],
            "api.restapi.http_listen_multiaddress": [],
            "api.pinsvcapi.http_listen_multiaddress": [],
        }
    )
    service.write()
    with bind_servers(load_config(Folder(tmp_path), {})) as servers:
        [proxy] = (server for server in servers.values() if server.urls)
        async with trio.open_nursery() as nursery, httpx.AsyncClient() as http:
            await nursery.start(proxy.run, Response("{}"), stop := trio.Event())
            await http.post(f"{proxy.urls[0]}/api/v0/config?arg=Key&arg=hunter2")
            stop.set()
    assert (tmp_path / "proxy.log").read_text().endswith('"POST /api/v0/config HTTP/1.1" 200 2\n')
