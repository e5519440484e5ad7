"""A FastAPI service that is a member of an IPFS Cluster, and keeps its share as CAR files.

Run it with: JOIN=<a member's multiaddr> CLUSTER_SECRET=<secret> uvicorn archive:app
To fetch from Go members, it also needs IPFS=<the multiaddr of a Kubo's API>.
"""

import asyncio
import os
import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext, suppress
from pathlib import Path
from typing import Any

from fastapi import FastAPI, HTTPException

from node import AsyncContentStore, AsyncioClusterPeer, ClusterError, NotDone

CARS, OPENED = Path("cars"), asyncio.Event()


class Archive(AsyncContentStore):
    async def pin(self, cid: str) -> None:
        await OPENED.wait()  # The member may get pins while it joins.
        for tries_left in reversed(range(30)):  # The other holders may still be fetching.
            with suppress(NotDone) if tries_left else nullcontext():
                await app.state.cluster.download(cid, CARS / f"{cid}.car", car=True, force=True)
                return
            await asyncio.sleep(1)

    async def unpin(self, cid: str) -> None:
        (CARS / f"{cid}.car").unlink(missing_ok=True)

    async def list(self) -> list[str]:
        return [path.stem for path in CARS.iterdir() if path.suffix == ".car"]

    async def free_bytes(self) -> int:
        return shutil.disk_usage(CARS).free


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    await asyncio.to_thread(CARS.mkdir, exist_ok=True)
    given: dict[str, Any] = {"join": os.environ["JOIN"], "secret": os.environ["CLUSTER_SECRET"]}
    given |= {"listen": os.getenv("LISTEN", "/ip4/0.0.0.0/tcp/9196"), "ipfs": os.getenv("IPFS")}
    async with AsyncioClusterPeer.open("peer", store=Archive(), **given) as app.state.cluster:
        OPENED.set()
        yield


app = FastAPI(lifespan=lifespan)


@app.post("/pins/{cid}")
async def pin(cid: str, copies: int = 2) -> str:
    try:
        await app.state.cluster.pin(cid, replication=copies, wait=True)
        return str(await app.state.cluster.status(cid))
    except ClusterError as error:
        raise HTTPException(409 if isinstance(error, NotDone) else 504, str(error)) from error
