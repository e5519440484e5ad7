"""The network between the peers. Starts the router, and combines the conditions of all faults."""

import json
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import reduce
from typing import Final

from tests.support.processes.namespaces import Namespace, open_namespace
from tests.system.chaos.router import Condition, Counts

_END_S: Final = 10.0


class Network:
    """Namespaces connected by a router. The conditions of simultaneous faults are combined."""

    def __init__(self, namespaces: Sequence[Namespace], router: subprocess.Popen[bytes]) -> None:
        self.namespaces = namespaces
        self._router = router
        self._conditions: dict[object, Condition] = {}

    def disturb(self, fault: object, condition: Condition) -> None:
        """Set the condition of ``fault``. It replaces the previous condition of this fault."""
        self._conditions[fault] = condition
        self._tell()

    def settle(self, fault: object) -> None:
        """Remove the condition of ``fault``."""
        self._conditions.pop(fault, None)
        self._tell()

    def heal(self) -> None:
        self._conditions.clear()
        self._tell()

    def _tell(self) -> None:
        whole = reduce(Condition.merged, self._conditions.values(), Condition())
        if self._router.stdin is None or self._router.poll() is not None:
            raise RuntimeError("the router has ended")
        # The line has at most some KiB, so writing it to the pipe does not block.
        self._router.stdin.write(whole.to_json().encode() + b"\n")
        self._router.stdin.flush()

    def end(self) -> Counts:
        """End the router and return its counts."""
        said, _ = self._router.communicate(timeout=_END_S)
        return Counts(**json.loads(said))


@contextmanager
def open_network(addresses: Sequence[str], seed: int) -> Iterator[Network]:
    """Create a namespace for each address, and connect them by a router with ``seed``."""
    namespaces: list[Namespace] = []
    try:
        for address in addresses:
            namespaces.append(open_namespace(address))
        with connected(namespaces, seed) as network:
            yield network
    finally:
        for namespace in namespaces:
            namespace.close()


@contextmanager
def connected(namespaces: Sequence[Namespace], seed: int) -> Iterator[Network]:
    """Connect the TUN devices of ``namespaces`` by a router with ``seed``."""
    ports = [f"{namespace.tun_fd}={namespace.address}" for namespace in namespaces]
    with subprocess.Popen(
        [sys.executable, "-m", "tests.system.chaos.router", str(seed), *ports],
        stdin=subprocess.PIPE, stdout=subprocess.PIPE,
        pass_fds=[namespace.tun_fd for namespace in namespaces],
    ) as router:  # fmt: skip
        try:
            yield Network(namespaces, router)
        finally:
            router.kill()
