"""The guard of private content, for rigs whose member has no private Kubo."""

from node.blocks.private_content import PrivateContent
from node.rpc.ipfs_network import IPFSNetwork

NOT_PRIVATE = PrivateContent(IPFSNetwork("other"), None, None)
