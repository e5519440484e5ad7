"""Who may use the API: its name, foreign web pages, and passwords."""

from pathlib import Path

import pytest

from node.http.tokens import bearer_token
from tests.support.node.fakes import CID_V0, A, FakeConsensus, api_client

_PIN = f"/pins/{CID_V0}"
_FOREIGN = "https://example.org"


async def _status(
    folder: Path, request_line: str, headers: dict[str, str], **settings: object
) -> int:
    method, path = request_line.split()
    consensus = FakeConsensus()
    async with api_client(consensus, folder, **settings) as client:
        answer = await client.request(method, path, headers=headers)
    assert (answer.status_code == 200 and method == "POST") == (len(consensus.pins) == 1)
    return answer.status_code


# -- names (DNS rebinding)


@pytest.mark.parametrize(
    ("host", "status"),
    [
        ("127.0.0.1:9094", 200),
        ("10.0.0.4", 200),
        ("[::1]:9094", 200),
        ("LocalHost:9094", 200),
        ("node-1.lan:9094", 200),
        ("evil.example:9094", 403),
        ("127.0.0.1.evil.example", 403),
        ("node-1xlan", 403),
        ("localhost.evil.example:9094", 403),
        ("", 403),
    ],
)
@pytest.mark.parametrize("request_line", ["GET /id", f"POST {_PIN}"])
async def test_the_api_answers_to_addresses_localhost_and_configured_names_only(
    tmp_path: Path, host: str, status: int, request_line: str
) -> None:
    names = ("node-1.lan", "other")

    assert status == await _status(tmp_path, request_line, {"host": host}, host_names=names)


async def test_refused_host_name_is_reported_with_the_setting_that_allows_it(
    tmp_path: Path,
) -> None:
    async with api_client(FakeConsensus(), tmp_path) as client:
        answer = await client.get("/id", headers={"host": "node-1:9094"})

    assert "node-1:9094 is not a known name of this peer" in answer.json()["message"]
    assert "consensus.raft_node.api_host_names" in answer.json()["message"]


_NAMED = {"host": "cluster0:9094"}
_USERS = {"basic_auth": {"ann": "hunter2"}}


@pytest.mark.parametrize("request_line", ["GET /id", f"POST {_PIN}"])
@pytest.mark.parametrize(
    ("authorization", "status"),
    [
        ("Basic YW5uOmh1bnRlcjI=", 200),
        (f"Bearer {bearer_token('ann', 'hunter2')}", 200),
        ("Bearer ann:wrong", 401),
        ("", 401),
    ],
)
async def test_valid_credentials_allow_any_name(
    tmp_path: Path, request_line: str, authorization: str, status: int
) -> None:
    headers = _NAMED | {"authorization": authorization}

    assert status == await _status(tmp_path, request_line, headers, **_USERS)
    assert 403 == await _status(tmp_path, request_line, headers)  # An API without users has none.


@pytest.mark.parametrize("headers", [{}, {"authorization": "Bearer ann:wrong"}])
@pytest.mark.parametrize("method", ["GET", "OPTIONS"])
async def test_browser_is_not_told_to_ask_for_the_password_under_an_unknown_name(
    tmp_path: Path, method: str, headers: dict[str, str]
) -> None:
    async with api_client(FakeConsensus(), tmp_path, **_USERS) as client:
        answer = await client.request(method, "/id", headers=_NAMED | headers)

    assert (401 if headers else 403) == answer.status_code
    assert "www-authenticate" not in answer.headers


@pytest.mark.parametrize("users", [{}, _USERS])
@pytest.mark.parametrize("path", ["/health", "/health/live", "/health/ready"])
async def test_health_probes_may_use_any_name(
    tmp_path: Path, path: str, users: dict[str, object]
) -> None:
    assert await _status(tmp_path, f"GET {path}", _NAMED, **users) in {200, 204}
    assert 403 == await _status(tmp_path, "GET /health/graph", _NAMED, **users)


async def test_password_does_not_let_a_foreign_page_add_a_pin(tmp_path: Path) -> None:
    headers = _NAMED | {"authorization": "Bearer ann:hunter2", "origin": _FOREIGN}

    assert 403 == await _status(tmp_path, f"POST {_PIN}", headers, **_USERS)


@pytest.mark.parametrize(
    ("origin", "users", "status"),
    [(_FOREIGN, _USERS, 200), ("https://example.com", _USERS, 403), (_FOREIGN, {}, 403)],
)
async def test_allowed_page_may_ask_under_any_name_before_it_sends_the_password(
    tmp_path: Path, origin: str, users: dict[str, object], status: int
) -> None:
    headers = _NAMED | {"origin": origin, "access-control-request-method": "GET"}
    cors = {"cors_allowed_origins": (_FOREIGN,)}

    assert status == await _status(tmp_path, "OPTIONS /id", headers, **cors, **users)


