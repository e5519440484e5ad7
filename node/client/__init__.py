"""The clients of the HTTP API, for programs and for the commands.

Their logic is written once, as coroutines over a ``Transport``. The blocking transport never suspends
a coroutine, so the blocking client and the commands run the same code without an event loop.
"""
