"""A Kubo with ``API.Authorizations``: the secret, its paths, and what a refusal means."""

import json
import re
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import replace
from pathlib import Path

import pytest
import trio

import node.ipfs
from node.config import Folder, NodeConfig, ServiceJSON, load_config
from node.config.auth_secret import authorization_of
from node.config.sections.content import KUBO_COMMANDS
from node.errors import ConfigError, IPFSUnavailable
from node.ipfs.daemon import IPFSDaemon
from node.ipfs.http_client import HTTPClient
from tests.support.kubo.client import CONFIG
from tests.support.kubo.server import socket_streams
from tests.support.processes.go_build import build_ipfs, go_command
from tests.support.processes.kubo import Kubo


def _config(folder: Path, secret: str) -> NodeConfig:
    ServiceJSON.default(folder / "service.json").write()
    return load_config(Folder(folder), {"CLUSTER_IPFSHTTP_AUTHSECRET": secret})


@pytest.mark.parametrize(
    ("secret", "header"),
    [
        ("sesame", "Bearer sesame"),
        ("bearer:ses:ame\n", "Bearer ses:ame"),
        ("basic:ann:sesame", "Basic YW5uOnNlc2FtZQ=="),
        ("basic:YW5uOnNlc2FtZQ==", "Basic YW5uOnNlc2FtZQ=="),
    ],
)
def test_secret_has_the_forms_of_kubo_and_is_not_shown(
    tmp_path: Path, secret: str, header: str
) -> None:
    config = _config(tmp_path, secret)

    assert header == authorization_of(config.ipfs.auth_secret)
    assert secret.strip() not in repr(config)


@pytest.mark.parametrize("secret", ["ann:sesame", "bearer:", "sesame\r\nHost: b", "sesame\xe4"])
def test_malformed_secret_is_refused_and_not_shown(tmp_path: Path, secret: str) -> None:
    with pytest.raises(ConfigError, match="bearer:TOKEN or basic:USER:PASSWORD") as raised:
        _config(tmp_path, secret)

    assert "sesame" not in str(raised.value)


class _GuardedKubo(Kubo):
    def _answers(self) -> bool:
        return "Daemon is ready" in (self.folder / "daemon.log").read_text()


@pytest.mark.go
async def test_kubo_accepts_both_kinds_of_secret_for_their_paths(tmp_path: Path) -> None:
    if go_command() is None:
        pytest.skip("go is not installed: no Kubo to test against")
    kubo, secrets = _GuardedKubo(build_ipfs(), tmp_path), ("bearer:token", "basic:ann:sesame")
    users = {secret: {"AuthSecret": secret, "AllowedPaths": ["/api/v0/id"]} for secret in secrets}
    kubo.run("config", "--json", "API.Authorizations", json.dumps(users))
    config = replace(CONFIG, node_multiaddr=kubo.api_multiaddr)
    try:
        kubo.start()
        for secret in secrets:
            async with IPFSDaemon.open(replace(config, auth_secret=secret)) as ipfs:
                assert kubo.peer_id == (await ipfs.identity()).id
                with pytest.raises(IPFSUnavailable, match=r"repo/stat .* AllowedPaths"):
                    await ipfs.repo_stat()
    finally:
        kubo.stop()


async def _post(http: HTTPClient) -> object:
    async with http.post("pin/ls", {}, timeout_s=60) as answers:
        return await answers.next_page()


async def _upload(http: HTTPClient) -> object:
    async def body() -> AsyncIterator[bytes]:
        yield b"data"

    return [answer async for answer in http.upload("pin/ls", {}, body(), "a/b", timeout_s=60)]


@pytest.mark.parametrize(("status", "authorization"), [(401, ""), (403, "Bearer sesame")])
@pytest.mark.parametrize(
    "call",
    [
        _post,
        _upload,
        lambda http: http.apart.read("pin/ls", {}, timeout_s=60),
        lambda http: http.post_each("pin/ls", [{}, {}], timeout_s=60),
        lambda http: http.read_each("pin/ls", [{}, {}], timeout_s=60, max_bytes=1000),
    ],
)
async def test_refusal_is_an_outage_and_never_a_missing_pin_or_block(
    call: Callable[[HTTPClient], Awaitable[object]], status: int, authorization: str
) -> None:
    ours, theirs = socket_streams()

    async def connect() -> trio.SocketStream:
        return ours

    async with ours, theirs:
        await theirs.send_all(b"HTTP/1.1 %d No\r\nContent-Length: 6\r\n\r\nsesame" % status)
        with pytest.raises(
            IPFSUnavailable, match=r"refuses /api/v0/pin/ls .*auth_secret"
        ) as raised:
            await call(HTTPClient(connect, "kubo", authorization))
        request = (await theirs.receive_some()).decode()

    assert "sesame" not in str(raised.value)
    assert authorization == "".join(re.findall("Authorization: (.*)\r", request)[:1])


def test_reference_names_every_command_that_a_peer_sends() -> None:
    source = "".join(path.read_text() for path in Path(node.ipfs.__file__).parent.glob("*.py"))

    sent = re.findall(r'\.(?:_ask|post|read|upload|post_each|read_each)\(\s*"([a-z/]+)"', source)

    sent.remove("refs/local")  # AllowedPaths are prefixes, so `refs` covers it.
    assert {*sent, "dag/put"} == set(KUBO_COMMANDS)  # The proxy sends dag/put.