# -- foreign web pages (CSRF)


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ({}, 200),
        ({"origin": "http://localhost"}, 200),
        ({"origin": "https://localhost"}, 200),
        ({"sec-fetch-site": "same-origin", "origin": "http://behind.proxy"}, 200),
        ({"sec-fetch-site": "none"}, 200),
        ({"origin": _FOREIGN}, 403),
        ({"origin": "null"}, 403),
        ({"origin": "http://localhost:3000"}, 403),
        ({"sec-fetch-site": "cross-site"}, 403),
        ({"sec-fetch-site": "cross-site", "origin": "http://localhost"}, 403),
        ({"sec-fetch-site": "same-site", "origin": "http://localhost:3000"}, 403),
    ],
)
async def test_web_page_of_another_site_cannot_add_a_pin(
    tmp_path: Path, headers: dict[str, str], status: int
) -> None:
    assert status == await _status(tmp_path, f"POST {_PIN}", headers)


@pytest.mark.parametrize(
    ("origins", "methods", "status"),
    [
        ((_FOREIGN,), ("GET", "POST"), 200),
        (("*://example.org",), ("POST",), 200),
        (("https://*.org",), ("POST",), 403),
        (("*",), ("POST",), 403),
        (("*",), ("GET",), 403),  # IPFS Cluster's default
        (("https://example.com",), ("POST",), 403),
        (("https://example.orgs",), ("POST",), 403),
    ],
)
async def test_a_web_page_may_add_a_pin_where_its_origin_and_the_method_are_allowed(
    tmp_path: Path, origins: tuple[str, ...], methods: tuple[str, ...], status: int
) -> None:
    cors = {"cors_allowed_origins": origins, "cors_allowed_methods": methods}
    headers = {"origin": _FOREIGN, "sec-fetch-site": "cross-site"}

    assert status == await _status(tmp_path, f"POST {_PIN}", headers, **cors)


@pytest.mark.parametrize(
    ("origins", "told"),
    [((), None), ((_FOREIGN,), _FOREIGN), (("*", _FOREIGN), _FOREIGN)]
    + [
        ((wildcard,), None)
        for wildcard in ("*", "https://*", "https://*.org", "https://example.*", "*example.org")
    ],
)
async def test_browsers_show_answers_only_to_pages_of_allowed_origins(
    tmp_path: Path, origins: tuple[str, ...], told: str | None
) -> None:
    async with api_client(FakeConsensus(), tmp_path, cors_allowed_origins=origins) as client:
        answer = await client.get("/id", headers={"origin": _FOREIGN})

    assert told == answer.headers.get("access-control-allow-origin")


@pytest.mark.parametrize(("wildcard", "told"), [("*", "*"), ("https://*", _FOREIGN)])
async def test_pages_of_any_origin_read_only_with_a_password_of_their_own(
    tmp_path: Path, wildcard: str, told: str
) -> None:
    """Without ``allow-credentials``, a browser does not use the password that it has remembered."""
    cors = {"cors_allowed_origins": (wildcard,), "cors_allow_credentials": True}
    headers = {"origin": _FOREIGN, "cookie": "a=b"}

    async with api_client(FakeConsensus(), tmp_path, basic_auth={"ann": "x"}, **cors) as client:
        answer = await client.get("/id", headers=headers, auth=("ann", "x"))
        probe = await client.get("/health", headers=headers)

    assert told == answer.headers["access-control-allow-origin"]
    assert "access-control-allow-credentials" not in answer.headers
    assert "access-control-allow-origin" not in probe.headers


@pytest.mark.parametrize(("users", "told"), [(None, None), ({"ann": "x"}, "*")])
async def test_wildcard_in_headers_needs_a_password(tmp_path: Path, users, told) -> None:
    headers = {"Access-Control-Allow-Origin": ("*",)}

    async with api_client(FakeConsensus(), tmp_path, basic_auth=users, headers=headers) as client:
        answer = await client.get("/id", headers={"origin": _FOREIGN}, auth=("ann", "x"))

    assert told == answer.headers.get("access-control-allow-origin")


@pytest.mark.parametrize(
    ("allowed", "origin"),
    [
        ("https://*.example.org", "https://a.example.org"),
        ("http://localhost:*", "http://localhost:3000"),
    ],
)
async def test_wildcard_within_a_site_needs_no_password(tmp_path: Path, allowed, origin) -> None:
    async with api_client(FakeConsensus(), tmp_path, cors_allowed_origins=(allowed,)) as client:
        answer = await client.get("/id", headers={"origin": origin})

    assert origin == answer.headers["access-control-allow-origin"]


