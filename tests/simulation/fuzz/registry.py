"""All fuzz targets by name."""

from tests.simulation.fuzz import (
    content_targets,
    endpoint_targets,
    key_targets,
    list_targets,
    monitoring_targets,
    node_targets,
    own_targets,
    pin_targets,
    proxy_targets,
    startup_targets,
    storage_targets,
    swarm_targets,
    token_targets,
    upload_targets,
    wire_targets,
)
from tests.simulation.fuzz.target import Target

TARGETS: dict[str, Target] = {
    target.name: target
    for module in (
        wire_targets,
        own_targets,
        pin_targets,
        proxy_targets,
        startup_targets,
        storage_targets,
        key_targets,
        node_targets,
        list_targets,
        monitoring_targets,
        swarm_targets,
        token_targets,
        content_targets,
        endpoint_targets,
        upload_targets,
    )
    for target in module.TARGETS
}
