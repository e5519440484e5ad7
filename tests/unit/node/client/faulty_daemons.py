"""A client whose daemons fail as a test chooses."""

import random

from node.client.http_cluster import HTTPCluster
from tests.unit.node.client.simulation import World

TIMEOUT_S = 30.0


def client_of(world: World, hosts: str = "abc") -> HTTPCluster:
    return HTTPCluster(world, list(hosts), None, None, TIMEOUT_S)


def with_faults(**faults: str) -> World:
    return World(random.Random(0), lambda host: faults.get(host, ""))
