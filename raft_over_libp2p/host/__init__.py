"""A py-libp2p host that is tuned for Raft, with an optional private network.

The public names are listed in ``__init__.pyi``. Each one is imported when it is first used.
"""

import lazy_loader

__getattr__, __dir__, __all__ = lazy_loader.attach_stub(__name__, __file__)
