"""The generated pages, and the function that returns the text of each."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from typing import Final

from docgen.commands import commands_page
from docgen.http_api import http_api_page
from docgen.settings import settings_page

REFERENCE: Final = Path(__file__).parent.parent / "docs" / "reference"

PAGES: Final[Mapping[str, Callable[[], str]]] = {
    "settings.md": settings_page,
    "commands.md": commands_page,
    "http-api.md": partial(http_api_page, REFERENCE / "openapi.yaml"),
    "pinning-service.md": partial(http_api_page, REFERENCE / "openapi-pinning-service.yaml"),
}
