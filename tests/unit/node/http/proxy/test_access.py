"""Which requests the proxy refuses, and that no spelling gets past the cluster to the IPFS daemon."""

import base64
import posixpath
import random
import re
from pathlib import Path
from urllib.parse import parse_qs, unquote

import pytest

from node.config.sections.proxy import ProxyTarget
from node.config.users import Role, User
from node.http.errors import APIError
from node.http.proxy.app import build_proxy
from node.http.proxy.command import command_in, plain_path
from tests.support.node.fakes import CID_V0, FakeConsensus, api_config, client_of, fake_backend
from tests.support.node.proxy_rig import Rig, lines_of

_PASSWORD = f"Authorization: Basic {base64.b64encode(b'admin:sesame').decode()}\r\n"


@pytest.mark.parametrize("command", [f"pin/add?arg={CID_V0}", "id"])
@pytest.mark.parametrize(
    "header",
    [
        "Origin: https://example.org",
        "Origin: null",
        "Sec-Fetch-Site: cross-site",
        "Host: example.org",
    ],
)
async def test_web_page_of_another_site_is_refused(rig: Rig, command: str, header: str) -> None:
    answer = await rig.ask(command, headers=f"{header}\r\n")

    assert (403, "error") == (answer.status, lines_of(answer)[0]["Type"])
    assert ([], []) == (rig.received, rig.member.consensus.committed)


@pytest.mark.parametrize("method", ["GET", "PUT", "HEAD", "DELETE"])
async def test_commands_of_the_cluster_need_post(rig: Rig, method: str) -> None:
    answer = await rig.ask(f"pin/add?arg={CID_V0}", method)

    assert (405, "OPTIONS, POST") == (answer.status, answer.headers["allow"])
    assert ([], []) == (rig.received, rig.member.consensus.committed)


async def test_only_the_settings_of_the_proxy_let_a_page_read(rig: Rig) -> None:
    rig.settings = {"cors_allowed_origins": ["https://app.example"]}
    rig.response = b"HTTP/1.1 200 OK\r\nAccess-Control-Allow-Origin: *\r\nContent-Length: 0\r\n\r\n"

    answers = [
        await rig.ask(f"pin/add?arg={CID_V0}", headers="Origin: https://app.example\r\n"),
        await rig.ask("id", headers="Origin: https://app.example\r\n"),
        await rig.ask("/version", "GET", "Origin: https://other.example\r\n"),
    ]

    assert [(200, "https://app.example"), (200, "https://app.example"), (200, None)] == [
        (answer.status, answer.headers.get("access-control-allow-origin")) for answer in answers
    ]


async def test_password_guards_everything_and_stays_away_from_the_daemon(rig: Rig) -> None:
    rig.settings = {"basic_auth_credentials": {"admin": "sesame"}}
    unchecked = [("/debug/vars", "OPTIONS"), ("/health", "GET"), ("/health/live", "GET")]

    refused = [await rig.ask("id"), await rig.ask("pin/ls"), await rig.ask("/debug/vars", "GET")]
    free = [await rig.ask(*request) for request in unchecked]
    allowed = await rig.ask("id", headers=_PASSWORD)

    assert [401, 401, 401, 204, 204, 404, 200] == [a.status for a in (*refused, *free, allowed)]
    assert [False] == [b"authorization" in request.lower() for request in rig.received]


async def test_daemon_gets_its_own_password_if_the_proxy_has_none(rig: Rig) -> None:
    await rig.ask("id", headers="Authorization: Bearer kubo\r\n")

    assert b"\r\nauthorization: Bearer kubo\r\n" in rig.received[0]


@pytest.mark.parametrize(
    ("settings", "target", "own", "sent"),
    [
        ({}, "config/show", "", []),
        ({}, "version/deps", "", []),
        ({}, "version?all=true", "", ["of-peer"]),
        ({}, "version", "of-client", ["of-client"]),
        ({"node_multiaddress": "/ip4/127.0.0.1/tcp/5002"}, "version", "", []),
        ({"node_auth_secret": "lent"}, "cat", "", ["lent"]),
        ({"node_auth_secret": "lent"}, "cat", "of-client", ["of-client"]),
        ({"node_auth_secret": "lent"}, "/debug/vars", "", []),
    ],
)
async def test_client_gets_no_rights_from_the_secret_of_the_peer(
    rig: Rig, settings: dict[str, str], target: str, own: str, sent: list[str]
) -> None:
    rig.settings = settings

    await rig.ask(target, headers=own and f"Authorization: Bearer {own}\r\n")

    assert sent == re.findall(r"authorization: Bearer (\S+)", rig.received[0].decode())


