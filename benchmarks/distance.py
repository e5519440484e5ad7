"""Puts a distance between processes on one machine, with the router of the chaos tests."""

import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from time import perf_counter
from typing import Final

from benchmarks.plan import LeftOut
from benchmarks.validity import InvalidRun
from tests.support.processes.namespaces import missing_for_namespaces
from tests.system.chaos.network import open_network
from tests.system.chaos.router import Condition

_ADDRESS: Final = "10.78.0.1"
_ROUTING: Final = (
    # With packets of the usual size, the router would need a core for one large upload.
    "ip link set chaos mtu 32000 txqueuelen 10000",
    f"ip route add {_ADDRESS} dev chaos src {_ADDRESS} congctl cubic table 7",
    # The kernel delivers a packet for its own address only when that returns from the router.
    "ip rule add pref 2 lookup local",
    "ip rule del pref 0",
    f"ip rule add pref 1 iif lo to {_ADDRESS} lookup 7",
)
_SETTINGS: Final = {"chaos/accept_local": "1", "chaos/rp_filter": "0", "all/rp_filter": "0"}


@contextmanager
def far_address(round_trip_s: float) -> Iterator[str]:
    """Yield an address to which each connection has this round trip. Loopback stays near.

    The calling thread is in a new network namespace during the block, and so are the threads and
    processes that it starts.
    """
    if missing := missing_for_namespaces():
        raise LeftOut(missing)
    with open_network([_ADDRESS], seed=0) as network, network.namespaces[0].entered():
        network.disturb("delay", Condition(delay_s=round_trip_s / 2))
        for name, value in _SETTINGS.items():
            Path("/proc/sys/net/ipv4/conf", name).write_text(value)
        for command in _ROUTING:
            subprocess.run(command.split(), check=True)
        _connect_s()  # This one also waits for the start of the router.
        if (took_s := _connect_s()) < round_trip_s:
            raise InvalidRun(f"the router delays no packets: a connection took {took_s:.4f} s")
        yield _ADDRESS


def _connect_s() -> float:
    with socket.create_server((_ADDRESS, 0)) as server:
        began = perf_counter()
        socket.create_connection(server.getsockname(), timeout=30).close()
        return perf_counter() - began
