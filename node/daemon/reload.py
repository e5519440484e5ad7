"""Takes over changes of service.json while the daemon runs: all of them, or none if one is malformed."""

from __future__ import annotations

from collections.abc import AsyncIterable, Callable, Sequence
from dataclasses import dataclass

import trio
from starlette.types import ASGIApp

from node.config import NodeConfig
from node.config.schema import EFFECTS, Effect
from node.config.settings import APIConfig
from node.errors import ConfigError
from node.http.server.server import APIServer
from node.monitoring.events import Events


@dataclass(frozen=True, slots=True)
class ReloadableAPI:
    """A running HTTP API."""

    server: APIServer
    config_in: Callable[[NodeConfig], APIConfig]
    """Returns its settings."""
    build: Callable[[NodeConfig], ASGIApp]
    """Returns its application."""


class Reloader:
    """Reloads the configuration of a running peer."""

    def __init__(
        self,
        config: NodeConfig,
        read: Callable[[], NodeConfig],
        events: Events,
        *,
        apis: Sequence[ReloadableAPI],
        set_log_level: Callable[[str], None],
    ) -> None:
        """``config`` is what the peer started with, and ``read`` reads it again."""
        self._at_start = self._current = config
        self._read = read
        self._events = events
        self._apis = apis
        self._set_log_level = set_log_level

    async def run(self, requests: AsyncIterable[None]) -> None:
        """Reload the configuration after each request, until cancelled."""
        async for _ in requests:
            await self.reload()

    async def reload(self) -> None:
        """Take over the changed settings, and report which ones need a restart."""
        try:
            config = await trio.to_thread.run_sync(self._read)
            self._check_same_apis(config)
            prepared = [
                (api.server.prepare(api.config_in(config)), api.build(config))
                for api in self._apis
                if self._is_changed(api, config)
            ]
        except ConfigError as error:
            self._events.add("error", "config", f"nothing was reloaded: {error}")
            return
        for use, application in prepared:
            use(application)
        if config.log_level != self._current.log_level:
            self._set_log_level(config.log_level)
        self._report(config)
        self._current = config

    def _check_same_apis(self, config: NodeConfig) -> None:
        """Refuse to switch an API on or off. A removed section would leave it without its password."""
        for api in self._apis:
            latest = api.config_in(config)
            if latest.is_enabled != api.config_in(self._at_start).is_enabled:
                problem = (
                    f"restart the daemon to switch this API {'on' if latest.is_enabled else 'off'}"
                )
                raise ConfigError(config.folder.service_json, latest.section, problem)

    def _is_changed(self, api: ReloadableAPI, config: NodeConfig) -> bool:
        """Tell whether the settings of ``api`` may have changed. A certificate may, in its file."""
        latest = api.config_in(config)
        return latest.ssl_cert_file is not None or latest != api.config_in(self._current)

    def _report(self, config: NodeConfig) -> None:
        changed = _having(Effect.RELOADED, self._current.changed(config))
        self._events.add(
            "info", "config", f"reloaded; changed settings: {', '.join(changed) or 'none'}"
        )
        for api in self._apis:
            latest = api.config_in(config)
            if latest.is_enabled and api.config_in(self._current).users and not latest.users:
                self._events.add(
                    "warning", "config", f"{latest.section} needs no password any more"
                )
        if warning := config.password_warning():
            self._events.add("warning", "config", warning)
        if waiting := _having(Effect.RESTART, self._at_start.changed(config)):
            self._events.add(
                "warning", "config", f"restart the daemon to change {', '.join(waiting)}"
            )


def _having(effect: Effect, names: Sequence[str]) -> list[str]:
    return [name for name in names if EFFECTS[name] is effect]
