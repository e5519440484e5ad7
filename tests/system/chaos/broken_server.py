"""An in-memory pin server with one kind of fault, to test that the checks of a history find it."""

import json
import random
from typing import Final, Literal, TypeAlias
from urllib.parse import parse_qs, urlsplit

import trio

from tests.system.chaos.api_client import Answer

Lie: TypeAlias = Literal["none", "stale read", "forgotten write", "refusal of what was done"]

_LIE_ODDS: Final = 0.02
_MAX_DELAY_S: Final = 0.01


class BrokenServer:
    """Serves the part of a peer's API that :class:`~tests.system.chaos.workload.Workload` uses.

    A later write can hide a lie, so the order of the calls must depend on the seed alone. The server
    therefore has no socket, and stands in for its own connections.
    """

    def __init__(self, lie: Lie, seed: int) -> None:
        self.number = 1
        self.pins: dict[str, str] = {}
        self.lies = 0
        self._lie = lie
        self._dice = random.Random(seed)
        self._before: dict[str, str] = {}
        """The value of each CID before its last write."""

    def connection(self) -> BrokenServer:
        return self

    def close(self) -> None:
        pass

    async def request(self, method: str, target: str, **_: float) -> Answer:
        await trio.sleep(self._dice.random() * _MAX_DELAY_S)
        answer = self._answer(method, target)
        await trio.sleep(self._dice.random() * _MAX_DELAY_S)
        return answer

    def _answer(self, method: str, target: str) -> Answer:
        url = urlsplit(target)
        cid = url.path.rpartition("/")[2]
        if method == "GET":
            return self._read(cid)
        name = parse_qs(url.query)["name"][0] if method == "POST" else ""
        if method == "DELETE" and cid not in self.pins:
            return _response(404, {"outcome": "not-done", "message": "not pinned"})
        is_forgotten = self._lies("forgotten write")
        if not is_forgotten:
            self._before[cid] = self.pins.get(cid, "")
            self.pins[cid] = name
            if not name:
                del self.pins[cid]
        if not is_forgotten and self._lies("refusal of what was done"):
            return _response(503, {"outcome": "not-done", "message": "refused"})
        return _response(200, {"cid": cid, "name": name})

    def _read(self, cid: str) -> Answer:
        pins = self._before if cid in self._before and self._lies("stale read") else self.pins
        if not pins.get(cid):
            return _response(404, {"outcome": "not-done", "message": "not pinned"})
        return _response(200, {"cid": cid, "name": pins[cid]})

    def _lies(self, lie: Lie) -> bool:
        lies = self._lie == lie and self._dice.random() < _LIE_ODDS
        self.lies += lies
        return lies


def _response(status: int, body: dict[str, str]) -> Answer:
    return Answer(status, {"x-raft-consistency": "linearizable"}, json.dumps(body).encode())
