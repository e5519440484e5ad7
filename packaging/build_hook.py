"""Puts the manual into the wheel, so that a message can cite a page to a user without a clone."""

from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

_MANUAL = (
    *("README.md", "CHANGELOG.md", "SECURITY.md"),
    *("docs/**/*.md", "docs/**/*.png", "docs/**/*.svg", "docs/**/*.yaml", "docs/alerts.yml"),
)


class ManualHook(BuildHookInterface):
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        # An editable install reads the pages in the clone. A copy in site-packages would go stale.
        if version == "editable":
            return
        for pattern in _MANUAL:
            for file in sorted(Path(self.root).glob(pattern)):
                name = file.relative_to(self.root).as_posix()
                build_data["force_include"][str(file)] = f"node/manual/{name}"
