"""The section ``api.ipfsproxy`` of service.json."""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Any, Final, TypeAlias

from node.config.endpoint import Endpoint, TCPEndpoint, parse_endpoint
from node.config.sections.api import RESTAPI
from node.config.sections.content import IPFSHTTP
from node.config.sections.setting import Component, Kind, Setting, duration, flag

_Tables: TypeAlias = Mapping[tuple[str, ...], Mapping[str, Any]]
"""The checked values of each component, by its path."""

PROXY_LISTEN: Final = "api.ipfsproxy.listen_multiaddress"
_NODE: Final = "api.ipfsproxy.node_multiaddress"
_CONNECTOR: Final = "ipfs_connector.ipfshttp.node_multiaddress"
_THIS_MACHINE: Final = frozenset({"0.0.0.0", "::", "127.0.0.1", "::1", "localhost"})  # noqa: S104
_OF_REST_API: Final = {setting.key: setting for setting in RESTAPI.settings}


def _own(key: str) -> Setting:
    """Return a copy of the REST API's setting ``key``, marked as one that IPFS Cluster's proxy lacks."""
    setting = _OF_REST_API[key]
    return replace(setting, meaning=f"{setting.meaning} Not in IPFS Cluster.", is_optional=True)


IPFSPROXY: Final = Component(
    ("api", "ipfsproxy"),
    "CLUSTER_IPFSPROXY",
    "The [IPFS proxy](../guide/access.md#the-ipfs-proxy), which Kubo's clients use. "
    "It is off if this section is absent or `null`. `raft-node init --proxy-listen` writes it. "
    "Switching it on or off needs a restart.",
    (
        replace(
            _OF_REST_API["http_listen_multiaddress"],
            key="listen_multiaddress",
            default=["/ip4/127.0.0.1/tcp/9095"],
        ),
        Setting(
            "node_multiaddress",
            Kind.OPTIONAL_MULTIADDR,
            "",
            "The IPFS daemon that gets the commands which the cluster does not run itself. With "
            f'`""`, it is that of `{_CONNECTOR}`.',
            is_unset_when_zero=True,
        ),
        flag("node_https", "Whether that daemon speaks HTTPS.", is_optional=True),
        Setting(
            "node_auth_secret",
            Kind.AUTH_SECRET,
            "",
            "An `AuthSecret` of that daemon for the commands that are passed on. Every client of the proxy "
            "gets its `AllowedPaths`, and can read all secrets if these include `/api/v0/config`. With "
            '`""`, a client sends its own secret, which needs a proxy without a password. '
            "Not in IPFS Cluster.",
            is_optional=True,
        ),
        *map(_own, ("basic_auth_credentials", "ssl_cert_file", "ssl_key_file")),
        _own("cors_allowed_origins"),
        *(_OF_REST_API[key] for key in ("read_timeout", "read_header_timeout", "write_timeout")),
        replace(_OF_REST_API["idle_timeout"], default="1m0s"),
        _OF_REST_API["max_header_bytes"],
        Setting(
            "extract_headers_extra",
            Kind.TEXTS,
            [],
            "Headers of the IPFS daemon that the proxy adds to its own responses.",
            is_optional=True,
        ),
        Setting(
            "extract_headers_path",
            Kind.TEXT,
            "/api/v0/version",
            "The path at which the proxy asks for these headers.",
            is_unset_when_zero=True,
            is_optional=True,
        ),
        replace(
            duration(
                "extract_headers_ttl",
                "5m0s",
                'How long the proxy keeps these headers. `"0s"` means for ever.',
                minimum=0,
            ),
            is_optional=True,
        ),
        replace(_OF_REST_API["http_log_file"], key="log_file"),
    ),
)


@dataclass(frozen=True, slots=True, kw_only=True)
class ProxyTarget:
    """The IPFS daemon behind the proxy."""

    node_multiaddr: str
    """The multiaddr of the daemon's API. Empty if the peer has no IPFS daemon."""
    setting: str
    """The name of the setting that ``node_multiaddr`` came from, for error messages."""
    extract_headers_extra: tuple[str, ...]
    extract_headers_path: str
    extract_headers_ttl_s: float
    lent_secret: str = field(default="", repr=False)
    """The ``AuthSecret`` that the operator has set for the commands of the proxy's clients."""
    peer_secret: str = field(default="", repr=False)
    """The peer's own ``AuthSecret``. Empty if the peer uses another daemon."""


def proxy_target(tables: _Tables) -> ProxyTarget:
    """Return the daemon that the settings name."""
    table, connector = tables[IPFSPROXY.path], tables[IPFSHTTP.path]
    address = table["node_multiaddress"] or connector["node_multiaddress"]
    if table["node_https"] and address.startswith(("/ip", "/dns")):
        address += "/https"
    return ProxyTarget(
        node_multiaddr=address,
        setting=_NODE if table["node_multiaddress"] else _CONNECTOR,
        extract_headers_extra=table["extract_headers_extra"],
        extract_headers_path=table["extract_headers_path"],
        extract_headers_ttl_s=table["extract_headers_ttl"],
        lent_secret=table["node_auth_secret"],
        peer_secret=connector["auth_secret"] if address == connector["node_multiaddress"] else "",
    )


def as_api_table(table: Mapping[str, Any]) -> dict[str, Any]:
    """Return the values of the section with the keys of ``api.restapi``.

    A web page that may use Kubo's API needs POST, and the headers of its streams.
    """
    return {
        **table,
        "http_listen_multiaddress": table["listen_multiaddress"],
        "http_log_file": table["log_file"],
        "headers": {},
        "cors_allowed_methods": ("GET", "POST"),
        "cors_allowed_headers": ("*",),
        "cors_exposed_headers": ("X-Stream-Output", "X-Chunked-Output", "X-Content-Length"),
        "cors_allow_credentials": False,
        "cors_max_age": 0.0,
    }


def proxy_contradictions(tables: _Tables) -> Iterator[tuple[str, str]]:
    """Yield the settings with which the proxy cannot run, each with the reason.

    A peer that took its own proxy for its IPFS daemon would report each pin as stored.
    """
    table = tables[IPFSPROXY.path]
    if bool(table["ssl_cert_file"]) != bool(table["ssl_key_file"]):
        yield "api.ipfsproxy.ssl_cert_file", "ssl_key_file must be set, too"
    if not table["extract_headers_path"].startswith("/"):
        yield "api.ipfsproxy.extract_headers_path", "must begin with /"
    listening = set()
    for address in table["listen_multiaddress"]:
        with suppress(ValueError):  # A malformed address is reported when the setting is checked.
            listening.add(_place(address))
    for key, section in ((_NODE, table), (_CONNECTOR, tables[IPFSHTTP.path])):
        address = section["node_multiaddress"]
        with suppress(ValueError):
            if _place(address) in listening:
                yield key, f"{address} is the IPFS proxy of this peer; name the API of Kubo instead"


def _place(address: str) -> Endpoint:
    """Return the endpoint of ``address``, normalised so that the usual names of this machine are equal."""
    endpoint = parse_endpoint(address)
    if not isinstance(endpoint, TCPEndpoint):
        return endpoint
    return TCPEndpoint("" if endpoint.host in _THIS_MACHINE else endpoint.host, endpoint.port)
