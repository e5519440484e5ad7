"""``/id``, ``/version``, ``/peers``, ``/raft/voters`` and ``/raft/leader/transfer``: the members.

IPFS Cluster answers errors with 500, and the removal of an unknown peer with 204. The statuses here are
more specific: 404 if the peer is not a member, 409 if the cluster's current state does not allow the
change, and 502 if the peer to be added does not answer or has another ID.
"""

from collections.abc import AsyncGenerator
from dataclasses import asdict
from typing import Final

import trio
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from keys.peer_id import PeerID
from node.config.peer_multiaddr import dialable_peer_address
from node.http.backend import Backend
from node.http.body import read_body
from node.http.errors import APIError, bad_request
from node.http.json_objects import JSONObject, StreamResponse, json_response, parse_object
from node.http.request_notes import note_subject
from node.rpc.peer_description import PeerDescription
from raft_over_libp2p.deadlines import time_left_s

_EXPECTED_BODY: Final = (
    'the body must be {"peer_multiaddress": "/ip4/.../tcp/.../p2p/12D3Koo..."} or'
    ' {"peer_id": "12D3Koo..."}'
)


class PeerHandlers:
    """Handlers of requests about the members and the leader."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend

    def routes(self) -> list[Route]:
        return [
            Route("/id", self._get_self, methods=["GET"]),
            Route("/version", self._get_version, methods=["GET"]),
            Route("/peers", self._list, methods=["GET"]),
            Route("/peers", self._add, methods=["POST"]),
            Route("/peers/{peer}", self._remove, methods=["DELETE"]),
            Route("/raft/voters/{peer}", self._set_vote, methods=["POST", "DELETE"]),
            Route("/raft/leader/transfer", self._transfer, methods=["POST"]),
        ]

    async def _get_self(self, _: Request) -> Response:
        return json_response(_to_json(await self._backend.directory.describe_self()))

    async def _get_version(self, _: Request) -> Response:
        return json_response({"version": (await self._backend.directory.describe_self()).version})

    async def _list(self, _: Request) -> StreamResponse:
        return StreamResponse(self._describe_peers())

    async def _describe_peers(self) -> AsyncGenerator[list[JSONObject]]:
        yield await self.describe()

    async def describe(self) -> list[JSONObject]:
        """Return the descriptions of all members."""
        return [_to_json(peer) for peer in await self._backend.directory.describe_peers()]

    async def _add(self, request: Request) -> Response:
        name, text = _peer_in_body(await read_body(request))
        note_subject(request.scope, text)
        timeout_s = self._backend.timeout_of(request.query_params)
        return json_response(await self.add(text, is_id=name == "peer_id", timeout_s=timeout_s))

    async def add(self, text: str, *, is_id: bool, timeout_s: float) -> JSONObject:
        """Add the peer with the ID or multiaddr ``text``, and return its description."""
        if is_id:
            peer = parse_peer_id(text)
            await self._backend.consensus.add_peer(peer, timeout_s=timeout_s)
        else:
            with bad_request("error decoding peer_multiaddress"):
                multiaddr = dialable_peer_address(text)
            peer = parse_peer_id(multiaddr.rpartition("/")[2])
            await self._backend.consensus.log_add_peer(multiaddr, timeout_s=timeout_s)
        return _to_json(await self._backend.directory.describe_peer(peer))

    async def _remove(self, request: Request) -> Response:
        peer = parse_peer_id(request.path_params["peer"])
        await self.remove(peer, timeout_s=self._backend.timeout_of(request.query_params))
        return Response(status_code=204, media_type="application/json")

    async def remove(self, peer: PeerID, *, timeout_s: float) -> None:
        """Remove ``peer`` from the cluster."""
        deadline = trio.current_time() + timeout_s
        # A removal that is refused must move no pins.
        await self._backend.consensus.check_removal(peer, timeout_s=timeout_s)
        # Move its pins while it can still provide the content, as IPFS Cluster does. The members move
        # the rest after the removal.
        with trio.move_on_after(time_left_s(deadline) / 2):
            await self._backend.content.repinning.vacate(peer)
        await self._backend.consensus.log_rm_peer(peer, timeout_s=time_left_s(deadline))

    async def _set_vote(self, request: Request) -> Response:
        peer = parse_peer_id(request.path_params["peer"])
        consensus = self._backend.consensus
        change = consensus.promote_peer if request.method == "POST" else consensus.demote_peer
        await change(peer, timeout_s=self._backend.timeout_of(request.query_params))
        return Response(status_code=204, media_type="application/json")

    async def _transfer(self, request: Request) -> Response:
        text = request.query_params.get("to", "")
        target = parse_peer_id(text) if text else None
        timeout_s = self._backend.timeout_of(request.query_params)
        leader = await self._backend.leadership.transfer(target, timeout_s=timeout_s)
        return json_response({"leader": str(leader)})


def _to_json(peer: PeerDescription) -> JSONObject:
    """Return ``api.ID`` of IPFS Cluster. Its client does not accept an empty ID of an IPFS daemon."""
    ipfs = asdict(peer.ipfs)
    if not peer.ipfs.id:
        del ipfs["id"]
    return asdict(peer) | {"ipfs": ipfs}


def _peer_in_body(body: bytes) -> tuple[str, str]:
    """Return the one field of the body, with its name."""
    with bad_request(f"error decoding request body: {_EXPECTED_BODY}"):
        given = parse_object(body)
    match [(name, given[name]) for name in ("peer_multiaddress", "peer_id") if given.get(name)]:
        case [(name, str(text))]:
            return name, text
    raise APIError(400, f"error decoding request body: {_EXPECTED_BODY}")


def parse_peer_id(text: str) -> PeerID:
    """Return the peer ID in a request, or raise APIError."""
    with bad_request("error decoding peer ID"):
        return PeerID.parse(text)
