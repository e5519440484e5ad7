"""Events that know the names of all members."""

import re
from collections.abc import Mapping
from types import SimpleNamespace

from keys.peer_id import PeerID
from node.monitoring.events import Events


def named_events(names: Mapping[PeerID, str]) -> Events:
    def with_names(text: str) -> str:
        for peer, name in names.items():
            text = re.sub(f"(?<!/){peer}", name, text)
        return text

    return Events(SimpleNamespace(with_names=with_names))
