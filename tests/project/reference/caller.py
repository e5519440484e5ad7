"""A client that checks each request and answer against an OpenAPI file."""

import json
import re
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import httpx

from docgen.openapi import OpenAPI
from tests.project.reference.conformance import Conformance
from tests.support.waiting import until


class Caller:
    """Calls one API of daemons that record the query parameters that they read in ``query_log``."""

    def __init__(self, path: Path, http: httpx.Client, query_log: Path) -> None:
        self.conformance = Conformance(OpenAPI.read(path))
        self.http = http
        self._query_log = query_log
        self._read: dict[str, set[str]] = defaultdict(set)

    def __call__(
        self,
        route: str,
        argument: str = "",
        *,
        status: int | None = 200,
        lines: Sequence[Mapping[str, object]] = (),
        **options: Any,
    ) -> Any:
        """Call ``route``, with ``argument`` in its path. Return the checked body.

        ``lines`` or the option ``json`` is a correct body. ``options`` are those of httpx.
        """
        for value in [options["json"]] if "json" in options else lines:
            self.conformance.check_body(route, value)
        if lines:
            options["content"] = "".join(f"{json.dumps(line)}\n" for line in lines)
        with self.stream(route, argument, **options) as response:
            body = response.read()
        assert status in {None, response.status_code}, (route, response.status_code, body)
        return self.conformance.check(route, response, body)

    @contextmanager
    def stream(self, route: str, argument: str = "", **options: Any) -> Iterator[httpx.Response]:
        """Yield the unread answer of ``route``."""
        method, path = re.sub(r"{.*?}", argument, route).split()
        self._query_log.write_text("")
        # The daemon records no look-ups in an empty query.
        params = options.pop("params", {"unused": ""})
        with self.http.stream(method, path, params=params, **options) as response:
            names = set(self._query_log.read_text().split())
            yield response
        self._read[route] |= names

    def until(
        self, holds: Callable[[Any], object], route: str, argument: str = "", **options: Any
    ) -> Any:
        """Call ``route`` until its body ``holds``, and return that."""
        return until(
            lambda: self(route, argument, status=None, **options), holds, explain=lambda: route
        )

    def check_coverage(self) -> None:
        """Check that each route has succeeded, and has read exactly its query parameters."""
        operations = self.conformance.operations
        assert operations.keys() == self.conformance.succeeded
        for route, operation in operations.items():
            names = {each["name"] for each in operation.parameters if each["in"] == "query"}
            # A handler finds ``meta-KEY`` without a look-up.
            assert names - {"meta-KEY"} == self._read[route], (route, self._read[route])
