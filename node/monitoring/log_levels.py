"""Log levels as ipfs-cluster-service takes them: ``error,raft:debug``."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

_MAX_TEXT_CHARS: Final = 4096
_LEVELS: Final = {
    "debug": "debug",
    "info": "info",
    "warn": "warning",
    "warning": "warning",
    **dict.fromkeys(("error", "dpanic", "panic", "fatal"), "error"),
}
"""Maps each accepted level name to our level. Errors are always logged: one may say why the daemon exits."""
_LOGGERS: Final = {
    **{
        name: f"node.{name}"
        for name in (
            "blocks", "config", "consensus", "content", "daemon", "disk", "embedding", "http", "ipfs",
            "kubo", "member", "monitoring", "peers", "pinset", "requests", "rpc", "space", "swarm",
            "tracker",
        )
    },
    **dict.fromkeys(("raft", "raftlib", "libp2p-raft"), "raft_over_libp2p"),
    **dict.fromkeys(("restapi", "pinsvcapi", "ipfsproxy"), "node.http"),
    **dict.fromkeys(("restapilog", "pinsvcapilog", "ipfsproxylog"), "node.requests"),
    **dict.fromkeys(("pintracker", "optracker"), "node.tracker"),
    **dict.fromkeys(("cluster", "adder", "allocator", "monitor"), "node.content"),
    "service": "node.daemon",
    "ipfshttp": "node.ipfs",
    "dsstate": "node.pinset",
    "pstoremgr": "node.swarm",
    "p2p-gorpc": "node.rpc",
}  # fmt: skip
"""The logger of each component of this program, and of each Go component that has a counterpart."""


@dataclass(frozen=True, slots=True)
class LogLevels:
    """The log levels of one command line."""

    overall: str | None = None
    by_logger: Mapping[str, str] = field(default_factory=dict)
    unknown_components: tuple[str, ...] = ()

    @staticmethod
    def parse(text: str) -> LogLevels:
        """Read comma-separated items of the form ``LEVEL`` or ``COMPONENT:LEVEL``. A later item wins.

        Raises:
            ValueError: an item has no known level.

        """
        if len(text) > _MAX_TEXT_CHARS:
            raise ValueError(f"the text is longer than {_MAX_TEXT_CHARS} characters")
        overall, by_logger, unknown = None, {}, []
        for item in filter(None, map(str.strip, text.lower().split(","))):
            component, _, name = item.rpartition(":")
            if name not in _LEVELS or ":" in component:
                raise ValueError(
                    f"{item[:40]!r} is no log level. Use debug, info, warning or error, alone or "
                    "after a component, as in error,raft:debug"
                )
            if component in {"", "all", "*"}:
                overall = _LEVELS[name]
            elif component in _LOGGERS:
                by_logger[_LOGGERS[component]] = _LEVELS[name]
            else:
                unknown.append(component)
        if level := by_logger.get("node.tracker"):  # It includes the tracker's searches for blocks.
            by_logger.setdefault("node.blocks", level)
        return LogLevels(overall, by_logger, tuple(unknown))
