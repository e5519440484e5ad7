"""Take the README's picture of the web page from a real cluster: ``make picture``.

Three peers run with an IPFS daemon each. For the five minutes that the charts show, clients add files
of Python's standard library through all peers. Meanwhile the leader is killed and started again.
Needs ``chromium`` on the PATH, and ``examples/demo`` on Python's path.
"""

import argparse
import itertools
import re
import socket
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

import httpx
import trio
from cluster import DemoCluster, DemoPeer, new_cluster, shared_kubo
from files import library_files

from node.limits import HISTORY_S
from tests.support.waiting import eventually
from tests.system.browser.chromium import BINARY, chromium

_WIDTH_PX: Final = 1080
_WAIT_S: Final = 120.0
_ADD_PAUSE_S: Final = 0.5


async def _add_files(peer: DemoPeer, files: Iterator[Path]) -> None:
    """Add one file after another. A file is skipped if the peer or the cluster is down."""
    for path in files:
        with suppress(httpx.TransportError):
            await peer.http.post(
                "/add", params={"name": path.name}, files={"file": (path.name, path.read_bytes())}
            )
        await trio.sleep(_ADD_PAUSE_S)


async def _work(cluster: DemoCluster) -> None:
    files = itertools.cycle(library_files())
    async with trio.open_nursery() as nursery:
        for peer in cluster.peers:
            nursery.start_soon(_add_files, peer, files)
        await trio.sleep(0.4 * HISTORY_S)
        leader, _ = await cluster.leader(within_s=_WAIT_S)
        await leader.daemon.kill()
        await trio.sleep(0.1 * HISTORY_S)
        await leader.daemon.start()
        await trio.sleep(0.5 * HISTORY_S)
        nursery.cancel_scope.cancel()


async def _shoot(peer: DemoPeer, private: list[str]) -> bytes:
    """Return a picture of the page once all copies are confirmed. It may show nothing of ``private``."""
    async with chromium() as browser:
        await browser.resize(_WIDTH_PX, 600)
        await browser.open(peer.url)
        is_safe = "!!document.querySelector('#copies .big.ok')"
        await eventually(lambda: browser.evaluate(is_safe), within_s=_WAIT_S, every_s=0.2)
        text = await browser.text("body")
        if found := [word for word in private if re.search(rf"(?<!\w){re.escape(word)}\b", text)]:
            raise RuntimeError(f"the page shows {found}: {text}")
        height_px = await browser.evaluate("document.documentElement.scrollHeight")
        await browser.resize(_WIDTH_PX, height_px)
        return await browser.screenshot()


async def _take_picture(folder: Path, ipfs: Path) -> bytes:
    async with new_cluster(folder, ipfs=ipfs) as cluster:
        await cluster.start(within_s=_WAIT_S)
        await _work(cluster)
        leader, _ = await cluster.leader(within_s=_WAIT_S)
        return await _shoot(leader, [str(folder), socket.gethostname()])


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="python -m tests.system.browser.picture", description=__doc__
    )
    parser.add_argument("file", type=Path, help="the PNG file to write")
    file = parser.parse_args().file
    if BINARY is None:
        sys.exit("error: the picture needs `chromium` on the PATH")
    ipfs = shared_kubo()
    with TemporaryDirectory() as folder:
        file.write_bytes(trio.run(_take_picture, Path(folder), ipfs))


if __name__ == "__main__":
    main()
