"""A FastAPI service that is a member of an IPFS Cluster, and keeps its share as CAR files.

Run it beside Kubo: JOIN=<a member's multiaddr> CLUSTER_SECRET=<secret> uvicorn archive:app
"""

import os
import shutil
import subprocess
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from fastapi import FastAPI, HTTPException

from node import AsyncioClusterPeer, ClusterError, ContentStore, NotDone

CARS = Path("cars")


class Archive(ContentStore):
    def pin(self, cid: str) -> None:
        with TemporaryDirectory(dir=CARS) as folder, Path(folder, "part").open("wb") as file:
            subprocess.run(["ipfs", "dag", "export", cid], stdout=file, check=True, timeout=600)
            os.fsync(file)
            Path(file.name).replace(CARS / f"{cid}.car")
        subprocess.run(["sync", CARS], check=True)

    def unpin(self, cid: str) -> None:
        (CARS / f"{cid}.car").unlink(missing_ok=True)

    def list(self) -> list[str]:
        return [path.stem for path in CARS.iterdir() if path.suffix == ".car"]

    def free_bytes(self) -> int:
        return shutil.disk_usage(CARS).free


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    CARS.mkdir(exist_ok=True)
    join, secret = os.environ["JOIN"], os.environ["CLUSTER_SECRET"]
    listen = os.environ.get("LISTEN", "/ip4/0.0.0.0/tcp/9196")
    peer = AsyncioClusterPeer.open("peer", listen=listen, join=join, secret=secret, store=Archive())
    async with peer as app.state.cluster:
        yield


app = FastAPI(lifespan=lifespan)


@app.post("/pins/{cid}")
async def pin(cid: str, copies: int = 2) -> str:
    cluster: AsyncioClusterPeer = app.state.cluster
    try:
        await cluster.pin(cid, replication=copies, wait=True)
        return str(await cluster.status(cid))
    except ClusterError as error:
        raise HTTPException(409 if isinstance(error, NotDone) else 504, str(error)) from error
