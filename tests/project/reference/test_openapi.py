"""The OpenAPI files are valid and have the routes of the applications; the check of answers is strict."""

import re
import tomllib
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from unittest.mock import MagicMock

import httpx
import msgspec
import pytest
from openapi_spec_validator import OpenAPIV31SpecValidator

from docgen.openapi import Node, OpenAPI
from node.http.pinning_service import build_pinning_service
from node.http.rest.app import build_app
from tests.project.reference.conformance import PINNING, REST, TYPED_BODIES, Conformance, named
from tests.support.paths import PROJECT

_read = cache(OpenAPI.read)


@pytest.mark.parametrize("path", [REST, PINNING], ids=lambda path: path.name)
def test_file_is_valid_openapi_for_this_version(path: Path) -> None:
    document = _read(path).document
    project = tomllib.loads((PROJECT / "pyproject.toml").read_text())["project"]

    assert [] == [error.message for error in OpenAPIV31SpecValidator(document).iter_errors()]
    assert project["version"] == document["info"]["version"]


def test_files_have_exactly_the_routes_of_the_applications() -> None:
    apps = {REST: build_app(MagicMock()), PINNING: build_pinning_service(MagicMock(), MagicMock())}

    for path, app in apps.items():
        served = [f"{m} {route.path}" for route in app.routes for m in route.methods - {"HEAD"}]
        described = [operation.route for operation in _read(path).operations()]
        assert _without_names(served) == _without_names(described), path.name


def _without_names(routes: list[str]) -> set[str]:
    return {re.sub(r"{.*?}", "{}", route) for route in routes}


@pytest.mark.parametrize("name", TYPED_BODIES)
def test_object_has_the_types_of_its_typed_dict(name: str) -> None:
    declared = msgspec.json.schema(TYPED_BODIES[name])

    assert set(_types(OpenAPI(declared), declared)) == set(_types(_read(REST), named(name)))


def _types(api: OpenAPI, schema: Node, path: str = "") -> Iterator[tuple[str, str]]:
    """Yield the path of each field in ``schema`` with each JSON type that it may have."""
    schema = api.resolve(schema)
    kinds = schema.get("type", [])
    yield from ((path, kind) for kind in ([kinds] if isinstance(kinds, str) else kinds))
    yield from ((path, "null" if value is None else "string") for value in schema.get("enum", ()))
    for choice in schema.get("anyOf", ()):
        yield from _types(api, choice, path)
    for name, field in schema.get("properties", {}).items():
        yield from _types(api, field, f"{path}.{name}")
    if "items" in schema:
        yield from _types(api, schema["items"], f"{path}[]")


ERROR = {"code": 400, "message": "no", "outcome": "not-done"}


@pytest.mark.parametrize(
    ("status", "body", "headers", "problem"),
    [
        (400, ERROR | {"hint": ""}, {}, "'hint' was unexpected"),
        (400, {"code": 400, "message": "no"}, {}, "'outcome' is a required property"),
        (400, ERROR | {"code": "400"}, {}, "'400' is not of type 'integer'"),
        (400, ERROR | {"outcome": "maybe"}, {}, "'maybe' is not one of"),
        (400, ERROR, {"X-New": "1"}, "lacks the headers {'x-new'}"),
        (404, ERROR, {}, "did not send X-Raft-Applied-Index"),
        (409, ERROR, {}, "lacks 409"),
    ],
)
def test_answer_that_differs_from_the_file_is_refused(
    status: int, body: object, headers: dict[str, str], problem: str
) -> None:
    conformance, route = Conformance(_read(REST)), "GET /allocations/{cid}"
    right = httpx.Response(400, json=ERROR)
    wrong = httpx.Response(status, json=body, headers=headers)

    assert ERROR == conformance.check(route, right, right.content)
    with pytest.raises(AssertionError, match=re.escape(problem)):
        conformance.check(route, wrong, wrong.content)
