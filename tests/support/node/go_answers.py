"""Responses of IPFS Cluster 1.1.6, recorded from its REST API."""

import json
from typing import Any

from tests.support.cluster_vectors import FIXTURES

REST_ANSWERS: dict[str, dict[str, Any]] = json.loads(
    (FIXTURES / "service/rest-examples.json").read_text()
)


def objects_of(name: str) -> list[Any]:
    """Return the JSON objects in the body of a recorded response."""
    return [json.loads(line) for line in REST_ANSWERS[name]["body"].splitlines()]
