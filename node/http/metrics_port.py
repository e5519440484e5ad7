"""The port of ``observations.metrics``. It serves only ``/metrics``, and asks for no password.

The metrics contain numbers and the peer IDs of members, but no names, CIDs, addresses or secrets.

On loopback, the port refuses unknown host names as the APIs do, because a web page could otherwise read
it by DNS rebinding. An operator who opens it to other machines has published the metrics. It then
answers to any name, since Prometheus usually knows its targets by name and has no password to show.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route
from starlette.types import ASGIApp, Receive, Scope, Send

from node.config.settings import APIConfig, NodeConfig
from node.http.backend import Backend
from node.http.errors import Failure
from node.http.middleware import middleware_for
from node.http.rest.metrics import MetricsHandlers, metrics_response
from node.http.server.binding import is_local

MAX_CONNECTIONS: Final = 16
"""Maximum number of connections to the metrics port.

These connections are part of ``RESERVED_FILES``. At the limit, a new client replaces the one that has been
idle longest.
"""


def server_config(config: NodeConfig) -> APIConfig:
    """Return the settings of the metrics server. Of the REST API's settings, only the host names apply."""
    return replace(
        config.api,
        section="observations.metrics",
        listen_key="prometheus_endpoint",
        listen_multiaddrs=(config.metrics_multiaddr,) if config.metrics_multiaddr else (),
        is_enabled=True,
        ssl_cert_file=None,
        ssl_key_file=None,
        read_timeout_s=10.0,
        read_header_timeout_s=5.0,
        write_timeout_s=30.0,
        idle_timeout_s=300.0,
        max_header_bytes=4096,
        basic_auth=None,
        api_users={},
        is_open=True,
        log_file=None,
        headers={},
        cors_allowed_origins=(),
    )


def build(backend: Backend, config: NodeConfig) -> ASGIApp:
    """Return the ASGI application."""
    of_api = MetricsHandlers(backend)

    async def metrics(_: Request) -> Response:
        await backend.overview.content.refresh()
        of_ipfs = "".join(_ipfs_metrics(backend, config.metrics.disk_metric_type))
        return metrics_response(of_api.text() + of_ipfs.encode())

    routes = [Route("/metrics", metrics, methods=["GET"])]
    guards = middleware_for(server_config(config), Failure.response)
    guarded, public = Starlette(routes=routes, middleware=guards), Starlette(routes=routes)

    async def answer(scope: Scope, receive: Receive, send: Send) -> None:
        await (guarded if is_local(scope["server"]) else public)(scope, receive, send)

    return answer


def _ipfs_metrics(backend: Backend, disk_metric: str) -> Iterator[str]:
    """Yield the metrics of IPFS Cluster about the IPFS daemon, with their names and types in Go.

    prometheus_client cannot write them, because it appends ``_total`` to the name of a counter.
    """
    activity = backend.ipfs.activity
    disk = backend.monitor.latest(disk_metric).get(backend.consensus.peer_id)
    for name, kind, text, value in (
        ("pins_ipfs_pins", "gauge", "Pins on the IPFS daemon.", max(activity.pins.total(), 0)),
        ("pins_pin_add", "counter", "Attempts to pin a CID on the IPFS daemon.", activity.pin_adds),
        ("pins_pin_add_errors", "counter", "Attempts to pin that failed.", activity.pin_add_errors),
        ("blocks_put", "counter", "Uploads, and streams of blocks from members.", activity.puts),
        ("blocks_put_errors", "counter", "Uploads and streams that failed.", activity.put_errors),
        ("blocks_added", "counter", "Blocks in these uploads and streams.", activity.blocks),
        ("blocks_added_size", "counter", "Bytes in these blocks.", activity.block_bytes),
        ("informer_disk", "gauge", "Weight of the disk metric.", disk.weight if disk else 0),
    ):
        full = f"ipfscluster_{name}"
        yield f"# HELP {full} {text}\n# TYPE {full} {kind}\n{full} {value}\n"
