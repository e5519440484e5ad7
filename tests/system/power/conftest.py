"""Each test of this folder runs in a mount namespace of its own."""

import pytest

from tests.support.long_cases import first_in_ci
from tests.system.power.disk import BTRFS, EMPTY_FILES, XFS, missing_for_disks, private_mounts


@pytest.fixture(autouse=True)
def mounts():
    if missing := missing_for_disks():
        pytest.skip(missing)
    with private_mounts():
        yield


@pytest.fixture(params=first_in_ci(1, [EMPTY_FILES, XFS, BTRFS]), ids=["ext4", "XFS", "Btrfs"])
def kind(request):
    """The file system of a test that names no others."""
    return request.param
