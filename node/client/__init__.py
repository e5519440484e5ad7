"""The clients of the HTTP API, for programs and for the commands.

Their logic is written once, as coroutines over a ``Transport``. The blocking transport never suspends
a coroutine, so the blocking client and the commands run the same code without an event loop.
"""

from importlib.util import find_spec

if find_spec("httpx") is None:
    raise ModuleNotFoundError(
        "the cluster clients need httpx. Install raft-over-libp2p with its extra 'daemon' "
        "(docs/install.md)",
        name="httpx",
    )
