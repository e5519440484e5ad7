"""The generated pages, and the function that returns the text of each."""

from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from typing import Final

from docgen.commands import commands_page
from docgen.http_api import http_api_page
from docgen.python_api import python_api_page
from docgen.settings import settings_page

DOCS: Final = Path(__file__).parent.parent / "docs"
REFERENCE: Final = DOCS / "reference"

PAGES: Final[Mapping[str, Callable[[], str]]] = {
    "reference/settings.md": settings_page,
    "reference/commands.md": commands_page,
    "reference/http-api.md": partial(http_api_page, REFERENCE / "openapi.yaml"),
    "reference/pinning-service.md": partial(
        http_api_page, REFERENCE / "openapi-pinning-service.yaml"
    ),
    "embedding/api.md": python_api_page,
}
