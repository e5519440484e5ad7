"""The folders that tests read."""

from pathlib import Path
from typing import Final

PROJECT: Final = Path(__file__).resolve().parents[2]
VECTORS: Final = PROJECT / "tests" / "support" / "vectors"
"""Bytes and folders that Go or a release wrote."""
