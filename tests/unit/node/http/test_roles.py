"""Every route with every role, tokens, and the origins that may read content."""

import base64
import hmac
import json
import re
import time
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path

import httpx
import pytest
import trio
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from node.config.settings import APIConfig
from node.config.users import Role, User
from node.http.application import build_application
from node.http.pinning_service import build_pinning_service
from node.http.rest.app import build_app
from node.http.roles import PINNING_SERVICE_ROLES, REST_ROLES, WITHOUT_PASSWORD, Login
from node.http.server.server import APIServer
from node.http.tokens import bearer_token, parse_token
from pinstate.pin import Pin, PinType
from tests.support.node.cluster_fakes import Consensus, Member
from tests.support.node.fakes import (
    CID_V0,
    A,
    FakeConsensus,
    api_client,
    api_config,
    client_of,
    fake_backend,
)
from tests.support.paths import PROJECT

USERS = {str(role): User(f"word-{role}", role) for role in Role}
_MANUAL = PROJECT / "docs/guide/access.md"


def _auth(name: str) -> tuple[str, str]:
    return name, USERS[name].password


def _bearer(token: str) -> dict[str, str]:
    return {"authorization": f"Bearer {token}"}


def _app(api: str, config: APIConfig) -> Starlette:
    backend = fake_backend(FakeConsensus(), config)
    return build_app(backend) if api == "REST" else build_pinning_service(backend, config)


def _documented(api: str) -> dict[str, Role]:
    rows = re.findall(rf"(?m)^\| {api} \| `(\w+)` \| (.*) \|$", _MANUAL.read_text())
    return {
        route: Role[role.upper()] for role, text in rows for route in re.findall("`(.*?)`", text)
    }


async def _reached(_: Request) -> Response:
    return Response(status_code=200)


@pytest.mark.slow
@pytest.mark.parametrize("origin", ["http://localhost", f"libp2p://{A}"])
@pytest.mark.parametrize(
    ("api", "roles"), [("REST", REST_ROLES), ("pinning", PINNING_SERVICE_ROLES)]
)
async def test_every_route_admits_exactly_the_roles_of_the_manual(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, api: str, roles: dict[str, Role], origin: str
) -> None:
    """The routes are those of the real application. Their handlers only report that they were reached."""
    create = Route.__init__
    monkeypatch.setattr(Route, "__init__", lambda s, path, _, **k: create(s, path, _reached, **k))
    app, documented, seen = _app(api, api_config(tmp_path, api_users=USERS)), _documented(api), {}
    async with client_of(app) as client:
        for route, method in [(r, m) for r in app.routes for m in r.methods]:
            url = origin + re.sub(r"\{.*?\}", CID_V0, route.path)
            anonymous = await client.request(method, url)
            assert (200 if route.path in WITHOUT_PASSWORD else 401) == anonymous.status_code, url
            if route.path in WITHOUT_PASSWORD:
                continue
            name = f"{method.replace('HEAD', 'GET')} {route.path}"
            needed = seen[name] = documented.get(name.replace(":path", ""), Role.ADMIN)
            for role in Role:
                answer = await client.request(method, url, auth=_auth(str(role)))
                assert (200 if role >= needed else 403) == answer.status_code, (name, role)
                assert role >= needed or method == "HEAD" or f"the role {needed}," in answer.text

    assert roles.items() <= seen.items()
    assert documented.keys() <= {name.replace(":path", "") for name in seen}


@pytest.mark.parametrize("path", ["/pins/{}", "/pins/{}/", "/%70ins%2F{}", "/pins/ipfs/{}"])
async def test_reader_cannot_pin_by_any_spelling(tmp_path: Path, path: str) -> None:
    consensus = FakeConsensus()
    async with api_client(consensus, tmp_path, api_users=USERS) as client:
        refused = await client.post(path.format(CID_V0), auth=_auth("read"))
        assert (403, "not-done") == (refused.status_code, refused.json()["outcome"])
        assert 0 == len(consensus.pins)
        await client.post(path.format(CID_V0), auth=_auth("write"))

    assert 1 == len(consensus.pins)


