# The public names. ``__init__.py`` reads them from here and imports each one when it is first used.

from .errors import DialFailed as DialFailed
from .errors import ListenFailed as ListenFailed
from .host import PeerSwarm as PeerSwarm
from .host import open_host as open_host
from .host import open_swarm as open_swarm