@pytest.mark.parametrize(
    ("path", "status"),
    [
        ("/api/v0/pin/rm/", 500),
        ("/api/v0/pin%2Frm", 500),
        ("/api/v0/%70in/r%6d", 500),
        ("/api%2fv0/pin/rm", 500),
        ("/API/V0/Pin/RM", 500),
        (f"/api/v0/pin/rm/{CID_V0}", 500),
        ("//api/v0/pin/rm", 500),
        ("/api/v0//pin/rm", 500),
        ("/api/v0/%2Fpin/rm", 400),
        ("/api/v0/id%2F..%2Fpin/rm", 400),
        ("/ipfs/../api/v0/pin/rm", 400),
        ("/api/v0/pin/./rm", 307),
        ("/api/v0/id/../pin/rm", 307),
        ("/api/v0/id/%2e%2E/pin/rm", 307),
        ("/health/../api/v0/pin/rm", 307),
    ],
)
async def test_no_spelling_of_a_path_reaches_the_daemon(rig: Rig, path: str, status: int) -> None:
    answer = await rig.ask(f"{path}?arg={CID_V0}")

    assert (status, []) == (answer.status, rig.received)


async def test_daemon_gets_a_path_without_doubled_slashes_but_with_its_last(rig: Rig) -> None:
    await rig.ask("//debug//pprof/", "GET")

    assert rig.received[0].startswith(b"GET /debug/pprof/ HTTP")


@pytest.mark.slow
def test_path_for_the_daemon_is_no_command_of_the_cluster_however_a_server_cleans_it() -> None:
    noise = ["/", "//", "/./", "/x/../", "%2F", "%2f", "/%2e/", "%252F", "\\", ";", "/", "/", "/"]
    draw, outcomes = random.Random(22), set()
    for _ in range(3000):
        words = [
            "".join(draw.choice([c, c, c, c.upper(), f"%{ord(c):x}"]) for c in word)
            for word in ("api", "v0", "pin", "rm")
        ]
        raw = "/" + "".join(word + draw.choice(noise) for word in words)
        try:
            path = plain_path(raw.encode())
        except APIError:
            outcomes.add("refused")
            continue
        is_taken = command_in(path, b"", ["pin/rm"]) is not None
        outcomes.add(is_taken)
        cleaned = posixpath.normpath(unquote(path.decode()).lower().lstrip("/"))
        assert is_taken == f"{cleaned}/".startswith("api/v0/pin/rm/"), raw
    assert {"refused", True, False} == outcomes


@pytest.mark.parametrize("command", ["block/put", "dag/put"])
@pytest.mark.parametrize(
    "query", ["pin=true", "pin", "pin=", "pin=1", "pin=T", "pin=tRuE", "p%69n=%74rue"]
)
async def test_each_spelling_of_pin_makes_a_cluster_pin_and_no_pin_of_the_daemon(
    rig: Rig, command: str, query: str
) -> None:
    rig.member.added = [{"Key": CID_V0} if command == "block/put" else {"Cid": {"/": CID_V0}}]

    answer = await rig.upload(f"{command}?{query}")

    [(_, _, options)] = rig.member.uploads
    assert (command, "false", []) == (options["command"], options["pin"], rig.received)
    assert rig.member.added == lines_of(answer)
    assert [CID_V0] == [pin.cid_text for pin in rig.member.consensus.committed]


@pytest.mark.parametrize("query", ["", "pin=false", "pin=F", "a=b;pin=true", "Pin=true"])
async def test_put_without_pin_is_passed_on_so_that_the_daemon_cannot_pin(
    rig: Rig, query: str
) -> None:
    await rig.upload(f"block/put?{query}")

    sent = rig.received[0].split()[1].decode().partition("?")[2]
    assert (["false"], False) == (parse_qs(sent)["pin"], ";" in sent)


@pytest.mark.parametrize("query", ["pin=false&pin=true", "pin=yes", "pin=true;a=b", "pin=%ff"])
async def test_ambiguous_pin_is_refused(rig: Rig, query: str) -> None:
    answer = await rig.upload(f"block/put?{query}")

    assert (400, [], []) == (answer.status, rig.received, rig.member.uploads)


@pytest.mark.parametrize("command", [f"pin/add?arg={CID_V0}", "pin/ls", "repo/gc", "add", "id"])
@pytest.mark.parametrize("role", [Role.READ, Role.WRITE])
async def test_only_admins_may_use_the_proxy(tmp_path: Path, command: str, role: Role) -> None:
    users = {"ann": User("a", role), "root": User("b", Role.ADMIN)}
    config = api_config(tmp_path, api_users=users)
    target = ProxyTarget(
        node_multiaddr="",
        setting="",
        extract_headers_extra=(),
        extract_headers_path="/",
        extract_headers_ttl_s=0,
    )
    async with client_of(
        build_proxy(fake_backend(FakeConsensus(), config), config, target)
    ) as http:
        answers = [
            await http.post(f"/api/v0/{command}", auth=auth) for auth in (None, ("ann", "a"))
        ]
        answers.append(await http.post("/api/v0/id", auth=("root", "b")))

    assert [401, 403, 502] == [answer.status_code for answer in answers]  # No IPFS daemon runs.
