"""A FastAPI service that votes in an IPFS Cluster, and serves the pinset. It stores no content.

Start each service in its own folder. Set CLUSTER_SECRET to the same 64 hex digits for all of them:

    FOUNDER=yes uvicorn pin_service:app --port 8000
    LISTEN=/ip4/0.0.0.0/tcp/9197 uvicorn pin_service:app --port 8001
    curl localhost:8001/address                       # prints ADDRESS
    curl -X POST 'localhost:8000/members?address=ADDRESS'

A Go member joins with: ipfs-cluster-service daemon --bootstrap ADDRESS
"""

import asyncio
import logging
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import timedelta
from typing import Annotated

from fastapi import Depends, FastAPI, Query, Request
from fastapi.responses import JSONResponse, PlainTextResponse

from node import AsyncioConsensus, open_host
from pinstate import Pin
from raft_over_libp2p import NoState, OutcomeUnknown, RaftError

logging.basicConfig(level=logging.INFO)  # The member logs each new leader and member.
logging.getLogger("libp2p").setLevel(logging.CRITICAL)  # It logs each failed dial as an error.


async def follow(member: AsyncioConsensus) -> None:
    async for change in member.changes():
        logging.getLogger(__name__).info("the pinset has %d pins", len(change.state))


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    listen = os.getenv("LISTEN", "/ip4/0.0.0.0/tcp/9196")
    host = open_host("peer.key", listen, secret=os.environ["CLUSTER_SECRET"])
    founders: list[str] | None = [] if os.getenv("FOUNDER") else None
    # The member shuts down first. That ends the iteration, for which the task group waits.
    async with (
        asyncio.TaskGroup() as tasks,
        AsyncioConsensus.open(founders, host, "raft") as member,
    ):
        app.state.member = member
        tasks.create_task(follow(member))
        yield


app = FastAPI(lifespan=lifespan)
Member = Annotated[AsyncioConsensus, Depends(lambda: app.state.member)]


@app.get("/address", response_class=PlainTextResponse)
async def address(member: Member) -> str:
    return member.addresses[0]


@app.get("/members")
async def members(member: Member) -> dict[str, object]:
    return {"leader": str(member.leader()), "members": list(map(str, member.peers()))}


@app.post("/members")
async def add_member(member: Member, address: str) -> None:
    await member.log_add_peer(address)


@app.get("/pins")
async def pins(member: Member) -> dict[str, str]:
    await member.wait_for_sync(timeout_s=10)  # It then has every write that was acknowledged.
    try:
        return {pin.cid_text: pin.name for pin in member.state()}
    except NoState:  # Nothing was pinned yet.
        return {}


@app.put("/pins/{cid}")
async def pin(
    member: Member, cid: str, name: str, days: Annotated[int | None, Query(gt=0, lt=10**5)] = None
) -> None:
    await member.log_pin(Pin.of(cid, name=name, expire_at=timedelta(days) if days else None))


@app.delete("/pins/{cid}")
async def unpin(member: Member, cid: str) -> None:
    await member.log_unpin(Pin.of(cid))


@app.exception_handler(ValueError)
@app.exception_handler(RaftError)
async def report(_request: Request, error: Exception) -> JSONResponse:
    status = 400 if isinstance(error, ValueError) else 503
    return JSONResponse({"error": str(error)}, 504 if isinstance(error, OutcomeUnknown) else status)
