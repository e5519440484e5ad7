"""An error of Kubo that an upload's body caused becomes ``BadUpload``."""

from __future__ import annotations

import pytest

from node.errors import IPFSError
from node.ipfs.multipart import BadUpload
from node.ipfs.refusals import blaming_the_client


def test_wrapped_folder_without_a_name_is_the_fault_of_the_client() -> None:
    with pytest.raises(BadUpload, match="Mkdir"), blaming_the_client():
        raise IPFSError("no path given to Mkdir")
