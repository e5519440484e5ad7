"""The guard of private content, for rigs that have no calls between members."""

from node.blocks.private_content import PrivateContent
from node.rpc.ipfs_network import IPFSNetwork

NOT_PRIVATE = PrivateContent(IPFSNetwork("other"), None, None)


class Withholding(PrivateContent):
    """The guard of a private Kubo whose fellow members all have other Kubos."""

    def __init__(self) -> None:
        super().__init__(IPFSNetwork("private"), None, lambda _: "connection")

    async def _keeps_private(self, _member) -> bool:
        return False
