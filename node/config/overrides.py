"""Tells the operator when a variable keeps a changed secret or password in service.json from taking effect.

A variable that overrides a different secret is normally only a warning. Charts for IPFS Cluster leave the
random secret of ``init`` in the file, and that looks the same as a secret that was changed there.
"""

from collections.abc import Iterator
from typing import Final

from node.config.settings import NodeConfig
from node.errors import ConfigError

_PREVIOUS: Final = "consensus.raft_node.previous_secret"


def check_secret_change(config: NodeConfig) -> None:
    """Raise ConfigError if service.json changes the secret, but a variable keeps the old one in use.

    Only a peer's start and its reload call this. Other commands do not use the secret, and their shell
    may have a variable that the daemon lacks.
    """
    variable = config.overridden.get("cluster.secret")
    if variable and _has_one_secret_twice(config) and _PREVIOUS not in config.overridden:
        problem = (
            f"the new secret cannot take effect, because {variable} overrides it with the previous "
            f"secret. Set {variable} to the new secret"
        )
        raise ConfigError(config.folder.service_json, "cluster.secret", problem)


def override_warnings(config: NodeConfig) -> Iterator[str]:
    """Yield a warning for each secret or password that may not be the one that the operator means."""
    for name, variable in config.overridden.items():
        if name == _PREVIOUS and config.cluster.previous_secret_hex:
            yield (
                f"{variable} overrides service.json, so the previous secret stays valid until that "
                "variable is empty"
            )
        else:
            yield (
                f"{variable} overrides a different {name} in service.json. To change this setting, "
                "change the variable"
            )
    if _has_one_secret_twice(config):
        yield (
            "the previous secret equals the secret in use, so no secret is being replaced. If "
            "CLUSTER_SECRET is set, put the new secret there, because it overrides service.json"
        )


def _has_one_secret_twice(config: NodeConfig) -> bool:
    previous = config.cluster.previous_secret_hex
    return bool(previous) and previous == config.cluster.secret_hex