async def test_cors_preflight_needs_no_password(tmp_path: Path) -> None:
    settings = {
        "basic_auth": {"ann": "hunter2"},
        "cors_allowed_origins": (_FOREIGN,),
        "cors_allowed_methods": ("POST",),
    }
    asked = {"origin": _FOREIGN, "access-control-request-method": "POST"}

    async with api_client(FakeConsensus(), tmp_path, **settings) as client:
        answer = await client.options(_PIN, headers=asked)

    assert 200 == answer.status_code
    assert "POST" == answer.headers["access-control-allow-methods"]


# -- libp2p


@pytest.mark.parametrize(
    ("settings", "auth", "status"),
    [
        ({}, None, 403),
        ({"is_open": True}, None, 200),
        ({"basic_auth": {"ann": "hunter2"}}, None, 401),
        ({"basic_auth": {"ann": "hunter2"}}, ("ann", "hunter2"), 200),
    ],
)
async def test_request_over_libp2p_needs_a_password_or_explicit_permission(
    tmp_path: Path, settings: dict[str, object], auth: tuple[str, str] | None, status: int
) -> None:
    """go-libp2p-http sends such URLs, and the peer ID as the Host header."""
    async with api_client(FakeConsensus(), tmp_path, **settings) as client:
        answer = await client.get(f"libp2p://{A}/id", auth=auth)

    assert status == answer.status_code
    if status == 403:
        assert "api.restapi.basic_auth_credentials" in answer.json()["message"]
        assert "consensus.raft_node.api_without_password" in answer.json()["message"]


# -- headers


async def test_the_operators_headers_are_in_every_answer(tmp_path: Path) -> None:
    headers = {"X-Frame-Options": ("DENY",), "X-Peer": ("a", "b")}

    async with api_client(
        FakeConsensus(), tmp_path, headers=headers, basic_auth={"ann": "hunter2"}
    ) as client:
        answers = [await client.get("/id"), await client.get("/id", auth=("ann", "hunter2"))]

    assert [401, 200] == [answer.status_code for answer in answers]
    for answer in answers:
        assert ["DENY", "a, b"] == [answer.headers[name] for name in headers]


# -- passwords


@pytest.mark.parametrize(
    ("auth", "path", "status"),
    [
        (None, "/id", 401),
        (("ann", "wrong"), "/id", 401),
        (("ann", ""), "/id", 401),
        (("ann", "hunter2"), "/id", 200),
        (("bob", "a:b"), "/id", 200),
        (None, "/health", 204),
        (None, "/health/live", 204),
        (None, "/health/ready", 200),
    ],
)
async def test_request_without_the_configured_password_is_refused(
    tmp_path: Path, auth: tuple[str, str] | None, path: str, status: int
) -> None:
    credentials = {"ann": "hunter2", "bob": "a:b"}

    async with api_client(FakeConsensus(), tmp_path, basic_auth=credentials) as client:
        answer = await client.get(path, auth=auth)

    assert status == answer.status_code


@pytest.mark.parametrize("authorization", ["Basic %%%", "Bearer hunter2", "Basic", "Basic YW5u"])
async def test_a_malformed_authorization_is_refused_with_a_challenge(
    tmp_path: Path, authorization: str
) -> None:
    async with api_client(FakeConsensus(), tmp_path, basic_auth={"ann": "hunter2"}) as client:
        answer = await client.get("/id", headers={"authorization": authorization})

    assert answer.status_code == 401
    assert answer.headers["www-authenticate"].startswith("Basic realm=")


async def test_token_replaces_the_password(tmp_path: Path) -> None:
    async with api_client(FakeConsensus(), tmp_path, basic_auth={"ann": "hunter2"}) as client:
        refused = await client.post("/token")
        token = (await client.post("/token", auth=("ann", "hunter2"))).json()["token"]
        answer = await client.get("/id", headers={"authorization": f"Bearer {token}"})

    assert (401, 200) == (refused.status_code, answer.status_code)


async def test_api_without_users_has_no_tokens(tmp_path: Path) -> None:
    async with api_client(FakeConsensus(), tmp_path) as client:
        answer = await client.post("/token")

    assert 401 == answer.status_code


def test_token_is_that_of_ipfs_cluster() -> None:
    """The expected token was made by golang-jwt 4.5.2, with the same arguments as in IPFS Cluster."""
    expected = (
        "eyJhbGciOiJIUzI1NiIsInR5cCI6IkpXVCJ9.eyJpc3MiOiJhbm4ifQ."
        "Wc6F2Grij7mxvvIZ8Mn8VxL-JK6DLflebqt5F96hyCo"
    )

    assert expected == bearer_token("ann", "hunter2")
