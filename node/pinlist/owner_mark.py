"""The name that a peer gives its pins on Kubo: ``NAME_PREFIX`` and the peer's ID.

The tracker writes this name. The reader of lists finds it in the output of ``ipfs pin ls``.
"""

import re
from typing import Final

NAME_PREFIX: Final = "raft-node "
OWNER_MARK: Final = re.compile(rf"{NAME_PREFIX}\w{{46,}}")
