"""Gathers the overview of the content from counts and metrics that a test sets."""

from pathlib import Path

from keys.peer_id import PeerID
from node.content.counts.copy_counts import CopyCounts
from node.http.rest.app import build_app
from tests.support.node.cluster_fakes import Client
from tests.support.node.fakes import (
    A,
    B,
    FakeConsensus,
    FakeDirectory,
    FakeTracker,
    api_config,
    client_of,
    fake_backend,
    fake_overview,
)

OWN, OTHER = PeerID.parse(A), PeerID.parse(B)


def counts_with(**fields: object) -> CopyCounts:
    return CopyCounts(**{"complete": 5, "index": 7, "holders": (A, B)} | fields)


async def gathered(client: Client | None = None, leader: str | None = A, **content: object) -> dict:
    return await fake_overview(
        FakeConsensus(leader=leader), FakeDirectory(), FakeTracker(), client, **content
    ).gather()


async def metrics_with(folder: Path, **content: object) -> str:
    backend = fake_backend(
        FakeConsensus(),
        api_config(folder),
        overview=fake_overview(FakeConsensus(), None, None, **content),
    )
    async with client_of(build_app(backend)) as client:
        return (await client.get("/metrics")).text
