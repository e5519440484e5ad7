from __future__ import annotations

import pytest

from tests.node.http.proxy.rig import Rig


@pytest.fixture
def rig() -> Rig:
    return Rig()
