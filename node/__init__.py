"""A peer of an IPFS Cluster: swarm, consensus, RPC, HTTP API and command line.

Programs embed a ``ClusterPeer`` or use a ``ClusterClient``; operators run ``raft-node``. The public names
are listed in ``__init__.pyi``. Each one is imported when it is first used.
"""

import lazy_loader

__getattr__, __dir__, __all__ = lazy_loader.attach_stub(__name__, __file__)