async def test_upload_with_nocopy_needs_admin(tmp_path: Path) -> None:
    async with api_client(FakeConsensus(), tmp_path, api_users=USERS) as client:
        answer = await client.post("/add?nocopy=true", auth=_auth("write"))

    assert "nocopy needs the role admin" in answer.json()["message"]


@pytest.mark.parametrize("query", ["", "?expire-in=100h"])
async def test_token_keeps_its_role_and_yields_none_that_lives_longer(
    tmp_path: Path, query: str
) -> None:
    async with api_client(FakeConsensus(), tmp_path, api_users=USERS) as client:
        first = (await client.post("/token?expire-in=1h", auth=_auth("read"))).json()
        second = (await client.post(f"/token{query}", auth=("read", first["token"]))).json()
        pinned = await client.post(f"/pins/{CID_V0}", headers=_bearer(second["token"]))

    assert (first, 403) == (second, pinned.status_code)
    assert time.time() < parse_token(first["token"].encode()).expires_s <= time.time() + 3601


@pytest.mark.parametrize(
    "query",
    [
        "expire-in=",
        "expire-in=-1h",
        "expires_in=1h",
        "ttl=1h",
        "lifetime=1s",
        "expire-in=1h&role=read",
        "expire-in=1s&expire-in=1h",
    ],
)
async def test_malformed_expiry_gives_no_token(tmp_path: Path, query: str) -> None:
    async with api_client(FakeConsensus(), tmp_path, api_users=USERS) as client:
        assert 400 == (await client.post(f"/token?{query}", auth=_auth("read"))).status_code


@pytest.mark.parametrize("api", ["REST", "pinning"])
@pytest.mark.parametrize(
    ("body", "status"), [("expire-in=1s", 400), ('{"role":"read"}', 400), ("", 200), ("{}\n", 200)]
)
async def test_limit_in_the_body_gives_no_token(
    tmp_path: Path, api: str, body: str, status: int
) -> None:
    async with client_of(_app(api, api_config(tmp_path, api_users=USERS))) as client:
        assert status == (await client.post("/token", content=body, auth=_auth("read"))).status_code


async def test_exact_line_and_forced_unpin_need_admin(autojump_clock, tmp_path: Path) -> None:
    consensus, shard = Consensus(), Pin.of(CID_V0).replace(type=PinType.SHARD)
    line, pins = shard.to_json() | {"is_exact": True, "expected": None}, Member(consensus).pins()
    async with api_client(consensus, tmp_path, pins=pins, api_users=USERS) as client:
        for method, path, body in (
            ("POST", "/pins", line),
            ("DELETE", f"/pins/{CID_V0}?force=1", None),
        ):
            before = consensus.pins
            refused = await client.request(method, path, json=body, auth=_auth("write"))
            assert (True, before) == ("needs the role admin" in refused.text, consensus.pins)
            await client.request(method, path, json=body, auth=_auth("admin"))
            assert before != consensus.pins


def _signed(alg: str, claims: dict[str, object], key: str = "word-read") -> str:
    def text(data: bytes) -> str:
        return base64.urlsafe_b64encode(data).rstrip(b"=").decode()

    signed = ".".join(text(json.dumps(part).encode()) for part in ({"alg": alg}, claims))
    return f"{signed}.{text(hmac.digest(key.encode(), signed.encode(), 'sha256'))}"


