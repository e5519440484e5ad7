"""Compares HTTP answers with an OpenAPI file, and remembers which parts of the file they showed.

The file allows unknown fields, because later versions may add some. This check allows none.
"""

import json
from collections.abc import Iterator
from typing import Any, Final

import httpx
from jsonschema import Draft202012Validator
from jsonschema.exceptions import best_match

from docgen.openapi import ITEM_SCHEMA, Node, OpenAPI
from docgen.pages import REFERENCE
from node.api.usage_results import MemberUsage, Space, Usage
from node.monitoring.overview_body import MemberView, OverviewBody
from node.monitoring.status_body import MemberStatus, StatusBody
from node.monitoring.task_status import TaskStatus
from node.monitoring.write_history import HistoryBody

REST: Final = REFERENCE / "openapi.yaml"
PINNING: Final = REFERENCE / "openapi-pinning-service.yaml"

TYPED_BODIES: Final = {
    "Overview": OverviewBody,
    "MemberOverview": MemberView,
    "RaftStatus": StatusBody,
    "RaftMember": MemberStatus,
    "BackgroundTask": TaskStatus,
    "History": HistoryBody,
    "Usage": Usage,
    "MemberUsage": MemberUsage,
    "Space": Space,
}
"""The objects for which the code has a ``TypedDict`` or a ``Struct``. Many of their fields are usually null."""

_FRAMING: Final = {"date", "content-type", "content-length", "transfer-encoding", "connection"}
_OF_ANY_ROUTE: Final = {401, 403, 413, 431}
"""Statuses that a route need not list."""


class Conformance:
    """Raises ``AssertionError`` for an answer that the file does not describe."""

    def __init__(self, api: OpenAPI) -> None:
        self.api = api
        self.operations = {operation.route: operation for operation in api.operations()}
        self.succeeded: set[str] = set()
        """The routes that had a successful answer."""
        self._seen: set[str] = set()

    def check(self, route: str, response: httpx.Response, body: bytes) -> Any:
        """Check an answer of ``route``. Return its JSON value, or the list of its lines or events."""
        status, responses = response.status_code, self.operations[route].node["responses"]
        assert str(status) in responses or status in _OF_ANY_ROUTE, (
            f"{route} lacks {status}: {body}"
        )
        described = self.api.resolve(responses.get(str(status), responses["default"]))
        self._check_headers(route, described.get("headers", {}), response.headers)
        if response.is_success:
            self.succeeded.add(route)
        if "content" not in described:
            assert not body, f"{route} has no body with {status}"
            return None
        media_type = response.headers["content-type"].partition(";")[0]
        assert media_type in described["content"], f"{route} lacks the type {media_type}"
        media = described["content"][media_type]
        if media_type == "text/event-stream":
            return [self.check_value(media[ITEM_SCHEMA], event) for event in events_in(body)]
        if "trailer" in response.headers:
            return [self.check_value(media[ITEM_SCHEMA], json.loads(x)) for x in body.splitlines()]
        return self.check_value(media["schema"], json.loads(body)) if media else body

    def check_body(self, route: str, value: object) -> None:
        """Check the body of a request, or one of its lines."""
        body = self.api.resolve(self.operations[route].node["requestBody"])
        media = body["content"]["application/json"]
        self.check_value(media.get(ITEM_SCHEMA) or media["schema"], value)

    def check_value(self, schema: Node, value: Any) -> Any:
        """Check and return ``value``."""
        strict = self._strict(schema)
        error = best_match(_validator(strict).iter_errors(value))
        assert error is None, f"{error.json_path}: {error.message}, in {value}"
        self._seen.update(_fields_in(strict, value))
        return value

    def unseen_fields(self) -> set[str]:
        """Return the fields that had no value but null so far, such as ``Peer.ipfs.id``."""
        schemas = self.api.document["components"]["schemas"]
        fields = {f for name in schemas for f in _fields_of(self._strict(named(name)))}
        return fields - self._seen

    def _check_headers(self, route: str, described: Node, headers: httpx.Headers) -> None:
        unknown = headers.keys() - _FRAMING - {name.lower() for name in described}
        assert not unknown, f"{route} lacks the headers {unknown}"
        for name, reference in described.items():
            header = self.api.resolve(reference)
            if name in headers:
                self.check_value(header["schema"], headers[name])
            else:
                assert not header.get("required"), f"{route} did not send {name}"

    def _strict(self, schema: Node, name: str = "") -> Node:
        """Return ``schema`` without references, and with each object closed and named."""
        if "$ref" in schema:
            return self._strict(self.api.resolve(schema), schema["$ref"].rpartition("/")[2])
        strict = dict(schema)
        for key in {"items", "additionalProperties"} & schema.keys():
            strict[key] = self._strict(schema[key], name)
        if "oneOf" in schema:
            strict["oneOf"] = [self._strict(each, name) for each in schema["oneOf"]]
        if "properties" in schema:
            fields = {k: self._strict(v, f"{name}.{k}") for k, v in schema["properties"].items()}
            strict |= {"title": name, "properties": fields, "additionalProperties": False}
        return strict


def named(name: str) -> Node:
    """Return a reference to the object ``name``."""
    return {"$ref": f"#/components/schemas/{name}"}


def events_in(body: bytes) -> Iterator[Node]:
    """Yield the whole server-sent events in ``body``, with their data decoded."""
    for block in body.decode().split("\n\n")[:-1]:
        if event := dict(x.split(": ", 1) for x in block.splitlines() if not x.startswith(":")):
            yield event | {"data": json.loads(event["data"])}


def _validator(schema: Node) -> Draft202012Validator:
    return Draft202012Validator(schema, format_checker=Draft202012Validator.FORMAT_CHECKER)


def _fields_of(schema: Node) -> Iterator[str]:
    for key, field in schema.get("properties", {}).items():
        if field.get("type") != "null":
            yield f"{schema['title']}.{key}"
        yield from _fields_of(field)
    if "items" in schema:
        yield from _fields_of(schema["items"])


def _fields_in(schema: Node, value: object) -> Iterator[str]:
    """Yield the fields that are not null in a valid ``value``."""
    for choice in schema.get("oneOf", ()):
        if _validator(choice).is_valid(value):
            yield from _fields_in(choice, value)
    if isinstance(value, list) and "items" in schema:
        for item in value:
            yield from _fields_in(schema["items"], item)
    if isinstance(value, dict):
        for key, item in value.items():
            field = schema.get("properties", {}).get(key)
            if field is not None and item is not None:
                yield f"{schema['title']}.{key}"
            yield from _fields_in(field or schema.get("additionalProperties") or {}, item)
