from __future__ import annotations

import pytest

from tests.node.http.proxy.rig import Rig
from tests.node.short_folder import short_folder

__all__ = ["short_folder"]


@pytest.fixture
def rig() -> Rig:
    return Rig()
