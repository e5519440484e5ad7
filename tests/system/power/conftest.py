"""Each test of this folder runs in a mount namespace of its own."""

import pytest

from tests.system.power.disk import missing_for_disks, private_mounts


@pytest.fixture(autouse=True)
def mounts():
    if missing := missing_for_disks():
        pytest.skip(missing)
    with private_mounts():
        yield
