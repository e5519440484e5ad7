"""The page about the settings, from ``node.config.schema``."""

import json
from collections.abc import Iterator
from typing import Final

from docgen.markdown import link, page, table
from node.config.schema import COMPONENTS, Component, Effect, Kind, Setting
from node.config.values import from_environment

_INTRODUCTION: Final = """\
A peer reads its settings from `service.json` in its folder. The file has the format of IPFS Cluster, and
is [read as Go reads it](../guide/beside-go.md#settings). If it holds a secret, only its owner may read it.
The daemon names unknown keys and sections in one warning, and refuses one that resembles a security key.

An environment variable overrides the file, and a flag of [`raft-node daemon`](commands.md#raft-node-daemon)
overrides both. In a variable, write a list as `a,b`, and tags or users as `name:value,name:value`.
A duration is a text such as `"500ms"`, `"15s"` or `"1h30m"`. For most numbers and durations that must be
positive, zero means the default."""

_EFFECTS: Final = {
    Effect.RESTART: "The new value counts from the next start of the daemon.",
    Effect.RELOADED: "A running daemon takes over the new value after SIGHUP. If any setting is "
    "malformed, it takes over none. Open connections keep their time limits and their certificate.",
    Effect.IGNORED: "Only IPFS Cluster uses the setting, and the table gives its meaning there. "
    "The daemon names it at its start if it differs from the default.",
    Effect.REFUSED: "The daemon does not start unless the setting has its default.",
}


def settings_page() -> str:
    """Return the page."""
    effects = table(["Effect", "Meaning"], [(each.value, _EFFECTS[each]) for each in Effect])
    sections = [block for component in COMPONENTS for block in _section(component)]
    return page("Settings", "node/config/sections", [_INTRODUCTION, effects, *sections])


def _section(component: Component) -> Iterator[str]:
    yield f"## {component.name}"
    yield component.meaning
    settings = component.settings
    first = next(each for each in COMPONENTS if each.keys == component.keys)
    if first is not component:
        yield (
            f"This section has all settings of {link(f'`{first.name}`', first.name)}. Its variables "
            f"begin with `{component.env_prefix}_`. Only these defaults differ:"
        )
        settings = tuple(setting for setting in settings if setting not in first.settings)
    yield table(
        ["Setting and variable", "Effect", "Meaning and default"],
        [_row(component, setting) for setting in settings],
    )


def _row(component: Component, setting: Setting) -> list[str]:
    variable = f"`{component.variable(setting)}`"
    name = f"`{setting.key}`<br>{variable if _has_variable(setting) else 'no variable'}"
    default = f"Default: `{json.dumps(setting.default)}`"
    if setting.of_new_peer is not None:
        default += f"; `init` writes `{json.dumps(setting.of_new_peer)}`"
    if setting.when_absent is not None:
        default += f"; in a section without this key: `{json.dumps(setting.when_absent)}`"
    return [name, setting.effect.value, f"{setting.meaning}<br>{default}"]


def _has_variable(setting: Setting) -> bool:
    try:
        # The text converts to every kind that has a variable.
        from_environment(setting, "ann:read:1" if setting.kind is Kind.USERS else "1")
    except ValueError:
        return False
    return True
