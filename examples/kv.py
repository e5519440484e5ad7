"""A replicated key-value store. Run it: python kv.py PORT FOUNDER..."""

import sys

from raft_over_libp2p import BlockingRaft, JSONState
from raft_over_libp2p.host import open_host


class Store(JSONState):
    data: dict[str, str] = {}

    def apply(self, op: tuple[str, str], now_s: float) -> None:
        self.data[op[0]] = op[1]


port, *founders = sys.argv[1:]
store = Store()
host = open_host(f"{port}.key", f"/ip4/127.0.0.1/tcp/{port}")
with BlockingRaft.serve(host, f"{port}.raft", store, founders=founders) as raft:
    for line in sys.stdin:
        match line.split():
            case ["set", key, value]:
                raft.propose((key, value))
                print("stored")
            case ["get", key]:
                print(raft.read(lambda: store.data.get(key)))
            case _:
                print("commands: set KEY VALUE, get KEY; the leader is", raft.leader())
