"""``python - SECRET MULTIADDR...`` prints whether each peer accepts SECRET. It runs in a peer's container."""

import sys

import trio
from multiaddr import Multiaddr

from keys import ClusterSecret, Identity
from node import open_swarm
from raft_over_libp2p.host.errors import DialFailed


async def main(secret: str, *addresses: str) -> None:
    async with open_swarm(Identity.generate(), ClusterSecret.from_hex(secret)) as swarm:
        for address in addresses:
            place, _, peer = address.partition("/p2p/")
            try:
                await swarm.connect(peer, [Multiaddr(place)], timeout_s=20)
            except DialFailed as error:
                if "the same cluster secret" not in str(error):
                    raise  # A peer that cannot be reached has not refused the secret.
                sys.stdout.write("refused\n")
            else:
                sys.stdout.write("accepted\n")


if __name__ == "__main__":
    trio.run(main, *sys.argv[1:])
