"""Reads the settings of the managed Kubo (``node.kubo``)."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from node.config.folder import Folder
from node.config.sections.content import MANAGED
from node.config.settings import IPFS_NETWORK, KuboConfig

GC_WATERMARK: Final = 90.0
"""The default of ``gc_watermark`` with a managed Kubo, which holds nothing but the cluster's blocks."""
_IP_ADDRESS: Final = re.compile(r"/ip[46]/[^/]+")


def kubo_config(
    folder: Folder, tables: Mapping[tuple[str, ...], Mapping[str, Any]], listening: Sequence[str]
) -> KuboConfig | None:
    """Return None unless Kubo is managed. ``listening`` has the peer's own listen addresses."""
    if tables["ipfs_connector", "ipfshttp"]["node_multiaddress"] != MANAGED:
        return None
    own = tables["consensus", "raft_node"]
    hosts = [found[0] for each in listening if (found := _IP_ADDRESS.match(each))]
    # Kubo does not start unless it can listen somewhere, and the peer's address may appear later.
    hosts += [] if "/ip4/0.0.0.0" in hosts else ["/ip4/127.0.0.1"]
    return KuboConfig(
        folder=folder,
        is_private=own["ipfs_network"] != "public",
        secret_hex=tables["cluster",]["secret"],
        listen_multiaddrs=own["ipfs_listen_multiaddress"]
        or tuple(f"{host}/tcp/0" for host in dict.fromkeys(hosts)),
    )


def kubo_contradictions(config: KuboConfig | None) -> Iterator[tuple[str, str]]:
    """Yield the settings with which Kubo must not run, each with the reason."""
    if config and config.is_private and not config.secret_hex:
        problem = (
            "a private IPFS network needs cluster.secret. Set a secret, or choose the public network, "
            "where whoever knows a CID can read it (`init --ipfs-network public`)"
        )
        yield IPFS_NETWORK, problem
