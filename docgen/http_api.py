"""The page about an HTTP API, from its OpenAPI file."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from docgen.markdown import link, page, table
from docgen.openapi import ITEM_SCHEMA, Node, OpenAPI, Operation

_EVENT_STREAM: Final = "text/event-stream"


def http_api_page(path: Path) -> str:
    """Return the page for the OpenAPI file at ``path``."""
    api = OpenAPI.read(path)
    info = api.document["info"]
    return page(info["title"], path.name, [info["description"].strip(), *_Sections(api).blocks()])


class _Sections:
    """Renders the routes, and after them the parts that several routes share."""

    def __init__(self, api: OpenAPI) -> None:
        self._api = api
        self._components = api.document["components"]
        self._tags = [tag["name"] for tag in api.document["tags"]]
        self._groups: dict[str, list[Node]] = {}
        for parameter in self._components.get("parameters", {}).values():
            if "x-group" in parameter:
                self._groups.setdefault(parameter["x-group"], []).append(parameter)

    def blocks(self) -> Iterator[str]:
        operations = sorted(self._api.operations(), key=lambda each: self._tags.index(each.tag))
        yield "## Routes"
        yield table(
            ["Route", "Purpose"],
            [(link(f"`{op.route}`", op.route), op.node["summary"]) for op in operations],
        )
        for tag in self._tags:
            yield f"## {tag}"
            for operation in operations:
                if operation.tag == tag:
                    yield from self._operation(operation)
        for name, parameters in self._groups.items():
            yield f"## {name}"
            yield self._parameters(parameters)
        yield "## Response headers"
        headers = self._components["headers"]
        yield table(["Header", "Meaning"], [(f"`{n}`", _meaning(h)) for n, h in headers.items()])
        yield "## Objects"
        for name, schema in self._components["schemas"].items():
            yield f"### {name}"
            yield schema["description"].strip()
            yield table(["Field", "Type", "Meaning"], _fields(schema))

    def _operation(self, operation: Operation) -> Iterator[str]:
        node = operation.node
        yield f"### {operation.route}"
        yield f"{node['summary']}. {node.get('description', '')}".strip()
        taken = operation.parameters
        groups = [name for name, group in self._groups.items() if all(p in taken for p in group)]
        yield self._parameters([each for each in taken if each.get("x-group") not in groups])
        yield from (f"It takes the {link(name.lower(), name)}, too." for name in groups)
        if "requestBody" in node:
            body = self._api.resolve(node["requestBody"])
            yield f"Request body: {_content(body)}. {body.get('description', '')}".strip()
        # The introduction describes the default response.
        responses = [each for each in node["responses"].items() if each[0] != "default"]
        yield table(["Status", "Body", "Meaning"], [self._response(*each) for each in responses])

    def _parameters(self, parameters: list[Node]) -> str:
        rows = [(_parameter_name(p), _type(p["schema"]), _meaning(p)) for p in parameters]
        return table(["Parameter", "Type", "Meaning"], rows)

    def _response(self, status: str, node: Node) -> tuple[str, str, str]:
        response = self._api.resolve(node)
        meaning = (response | node)["description"]
        if names := ", ".join(f"`{name}`" for name in response.get("headers", ())):
            meaning += f" {link('Headers', 'Response headers')}: {names}."
        return status, _content(response), meaning


def _parameter_name(parameter: Node) -> str:
    name = parameter["name"]
    return f"`{{{name}}}`" if parameter["in"] == "path" else f"`{name}`"


def _meaning(node: Node) -> str:
    meaning: str = node.get("description", "")
    if "default" in node.get("schema", ()):
        meaning += f" Default: {_value(node['schema']['default'])}."
    return meaning


def _content(node: Node) -> str:
    forms = []
    for media_type, media in node.get("content", {}).items():
        if ITEM_SCHEMA in media:
            items = "events" if media_type == _EVENT_STREAM else "lines"
            forms.append(f"{items} of {_type(media[ITEM_SCHEMA])}")
        if media_type != "application/json" and ITEM_SCHEMA not in media:
            forms.append(f"`{media_type}`")
        elif "schema" in media:
            forms.append(_type(media["schema"]))
    return ", or ".join(forms) or "none"


def _fields(schema: Node, prefix: str = "") -> Iterator[tuple[str, str, str]]:
    """Yield a row for each field, and for the fields of objects in it that have no name."""
    for name, field in schema.get("properties", {}).items():
        optional = "" if name in schema.get("required", ()) else ", optional"
        yield f"`{prefix}{name}`", _type(field) + optional, field.get("description", "")
        yield from _fields(field, f"{prefix}{name}.")
        yield from _fields(field.get("items", {}), f"{prefix}{name}[].")


def _type(schema: Node) -> str:
    if "$ref" in schema:
        name = schema["$ref"].rpartition("/")[2]
        return link(name, name)
    if "oneOf" in schema:
        return " or ".join(map(_type, schema["oneOf"]))
    if "const" in schema:
        return _value(schema["const"])
    if "enum" in schema:
        return ", ".join(map(_value, schema["enum"]))
    kinds = schema.get("type", "any")
    return " or ".join(_kind(k, schema) for k in ([kinds] if isinstance(kinds, str) else kinds))


def _kind(kind: str, schema: Node) -> str:
    if kind == "array":
        return f"list of {_type(schema['items'])}"
    if kind == "object" and schema.get("additionalProperties"):
        return f"map of {_type(schema['additionalProperties'])}"
    return "time" if kind == "string" and schema.get("format") == "date-time" else kind


def _value(value: object) -> str:
    return f"`{value if isinstance(value, str) else json.dumps(value)}`"
