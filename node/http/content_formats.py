"""Finds out from the query and from ``Accept`` in which form a client wants content.

The rules are those of https://specs.ipfs.tech/http-gateways/trustless-gateway/. The query wins over
``Accept``. A wish that cannot be met gets 400 if it is in the query, and 406 if it is in ``Accept``.
"""

import re
from collections.abc import Mapping
from typing import Final, cast

from starlette.requests import Request

from node.http.errors import APIError
from node.unixfs.content import Form
from node.unixfs.export import DagScope, Selection
from node.unixfs.listing import Page

_MEDIA_TYPES: Final[dict[Form, str]] = {
    "bytes": "application/octet-stream",
    "json": "application/json",
    "tar": "application/x-tar",
    "car": "application/vnd.ipld.car",
    "raw": "application/vnd.ipld.raw",
}
_FORMS: Final = {name: form for form, name in _MEDIA_TYPES.items()}
_CHOICES: Final = {
    "format": ("json", "tar", "car", "raw"),
    "dag-scope": ("block", "entity", "all"),
    "car-version": ("1",),
    "car-order": ("dfs", "unk"),
    "car-dups": ("y", "n"),
    "export": ("true", "false"),
}
_IN_ACCEPT: Final = ("version", "order", "dups")
"""The parameters of a CAR's media type. The query has them with the prefix ``car-``."""
_MAX_DIGITS: Final = 15
_ENTITY_BYTES: Final = re.compile(r"(-?[0-9]{1,30}):(-?[0-9]{1,30}|\*)")


def negotiate(request: Request) -> tuple[Form, Selection]:
    """Return the form of the answer, and the blocks that it has if it is a CAR. Raises ``APIError``."""
    given = request.query_params
    query = {key: given[key] for key in (*_CHOICES, "entity-bytes") if key in given}
    if problem := _problem(query):
        raise APIError(400, problem)
    options = _with_accept(query, ",".join(request.headers.getlist("accept")))
    form = cast("Form", options.pop("format", "bytes"))
    if form == "car":
        return form, _selection(options)
    if options and (form, options) != ("raw", {"dag-scope": "block"}):
        raise APIError(400, f"{min(options)} applies only to a CAR: add format=car")
    return form, Selection()


def page_of(request: Request) -> Page | None:
    """Return the part of a folder's entries that the query asks for, or None for all. Raises ``APIError``."""
    query = request.query_params
    if "offset" not in query and "limit" not in query:
        return None
    texts = {"offset": query.get("offset", "0"), "limit": query.get("limit", "9" * _MAX_DIGITS)}
    for key, text in texts.items():
        if not re.fullmatch(rf"[0-9]{{1,{_MAX_DIGITS}}}", text):
            raise APIError(
                400, f"{key} is a whole number of up to {_MAX_DIGITS} digits, not {text!r:.40}"
            )
    return Page(*map(int, texts.values()))


def media_type(form: Form, selection: Selection) -> str:
    """Return the ``Content-Type`` of an answer."""
    dups = {None: "", True: "; dups=y", False: "; dups=n"}[selection.has_duplicates]
    return _MEDIA_TYPES[form] + (f"; version=1; order=dfs{dups}" if form == "car" else "")


def _problem(options: Mapping[str, str]) -> str:
    for key, choices in _CHOICES.items():
        if key in options and options[key] not in choices:
            return f"{key} is {' or '.join(choices)}, not {options[key]!r:.40}"
    return ""


def _with_accept(query: dict[str, str], header: str) -> dict[str, str]:
    """Add the options of the best media type of IPFS that can be served. Other types choose no form."""
    problem, accepted = "", _accepted(header)
    for name, parameters in accepted:
        form = _FORMS.get(name)
        is_of_ipfs = name.startswith(("application/vnd.ipld.", "application/vnd.ipfs."))
        if not is_of_ipfs or query.get("format", form) != form:
            continue
        if form is None:
            problem = f"{name!r:.60} is not served, but {_MEDIA_TYPES['raw']} and .car are"
            continue
        named = {f"car-{k}": v for k, v in parameters.items() if form == "car" and k in _IN_ACCEPT}
        if not (problem := _problem(options := {"format": form, **named, **query})):
            return options
    if problem and not any(name in {"*/*", "application/*"} for name, _ in accepted):
        raise APIError(406, f"no type in Accept can be served: {problem}")
    return query


def _accepted(header: str) -> list[tuple[str, dict[str, str]]]:
    """Return the media types with their parameters, the most wanted first (RFC 9110, 12.5.1)."""
    weighted = []
    for entry in header.lower().split(","):
        parameters = dict(re.findall(r';\s*(\w+)\s*=\s*"?([^\s;"]+)', entry))
        text = parameters.get("q", "1")
        if weight := float(text) if re.fullmatch(r"[01]?\.[0-9]+|[01]\.?", text) else 1:
            weighted.append((weight, entry.partition(";")[0].strip(), parameters))
    return [
        (name, parameters) for _, name, parameters in sorted(weighted, key=lambda each: -each[0])
    ]


def _selection(options: Mapping[str, str]) -> Selection:
    scope = options.get("dag-scope", "entity" if "entity-bytes" in options else "all")
    if "entity-bytes" in options and scope != "entity":
        raise APIError(400, f"entity-bytes needs dag-scope=entity, not {scope}")
    if not (found := _ENTITY_BYTES.fullmatch(options.get("entity-bytes", "0:*"))):
        raise APIError(400, "entity-bytes is FROM:TO, such as 0:1023, 1024:* or -1024:*")
    first, last = int(found[1]), int(found[2].replace("*", "-1"))
    if first > last and (first < 0) == (last < 0):
        raise APIError(400, "entity-bytes ends before it begins")
    return Selection(
        cast("DagScope", scope),
        (first, last),
        has_duplicates=options["car-dups"] == "y" if "car-dups" in options else None,
        is_trustless=options.get("export") != "true",
    )
