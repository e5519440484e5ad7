"""Saves the ``CLUSTER_...`` variables in a new service.json, as ``ipfs-cluster-service init`` does."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress

from node.config.identity_variables import IDENTITY_VARIABLES
from node.config.schema import COMPONENTS
from node.config.service_json import ServiceJSON
from node.config.values import from_environment, is_unset


def save_variables(service: ServiceJSON, environ: Mapping[str, str]) -> frozenset[str]:
    """Set the settings that have a variable in ``environ``, and return the names of these variables.

    The variables of an absent section are left out, so they switch no API on.
    A malformed value is skipped: ``load_config`` reports it with all other faults.
    """
    saved = set()
    for component in COMPONENTS:
        if not service.has(component.path):
            continue
        for setting in component.settings:
            name = component.variable(setting)
            if name in environ and name not in IDENTITY_VARIABLES:
                with suppress(ValueError):
                    value = from_environment(setting, environ[name])
                    if not is_unset(setting, value):
                        service.set(component.path, setting.key, value)
                    saved.add(name)
    return frozenset(saved)
