"""Agrees on the pinset with the other members."""

from node.consensus.component import Consensus

__all__ = ["Consensus"]
