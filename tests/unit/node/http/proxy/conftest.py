import pytest

from tests.support.node.proxy_rig import Rig
from tests.support.node.short_folder import short_folder

__all__ = ["short_folder"]


@pytest.fixture
def rig() -> Rig:
    return Rig()
