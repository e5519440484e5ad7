"""Print the peer ID of an identity file, and create the file if it is missing."""

import argparse
import sys

from keys.errors import InvalidIdentity
from keys.identity import Identity


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m keys", description=__doc__)
    parser.add_argument("file", help="contains the private key; keep it secret")
    try:
        print(Identity.load_or_create(parser.parse_args().file).peer_id)
    except (InvalidIdentity, OSError) as error:
        sys.exit(f"error: {error}")


if __name__ == "__main__":
    main()
