"""examples/kv.py with PySyncObj, to compare the lengths. Its reads may be stale."""

import sys

from pysyncobj import SyncObj, SyncObjConf, replicated


class Store(SyncObj):
    def __init__(self, port: str, others: list[str]) -> None:
        conf = SyncObjConf(journalFile=f"{port}.journal", fullDumpFile=f"{port}.dump")
        super().__init__(f"127.0.0.1:{port}", others, conf)
        self.data: dict[str, str] = {}

    @replicated
    def set(self, key: str, value: str) -> None:
        self.data[key] = value


store = Store(sys.argv[1], sys.argv[2:])
for line in sys.stdin:
    match line.split():
        case ["set", key, value]:
            store.set(key, value, sync=True)
            print("stored")
        case ["get", key]:
            print(store.data.get(key))
        case _:
            print("commands: set KEY VALUE, get KEY; the leader is", store.getStatus()["leader"])