@pytest.mark.parametrize(
    ("token", "status"),
    [
        (_signed("HS256", {"iss": "read"}), 200),
        (_signed("none", {"iss": "read"}), 401),
        (_signed("none", {"iss": "read"})[:-43], 401),
        (_signed("HS256", {"iss": "admin"}), 401),
        (_signed("HS256", {"iss": "nobody"}, ""), 401),
        (_signed("HS256", {"iss": "read", "exp": "never"}), 401),
        (_signed("HS256", {"iss": "read", "nbf": 2**40}), 401),
        (bearer_token("read", "word-read", 0), 401),
        ("admin:" + bearer_token("read", "word-read"), 401),
    ],
)
async def test_only_a_valid_token_is_accepted(tmp_path: Path, token: str, status: int) -> None:
    async with api_client(FakeConsensus(), tmp_path, api_users=USERS) as client:
        assert status == (await client.get("/id", headers=_bearer(token))).status_code


async def test_running_request_ends_with_its_token(tmp_path: Path, autojump_clock: object) -> None:
    async def endless(_: Request) -> None:
        await trio.sleep(7200)

    app = build_application([Route("/id", endless)], api_config(tmp_path, api_users=USERS))
    token = bearer_token("read", "word-read", int(time.time()) + 3600)
    headers = [(b"authorization", f"Bearer {token}".encode())]
    scope = {"type": "http", "scheme": "http", "method": "GET", "path": "/id", "headers": headers}
    began = trio.current_time()

    await app(scope, None, None)

    assert 3000 < trio.current_time() - began <= 3600


def test_login_is_revoked_unless_its_password_and_role_stay() -> None:
    login = Login("ann", User("a", Role.WRITE))
    later = [
        User("a", Role.WRITE),
        User("a", Role.ADMIN),
        User("a", Role.READ),
        User("b", Role.WRITE),
    ]

    assert [False, False, True, True] == [login.is_revoked_by({"ann": user}) for user in later]
    assert login.is_revoked_by({})


@pytest.mark.parametrize(
    ("before", "after", "is_served"),
    [
        ({}, {}, True),
        ({}, USERS, False),
        (USERS, {"write": USERS["write"]}, True),
        (USERS, {"write": User("word-write", Role.READ)}, False),
    ],
)
async def test_reload_ends_a_running_request_that_has_lost_its_access(
    tmp_path: Path, nursery: trio.Nursery, before: dict, after: dict, is_served: bool
) -> None:
    config = api_config(tmp_path, listen_multiaddrs=("/ip4/127.0.0.1/tcp/0",), api_users=before)
    server = APIServer.bind(config)

    async def reload(_: Request) -> Response:
        server.prepare(replace(config, api_users=after))(app)
        await trio.lowlevel.checkpoint()
        return Response()

    app = build_application([Route("/pins", reload, methods=["POST"])], config)
    await nursery.start(server.run, app, trio.Event())
    async with httpx.AsyncClient(auth=_auth("write"), verify=False, timeout=60) as client:  # noqa: S501
        with nullcontext() if is_served else pytest.raises(httpx.TransportError):
            assert 200 == (await client.post(f"{server.urls[0]}/pins")).status_code


@pytest.mark.parametrize("method", ["GET", "OPTIONS"])
@pytest.mark.parametrize("path", ["/ipfs/x", "/%69pfs%2Fx"])
@pytest.mark.parametrize(
    ("settings", "told"),
    [
        ({"cors_allowed_origins": ("*",)}, None),
        ({"cors_allowed_origins": ("https://*",)}, None),
        ({"headers": {"Access-Control-Allow-Origin": ("*",)}}, None),
        ({"cors_allowed_origins": ("*", "https://*.example.org")}, "https://a.example.org"),
    ],
)
async def test_only_named_origins_may_read_content(
    tmp_path: Path, method: str, path: str, settings: dict[str, object], told: str | None
) -> None:
    headers = {"origin": "https://a.example.org", "access-control-request-method": "GET"}
    async with api_client(FakeConsensus(), tmp_path, basic_auth={"ann": "x"}, **settings) as client:
        content = await client.request(method, path, headers=headers, auth=("ann", "x"))
        other = await client.request(method, "/id", headers=headers, auth=("ann", "x"))

    assert told == content.headers.get("access-control-allow-origin")
    assert "access-control-allow-origin" in other.headers
