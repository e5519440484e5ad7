"""Collects the garbage of this peer's IPFS daemon when it is above ``gc_watermark``."""

from __future__ import annotations

from node.work.task import BackgroundTask


class AutomaticCollection:
    """The task that frees space without a command."""

    def __init__(self) -> None:
        self.is_enabled = False
        self.obstacle = ""
        """Why a collection that is due does not run, for the operator."""
        self.tasks: tuple[BackgroundTask, ...] = ()
