"""The packages in ``packaging/stand_ins``, which take the place of libp2p's dependencies without a wheel."""

import os

from tests.support.paths import PROJECT

FOLDER = PROJECT / "packaging/stand_ins"
REQUIREMENTS = PROJECT / "requirements/stand-ins.txt"
PYTHONPATH = os.pathsep.join(map(str, sorted(FOLDER.iterdir())))
"""With this value of PYTHONPATH, any Python imports the stand-ins, and not the real packages."""
