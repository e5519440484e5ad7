"""A peer's configuration: its folder, service.json and environment variables.

The names in ``__init__.pyi`` are imported when they are first used. A command with ``--host`` uses none.
"""

import lazy_loader

__getattr__, __dir__, __all__ = lazy_loader.attach_stub(__name__, __file__)
