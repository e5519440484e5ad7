"""What the client of an upload learns about an error of Kubo."""

from types import SimpleNamespace

import pytest

from node.errors import IPFSError
from node.ipfs.importer import ImportOptions, import_files
from node.ipfs.multipart import BadUpload
from node.ipfs.refusals import blaming_the_client


def test_wrapped_folder_without_a_name_is_the_fault_of_the_client() -> None:
    with pytest.raises(BadUpload, match="Mkdir"), blaming_the_client():
        raise IPFSError("no path given to Mkdir")


async def test_file_whose_root_block_is_empty_on_the_daemon_gets_advice() -> None:
    async def add(*_: object):
        yield {"Name": "file", "Hash": "QmY7Yh4UquoXHLPFo2XbhXkhBvFoPwmQUSa92pxnxjQuPU"}
        raise IPFSError("proto: required field ipfs.boxo.ipld.unixfs.pb.Data.Type not set")

    items = import_files(
        SimpleNamespace(add=add), None, "multipart/form-data; boundary=b", ImportOptions()
    )
    await anext(items)

    with pytest.raises(IPFSError, match=r"damaged copy of a block .* `raft-node pin verify`"):
        await anext(items)
