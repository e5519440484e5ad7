"""The HTTP API: the paths and JSON of IPFS Cluster, ``/raft/...``, and a web page at ``/``."""

from starlette.applications import Starlette
from starlette.middleware import Middleware

from node.http.application import build_application
from node.http.backend import Backend
from node.http.page.handlers import PageHandlers
from node.http.rest.add import AddHandlers
from node.http.rest.adopt import AdoptHandlers
from node.http.rest.bulk import BulkHandlers
from node.http.rest.check import CheckHandlers
from node.http.rest.content import ContentHandlers
from node.http.rest.health import HealthHandlers
from node.http.rest.leftovers import LeftoverHandlers
from node.http.rest.metrics import MetricsHandlers
from node.http.rest.moves import MoveHandlers
from node.http.rest.peers import PeerHandlers
from node.http.rest.pin_status import PinStatusHandlers
from node.http.rest.pins import PinHandlers
from node.http.rest.raft import RaftHandlers
from node.http.rest.search import SearchHandlers
from node.http.rest.snapshot import SnapshotHandlers
from node.http.rest.verify import VerifyHandlers
from node.http.rest.watch import WatchHandlers


def build_app(backend: Backend) -> Starlette:
    """Return the ASGI application."""
    pins = PinHandlers(backend)
    handlers = (
        PeerHandlers(backend),
        AddHandlers(backend),
        BulkHandlers(backend),
        PinStatusHandlers(backend),
        pins,  # After the others, because it has a route for all paths of pins.
        ContentHandlers(backend),
        HealthHandlers(backend),
        MetricsHandlers(backend),
        RaftHandlers(backend),
        SearchHandlers(backend),
        SnapshotHandlers(backend),
        CheckHandlers(backend),
        MoveHandlers(backend),
        VerifyHandlers(backend),
        LeftoverHandlers(backend),
        AdoptHandlers(backend),
        WatchHandlers(backend),
        PageHandlers(backend.history.body),
    )
    app = build_application([r for each in handlers for r in each.routes()], backend.config)
    app.user_middleware.append(Middleware(pins.shortcut))  # Last, so behind the access control.
    return app
