"""Lets ``RaftCluster`` control a replicated dict, with a subset of the test peers' commands."""

import argparse
import hashlib
import os
from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import cycle
from pathlib import Path
from typing import Final

from keys.identity import Identity
from tests.support.processes.python_peer.bench import closed_loop
from tests.support.processes.python_peer.console import Command, Console
from tests.support.processes.python_peer.load_meter import Figures, LoadMeter

KEYS: Final = cycle([f"key {number}" for number in range(1000)])
"""Writes reuse their keys, so that a faster contender does not get a larger state."""


@dataclass(frozen=True, slots=True)
class PeerFlags:
    """The command line of a peer. Addresses are multiaddrs without a peer ID."""

    identity: Identity
    folder: Path
    listen: str
    others: Mapping[str, str]
    """The address of each other voter, by peer ID."""
    secret: str | None

    @staticmethod
    def parse() -> PeerFlags:
        """Parse the flags that ``PeerProcess`` passes, and ignore all others."""
        parser = argparse.ArgumentParser(allow_abbrev=False)
        for flag in ("--seed", "--data", "--listen", "--peers", "--secret"):
            parser.add_argument(flag)
        flags, _ = parser.parse_known_args()
        peers = (peer.split("@") for peer in flags.peers.split(","))
        others = {peer_id: address for peer_id, address in peers if address}
        identity = Identity(bytes.fromhex(flags.seed))
        return PeerFlags(identity, Path(flags.data), flags.listen, others, flags.secret)


class ReplicatedDict(ABC):
    """One peer's copy of a dict."""

    @abstractmethod
    def is_leader(self) -> bool: ...

    @abstractmethod
    async def put(self, key: str, value: bytes) -> object:
        """Return when this peer has applied the write. Raise if the write fails."""

    @abstractmethod
    def state(self) -> tuple[int, Mapping[str, bytes]]:
        """Return the number of applied writes, and the contents."""

    async def load(self, value: bytes, in_flight: int, meter: LoadMeter) -> Figures:
        """Keep ``in_flight`` writes in flight until ``meter.end``."""
        return await closed_loop(lambda: self.put(next(KEYS), value), in_flight, meter)


async def serve(peer: ReplicatedDict, flags: PeerFlags) -> None:
    """Run commands until standard input ends."""
    console = Console()
    peer_id = str(flags.identity.peer_id)
    await console.send({"event": "ready", "id": peer_id, "addrs": [flags.listen]})
    commands: dict[str, Command] = {
        "status": _status,
        "apply": _apply,
        "bench": _bench,
        "state": _state,
    }
    await console.serve({name: partial(command, peer) for name, command in commands.items()})


async def _status(peer: ReplicatedDict) -> dict[str, object]:
    return {"state": "Leader" if peer.is_leader() else "Follower"}


async def _apply(peer: ReplicatedDict, data: Sequence[str], **_: object) -> dict[str, object]:
    for value in data:
        await peer.put(next(KEYS), bytes.fromhex(value))
    return {"indexes": []}


async def _bench(
    peer: ReplicatedDict,
    warm_up_s: float,
    seconds: float,
    bytes: int,  # noqa: A002 - the name of the field in the command
    in_flight: int,
) -> Figures:
    return await peer.load(os.urandom(bytes), in_flight, LoadMeter(warm_up_s, seconds))


async def _state(peer: ReplicatedDict) -> dict[str, object]:
    count, contents = peer.state()
    digest = hashlib.sha256(repr(sorted(contents.items())).encode())
    return {"count": count, "digest": digest.hexdigest()}
