"""Run a cluster of one peer and pin a CID. Run it: python examples/embed.py"""

import tempfile
from pathlib import Path

import trio
from multiaddr import Multiaddr

from keys.cluster_secret import ClusterSecret
from keys.identity import Identity
from node import Consensus, open_swarm
from pinstate.cid import cid_text, parse_cid
from pinstate.pin import Pin

CID = "QmY7Yh4UquoXHLPFo2XbhXkhBvFoPwmQUSa92pxnxjQuPU"


async def main(folder: Path) -> None:
    """Run a peer with its data in ``folder`` until one pin is committed."""
    identity, secret = Identity.generate(), ClusterSecret.generate()
    async with (
        open_swarm(identity, secret, [Multiaddr("/ip4/127.0.0.1/tcp/0")]) as swarm,
        Consensus.open([], swarm.host, folder / "raft", dial=swarm.dial) as consensus,
    ):
        await consensus.ready(timeout_s=20)
        await consensus.log_pin(Pin.of(parse_cid(CID)))
        for pin in consensus.state().list():
            print(cid_text(pin.cid), "is in the pinset of a majority of", len(consensus.peers()))


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as parent:
        trio.run(main, Path(parent))
