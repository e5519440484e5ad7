"""``python -m tests.support.processes.python_peer`` runs one server, controlled by JSON lines."""

import sys

from tests.support.processes.python_peer.main import main

if __name__ == "__main__":
    main(sys.argv[1:])
