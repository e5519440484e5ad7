"""The section ``api`` of service.json."""

from typing import Final

from node.config.sections.setting import (
    Component,
    Effect,
    Kind,
    Setting,
    count,
    duration,
    flag,
    optional_text,
    with_effect,
)


def _http_api(name: str, port: int, meaning: str) -> Component:
    """Return the settings of an HTTP API, which are the same for all APIs of IPFS Cluster."""
    return Component(
        ("api", name),
        f"CLUSTER_{name.upper()}",
        f"{meaning} It is off if this section is absent or `null`. Switching it on or off needs a restart.",
        (
            Setting(
                "http_listen_multiaddress",
                Kind.HTTP_ADDRESSES,
                [f"/ip4/127.0.0.1/tcp/{port}"],
                "Where the API listens: TCP ports, or Unix sockets such as `/unix/run/api.sock`. A TCP "
                "address other than loopback needs `basic_auth_credentials`, `api_users` or "
                "`api_without_password`.",
            ),
            *with_effect(
                Effect.RELOADED,
                Setting(
                    "basic_auth_credentials",
                    Kind.CREDENTIALS,
                    None,
                    'Users with the role `admin` and their passwords, such as `{"admin": "..."}`. With '
                    "`null`, the API needs no password, unless `api_users` is set.",
                ),
                optional_text(
                    "ssl_cert_file",
                    "A certificate chain in PEM, relative to the peer's folder. The API then uses HTTPS. "
                    "Each reload reads the file again.",
                ),
                optional_text(
                    "ssl_key_file",
                    "The private key of that certificate. Set both files or neither.",
                ),
                duration(
                    "read_timeout",
                    "0s",
                    'Time limit for reading a whole request. `"0s"` means none. A client that sends '
                    "nothing of the body for two minutes is dropped in any case.",
                    minimum=0,
                ),
                duration(
                    "read_header_timeout",
                    "5s",
                    'Time limit for reading the URL and the headers. `"0s"` means `read_timeout`.',
                    minimum=0,
                ),
                duration(
                    "write_timeout",
                    "0s",
                    "Time limit for sending a response, counted from the end of the request's headers. "
                    '`"0s"` means none. A client that reads nothing for two minutes is dropped in any case.',
                    minimum=0,
                ),
                duration(
                    "idle_timeout",
                    "2m0s",
                    'How long a connection may wait for its next request. `"0s"` means `read_timeout`.',
                    minimum=0,
                ),
                count(
                    "max_header_bytes",
                    4096,
                    "The URL and the headers of a request may have this size plus 4096 bytes.",
                    minimum=4096,
                ),
                Setting(
                    "headers",
                    Kind.HEADERS,
                    {},
                    'Headers to add to the responses, such as `{"Server": ["cluster"]}`.',
                ),
                Setting(
                    "cors_allowed_origins",
                    Kind.TEXTS,
                    [],
                    "Origins of web pages that may use the API. `*` matches any text. An origin that names "
                    "no site, such as `*`, applies only to requests with a password, and not to `/ipfs/...`.",
                ),
                Setting(
                    "cors_allowed_methods",
                    Kind.TEXTS,
                    ["GET"],
                    "The methods that these pages may use.",
                ),
                Setting(
                    "cors_allowed_headers",
                    Kind.TEXTS,
                    [],
                    "The request headers that these pages may send.",
                ),
                Setting(
                    "cors_exposed_headers",
                    Kind.TEXTS,
                    [],
                    "The response headers that these pages may read.",
                ),
                flag(
                    "cors_allow_credentials",
                    "Whether these pages may use the password that the browser knows. It has no effect "
                    "for an origin that names no site.",
                ),
                duration(
                    "cors_max_age",
                    "0s",
                    "How long a browser may keep the answer to a preflight request.",
                    minimum=0,
                ),
            ),
            Setting(
                "http_log_file",
                Kind.TEXT,
                "",
                "A file that gets [a line for each request](../guide/access.md#who-changed-what), relative "
                "to the peer's folder.",
            ),
            *with_effect(
                Effect.REFUSED,
                Setting(
                    "libp2p_listen_multiaddress",
                    Kind.MULTIADDRS,
                    [],
                    "The addresses of a separate libp2p host for the API. The REST API is served over "
                    "libp2p at `cluster.listen_multiaddress` instead.",
                    is_optional=True,
                ),
                optional_text("id", "The peer ID of that host."),
                Setting(
                    "private_key", Kind.PRIVATE_KEY, "", "The key of that host.", is_optional=True
                ),
            ),
        ),
    )


RESTAPI: Final = _http_api(
    "restapi", 9094, "The REST API, which `raft-node` and `ipfs-cluster-ctl` use."
)
PINSVCAPI: Final = _http_api(
    "pinsvcapi", 9097, "The pinning service, which `ipfs pin remote` uses."
)
