"""The settings in service.json: the place, kind, default, meaning and effect of each.

The sections ``cluster``, ``consensus.raft`` and ``api.restapi`` have all keys of IPFS Cluster 1.x, so
that both programs can read the same file. Settings that this program does not use are checked and kept.

This program's own settings are in ``consensus.raft_node``. IPFS Cluster keeps and ignores a component
that it does not know, but drops unknown keys of its own components (``config.Manager``).

``node.config.sections`` describes each setting. The meanings are Markdown, because ``make reference``
writes docs/reference/settings.md from them.
"""

from typing import Final

from node.config.sections.api import PINSVCAPI, RESTAPI
from node.config.sections.cluster import CLUSTER
from node.config.sections.consensus import RAFT, RAFT_NODE
from node.config.sections.content import (
    BALANCED,
    DISK,
    IPFSHTTP,
    PINQUEUE,
    PUBSUBMON,
    STATELESS,
    TAGS,
)
from node.config.sections.observations import METRICS
from node.config.sections.proxy import IPFSPROXY
from node.config.sections.setting import Component, Effect, JSONValue, Kind, Setting

__all__ = [
    "BALANCED", "COMPONENTS", "EFFECTS", "INFORMERS", "SECTIONS", "TOP_LEVEL", "Component", "Effect",
    "JSONValue", "Kind", "Setting",
]  # fmt: skip

COMPONENTS: Final = (
    CLUSTER, RAFT, RAFT_NODE, RESTAPI, PINSVCAPI, IPFSPROXY, IPFSHTTP, STATELESS, PUBSUBMON,
    BALANCED, DISK, PINQUEUE, TAGS, METRICS,
)  # fmt: skip
"""The components that this program uses."""

EFFECTS: Final = {
    f"{component.name}.{setting.key}": setting.effect
    for component in COMPONENTS
    for setting in component.settings
}
"""The effect of each setting, by its full name."""

INFORMERS: Final = (DISK, PINQUEUE, TAGS)

SECTIONS: Final = frozenset(
    {
        "consensus", "api", "ipfs_connector", "state", "pin_tracker", "monitor", "allocator",
        "informer", "observations", "datastore",
    }
)  # fmt: skip
"""Sections that contain components. Those that are not in ``COMPONENTS`` are kept unchanged."""

TOP_LEVEL: Final = SECTIONS | {"cluster", "source"}
