# The public names. ``__init__.py`` reads them from here and imports each one when it is first used.

from .consensus import Consensus as Consensus
from .consensus_config import ConsensusConfig as ConsensusConfig
from .rpc.client import RpcClient as RpcClient
from .swarm.host import ListenFailed as ListenFailed
from .swarm.host import open_host as open_host
from .swarm.host import open_swarm as open_swarm
