"""Takes over changes of service.json while the daemon runs: all of them, or none if one is malformed."""

from collections.abc import AsyncIterable, Callable, Iterator, Sequence
from dataclasses import replace

import trio

from node.config import NodeConfig
from node.config.overrides import check_secret_change, override_warnings
from node.config.schema import EFFECTS, Effect
from node.config.settings import APIConfig
from node.errors import ConfigError, NodeError
from node.http.backend import Backend
from node.http.services import Servers, Service
from node.monitoring.events import Events, Level
from raft_over_libp2p.threads import run_in_thread


class Reloader:
    """Reloads the configuration of a running peer."""

    def __init__(
        self,
        config: NodeConfig,
        read: Callable[[], NodeConfig],
        events: Events,
        *,
        servers: Servers,
        backend: Backend,
        set_log_level: Callable[[str], None],
    ) -> None:
        """``config`` is what the peer started with, and ``read`` reads it again."""
        self._at_start = self._current = config
        self._read = read
        self._events = events
        self._servers = servers
        self._backend = backend
        self._set_log_level = set_log_level
        self._one_at_a_time = trio.Lock()

    async def run(self, requests: AsyncIterable[None]) -> None:
        """Reload the configuration after each request, until cancelled."""
        async for _ in requests:
            await self.reload()

    async def reload(self) -> tuple[bool, list[str]]:
        """Take over the changed settings. Return whether that worked, and the lines that it has logged."""
        async with self._one_at_a_time:
            try:
                is_done, report = True, self._apply(await run_in_thread(self._read))
            except (NodeError, OSError) as error:
                is_done, report = False, [("error", f"nothing was reloaded: {error}")]
        for level, text in report:
            self._events.add(level, "config", text)
        return is_done, [text for _, text in report]

    def _apply(self, config: NodeConfig) -> list[tuple[Level, str]]:
        check_secret_change(config)
        self._check_same_apis(config)
        config = self._with_running_parts(config)
        # A change of the proxy's target needs a restart.
        usable = replace(config, proxy_target=self._at_start.proxy_target)
        prepared = [
            (server.prepare(api.config_in(config)), api.build(self._backend, usable))
            for api, server in self._servers.items()
            if self._is_changed(api, config)
        ]
        for use, application in prepared:
            use(application)
        if config.log_level != self._current.log_level:
            self._set_log_level(config.log_level)
        report = list(self._report(config))
        self._current = config
        return report

    def _with_running_parts(self, config: NodeConfig) -> NodeConfig:
        """Keep the log files, and who may use the APIs. Another Kubo takes effect only after a restart."""

        def kept(api: APIConfig, first: APIConfig) -> APIConfig:
            return replace(api, is_for_owner=first.is_for_owner, log_file=first.log_file)

        first = self._at_start
        return replace(
            config,
            api=kept(config.api, first.api),
            pinning_service=kept(config.pinning_service, first.pinning_service),
            proxy=kept(config.proxy, first.proxy),
        )

    def _check_same_apis(self, config: NodeConfig) -> None:
        """Refuse to switch an API on or off. A removed section would leave it without its password."""
        for api in self._servers:
            latest = api.config_in(config)
            if latest.is_enabled != api.config_in(self._at_start).is_enabled:
                problem = (
                    f"restart the daemon to switch this API {'on' if latest.is_enabled else 'off'}"
                )
                raise ConfigError(config.folder.service_json, latest.section, problem)

    def _is_changed(self, api: Service, config: NodeConfig) -> bool:
        """Tell whether the settings of ``api`` may have changed. A certificate may, in its file."""
        latest = api.config_in(config)
        return latest.ssl_cert_file is not None or latest != api.config_in(self._current)

    def _report(self, config: NodeConfig) -> Iterator[tuple[Level, str]]:
        changed = _having(Effect.RELOADED, self._current.changed(config))
        yield "info", f"reloaded; changed settings: {', '.join(changed) or 'none'}"
        for api in self._servers:
            latest = api.config_in(config)
            if latest.is_enabled and api.config_in(self._current).users and not latest.users:
                yield "warning", f"{latest.section} needs no password any more"
        if warning := config.password_warning():
            yield "warning", warning
        for warning in override_warnings(config):
            yield "warning", warning
        if waiting := _having(Effect.RESTART, self._at_start.changed(config)):
            yield "warning", f"restart the daemon to change {', '.join(waiting)}"


def _having(effect: Effect, names: Sequence[str]) -> list[str]:
    return [name for name in names if EFFECTS[name] is effect]
