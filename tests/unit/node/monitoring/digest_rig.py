"""Runs the comparison of digests on a peer of a ``World``."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import trio

from keys.peer_id import PeerID
from node.consensus.digests import digests_method
from node.consensus.policy import policy_of
from node.consensus.services import consensus_methods
from node.monitoring.digest_check import DigestCheck
from node.monitoring.events import Events
from node.rpc.client import RpcClient
from node.rpc.server import RpcServer
from node.rpc.wire import PROTOCOL_ID
from node.work.task import run_all
from tests.support.node.world import PEERS, World

NAMES = dict(zip(PEERS, ("node-1", "node-2", "node-3"), strict=True))


@asynccontextmanager
async def serve_digests(world: World, peer: PeerID, events: Events) -> AsyncIterator[DigestCheck]:
    consensus, host = world.peers[peer], world.swarm.host(peer)
    check = DigestCheck(consensus, RpcClient(host), events)
    methods = consensus_methods(consensus) | digests_method(consensus)
    host.serve(PROTOCOL_ID, RpcServer(methods, policy_of(consensus)).handle)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(run_all, check.tasks)
        yield check
        nursery.cancel_scope.cancel()
