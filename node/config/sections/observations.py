"""The section ``observations`` of service.json."""

from typing import Final

from node.config.sections.setting import (
    Component,
    Effect,
    Kind,
    Setting,
    duration,
    flag,
    with_effect,
)

METRICS: Final = Component(
    ("observations", "metrics"),
    "CLUSTER_METRICS",
    "A port that serves only `/metrics` for Prometheus, without a password.",
    (
        flag("enable_stats", "Whether the port is open. `raft-node daemon --stats` opens it, too."),
        Setting(
            "prometheus_endpoint",
            Kind.HTTP_ADDRESS,
            "/ip4/127.0.0.1/tcp/8888",
            "Where the port listens. Whoever can connect to it can read the metrics.",
            is_unset_when_zero=True,
        ),
        *with_effect(
            Effect.IGNORED,
            duration(
                "reporting_interval",
                "30s",
                "How often OpenCensus exports its views. Prometheus gets the current values in any case.",
                minimum=0,
            ),
        ),
    ),
)
