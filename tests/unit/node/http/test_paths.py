"""Each spelling of a path that IPFS Cluster accepts reaches its route, and passes the same checks."""

import re
from pathlib import Path

import pytest
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route
from starlette.types import ASGIApp, Message

from node.config.users import Role, User
from node.http.pinning_service import build_pinning_service
from node.http.rest.app import build_app
from tests.support.node.fakes import CID_V0, FakeConsensus, api_config, client_of, fake_backend

_SPELLINGS = ("{}/", "/{}", "//{}//")


def _rest(folder: Path, **changes: object) -> ASGIApp:
    return build_app(fake_backend(FakeConsensus(), api_config(folder, **changes)))


@pytest.mark.slow
@pytest.mark.parametrize("api", ["REST", "pinning"])
async def test_extra_slashes_reach_the_same_route_with_every_method(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, api: str
) -> None:
    def create(route: Route, path: str, _: object, methods: list[str]) -> None:
        async def name_route(request: Request) -> Response:
            return Response(headers={"route": f"{path} {request.path_params}"})

        original(route, path, name_route, methods=methods)

    original = Route.__init__
    monkeypatch.setattr(Route, "__init__", create)
    backend = fake_backend(FakeConsensus(), config := api_config(tmp_path))
    app = build_app(backend) if api == "REST" else build_pinning_service(backend, config)
    async with client_of(app) as client:
        for route, method in [(r, m) for r in app.routes for m in r.methods]:
            path = re.sub(r"\{.*?\}", CID_V0, route.path)
            paths = [path, path.replace("/", "//"), *(each.format(path) for each in _SPELLINGS)]
            answers = [await client.request(method, f"http://localhost{each}") for each in paths]
            reached = {(answer.status_code, answer.headers.get("route")) for answer in answers}
            assert {(200, answers[0].headers.get("route"))} == reached, (method, path)


@pytest.mark.parametrize("spelling", _SPELLINGS)
async def test_checks_judge_the_path_that_is_served(tmp_path: Path, spelling: str) -> None:
    app = _rest(tmp_path, api_users={"ann": User("a", Role.READ)}, cors_allowed_origins=("*",))
    url, ann = f"http://localhost{spelling}".format, ("ann", "a")
    async with client_of(app) as client:
        answers = [
            await client.get(url("/health")),
            await client.get(url("/health/alerts")),
            await client.post(url(f"/pins/{CID_V0}"), auth=ann),
            await client.post(url("/ipfs/gc"), auth=ann),
            await client.get(url("/ipfs/no-cid"), auth=ann, headers={"origin": "http://a.example"}),
        ]

    assert [204, 401, 403, 403, 400] == [answer.status_code for answer in answers]
    assert "access-control-allow-origin" not in answers[-1].headers


@pytest.mark.parametrize(
    ("path", "location"),
    [
        ("/pins/../peers/", "/peers?a=b%20c"),
        ("/./pins/a%2Fb", "/pins/a%2Fb?a=b%20c"),
        ("/pins/%2E%2e/../..", "/?a=b%20c"),
        ("/.//a.example", "/a.example?a=b%20c"),
        ("/./\\a.example", "/%5Ca.example?a=b%20c"),
    ],
)
async def test_path_with_dots_is_redirected_on_the_same_host(
    tmp_path: Path, path: str, location: str
) -> None:
    sent: list[Message] = []

    async def send(message: Message) -> None:
        sent.append(message)

    scope = {"type": "http", "method": "DELETE", "query_string": b"a=b%20c"}
    await _rest(tmp_path)(scope | {"path": path, "raw_path": path.encode()}, None, send)

    assert (307, location.encode()) == (sent[0]["status"], dict(sent[0]["headers"])[b"location"])


@pytest.mark.parametrize("method", ["POST", "DELETE"])
@pytest.mark.parametrize(("path", "status"), [("/pins/", 400), ("/pins//", 400), ("//pins", 204)])
async def test_empty_variable_in_place_of_a_cid_is_no_success(
    tmp_path: Path, method: str, path: str, status: int
) -> None:
    async with client_of(_rest(tmp_path)) as client:
        answer = await client.request(method, f"http://localhost{path}")

    assert status == answer.status_code
