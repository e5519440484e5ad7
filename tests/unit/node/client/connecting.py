"""The type of the fixture that connects each kind of client."""

from collections.abc import Callable

from node import BlockingCluster

Connect = Callable[..., BlockingCluster]
