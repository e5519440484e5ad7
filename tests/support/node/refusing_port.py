"""A TCP port that refuses connections, and that no other test can take meanwhile."""

import socket
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def refusing_port() -> Iterator[int]:
    """Yield a port of 127.0.0.1 that the client's end of a connection holds.

    A socket that is only bound would not do: macOS ignores connections to it instead of refusing them.
    """
    with socket.create_server(("127.0.0.1", 0)) as server, socket.socket() as holder:
        holder.bind(("127.0.0.1", 0))
        holder.connect(server.getsockname())
        yield holder.getsockname()[1]
