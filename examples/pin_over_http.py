"""Pin a file's CID through a daemon's HTTP API, and print the pinset.

Start a daemon first (`raft-node init`, `raft-node daemon`), then run:
    python examples/pin_over_http.py FILE [ADDRESS...]

The default address is 127.0.0.1:9094. The daemons may be Python or Go peers.
"""

import sys
from pathlib import Path

from node import ClusterClient, NotDone, OutcomeUnknown
from pinstate import cid_text, raw_sha256_cid


def main(file: str, *addresses: str) -> None:
    """Pin the CID of ``file`` and print the pinset."""
    path = Path(file)
    with ClusterClient(*addresses) as cluster:
        try:
            cluster.pin(cid_text(raw_sha256_cid(path.read_bytes())), name=path.name)
        except NotDone as error:
            sys.exit(f"not pinned: {error}")
        except OutcomeUnknown as error:
            sys.exit(f"perhaps pinned: {error}")
        for pin in cluster.pins():
            print(pin.cid_text, pin.name)


if __name__ == "__main__":
    if not sys.argv[1:]:
        sys.exit(__doc__)
    main(*sys.argv[1:])
