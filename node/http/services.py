"""The HTTP servers of a peer. Each entry of ``SERVICES`` is bound, run, reloaded and logged."""

import resource
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, replace
from typing import Final, TypeAlias

from starlette.types import ASGIApp

from node import limits
from node.config.settings import APIConfig, NodeConfig
from node.http import metrics_port
from node.http.backend import Backend
from node.http.pinning_service import build_pinning_service
from node.http.proxy.app import build_proxy
from node.http.rest.app import build_app
from node.http.server.binding import Hosts, look_up_hosts
from node.http.server.request_log import open_log_file
from node.http.server.server import APIServer


@dataclass(frozen=True, slots=True)
class Service:
    """The description of one HTTP server."""

    label: str
    """The label of the server's addresses in the startup report."""
    config_in: Callable[[NodeConfig], APIConfig]
    """Returns the server's settings. A disabled service has no addresses."""
    build: Callable[[Backend, NodeConfig], ASGIApp]
    """Returns the server's ASGI application."""
    max_connections: int = limits.MAX_API_CONNECTIONS


REST_API: Final = Service(
    "API",
    lambda config: config.api,
    lambda backend, config: build_app(replace(backend, config=config.api)),
    limits.MAX_REST_CONNECTIONS,
)
SERVICES: Final = (
    REST_API,
    Service(
        "pin API",
        lambda config: config.pinning_service,
        lambda backend, config: build_pinning_service(backend, config.pinning_service),
    ),
    Service(
        "proxy",
        lambda config: config.proxy,
        lambda backend, config: build_proxy(backend, config.proxy, config.proxy_target),
    ),
    Service(
        "metrics", metrics_port.server_config, metrics_port.build, metrics_port.MAX_CONNECTIONS
    ),
)

Servers: TypeAlias = Mapping[Service, APIServer]


async def hosts_of_servers(config: NodeConfig) -> Hosts:
    """Look up the hosts on which the services listen. An event loop passes them to :func:`bind_servers`."""
    return await look_up_hosts(
        address for service in SERVICES for address in service.config_in(config).listen_multiaddrs
    )


@contextmanager
def bind_servers(
    config: NodeConfig,
    hosts: Hosts | None = None,
    *,
    max_connections: int | None = None,
    peer_id: str = "",
) -> Iterator[Servers]:
    """Listen for each service until the block ends. Raises the errors of :meth:`APIServer.bind`.

    By default, a server's clients get at most half of the open files, so that the log can open its own.
    """
    if max_connections is None:
        files = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
        max_connections = (
            limits.MAX_REST_CONNECTIONS if files == resource.RLIM_INFINITY else files // 2
        )
    with ExitStack() as stack:
        servers = {}
        for service in SERVICES:
            most = min(max_connections, service.max_connections)
            server = APIServer.bind(service.config_in(config), max_connections=most, hosts=hosts)
            servers[service] = stack.enter_context(closing(server))
            server.peer_id = peer_id
            server.log.file = stack.enter_context(open_log_file(server.config))
            stack.callback(server.log.flush)
        yield servers
